//! The parsers for the first bytes of a connection, which decide about its client and its filter chain. Without IO.

pub(crate) mod client_hello;
pub(crate) mod host;
pub(crate) mod proxy_header;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

/// The number of bytes after which a parser has to have a result.
pub(crate) const INSPECTED_MAX: usize = 20 << 10;

/// Why the first bytes of a connection give no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unparsed {
    /// More bytes are needed.
    Incomplete,
    Invalid,
}
