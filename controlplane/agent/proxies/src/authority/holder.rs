//! For whom a leaf is.

use uuid::Uuid;
use weft_model::ServiceName;

/// A service, with the accessor ID of the token that has asked if leaves can be revoked. Each has a key of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeafKey {
    pub(crate) service: ServiceName,
    pub(crate) holder: Option<Uuid>,
}
