//! HTTP/2 (RFC 9113), without IO. To the rest of the proxy, each stream looks like an HTTP/1.1 connection with one message
//! in each direction: the head as text, then the body.
//!
//! ```text
//! frame ─> session (state without IO) <─ streams, which write and read by themselves
//!             ^
//!          conn::Connection: the task that reads and writes the socket. It sends the output of all streams together
//! ```

mod authority;
pub(crate) mod exchanges;
mod frame;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod head;
mod hpack;
mod huffman;
mod session;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod simulation;
mod stream;
mod table;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use authority::{AuthorityRewriter, RewriteError};
pub(crate) use session::{Keepalive, Liveness, PREFACE, Session};
pub(crate) use stream::Stream;

use crate::http1::ParseError;
