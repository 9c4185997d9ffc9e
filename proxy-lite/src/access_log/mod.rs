//! Access logs: one line for each request or connection, in the formats that Envoy documents.
//!
//! ```text
//! AccessLogs ─Writers─> Logs ─write(Entry)─> Format ─line─> Writer ─on its thread─> standard output or file
//! ```
//!
//! The data path copies the headers that formats refer to while it has them, and writes an entry when the request or
//! the connection has ended. Neither waits for the disk.
//!
//! ```text
//! let kept = live.logs.request_headers(|name| request.header(name));
//! ...
//! if live.logs.is_on() {
//!     live.logs.write(&Entry { status: Some(200), request: Some(&kept), ..Entry::begun(started) });
//! }
//! ```

mod address;
pub(crate) mod agent;
mod entry;
mod flags;
mod format;
mod grpc;
mod header_format;
mod headers;
mod logs;
mod operator;
mod settings;
mod time;
mod writer;

pub(crate) use entry::Entry;
pub(crate) use flags::Flags;
pub(crate) use format::Format;
pub(crate) use header_format::HeaderFormat;
pub(crate) use headers::{HeaderValues, Headers};
pub(crate) use logs::{Logs, Writers};
pub(crate) use settings::AccessLogs;
