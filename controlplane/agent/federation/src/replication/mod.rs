//! Streams that copy rows from one cluster to another one.
//!
//! ```text
//! State ─> Export ─> sender ─frames in one HTTP/2 body─> receiver ─FederationOp::Replicate─> Raft ─> State
//! ```
//!
//! A stream begins with all rows, which the receiver compares with its copies: equal rows change nothing, and missing
//! ones are removed. After that, the stream carries only changes. The source therefore needs neither tombstones nor a
//! position for each receiver, and any of its servers can send.

mod frame;
mod instances;
mod receiver;
mod sender;

pub(crate) use instances::{InstanceExport, Selection};
pub(crate) use receiver::{Admission, Trusted, receive};
pub(crate) use sender::{Export, Update, send};
