//! The limit on the size of an endpoint's request bodies.

use weft_host::http_settings::RequestLimits;

/// The size limit of a config entry: a service-intentions entry may list thousands of sources.
pub(crate) const ENTRY_MAX_BYTES: usize = 1024 * 1024;

/// The size limit of an endpoint's request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyLimit {
    Bytes(usize),
    /// The limit for the value of a key: [`RequestLimits::value_max_bytes`].
    Value,
    /// The limit for a transaction: [`RequestLimits::transaction_max_bytes`].
    Transaction,
}

impl BodyLimit {
    pub(crate) fn bytes(self, limits: &RequestLimits) -> usize {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Value => limits.value_max_bytes,
            Self::Transaction => limits.transaction_max_bytes,
        }
    }
}
