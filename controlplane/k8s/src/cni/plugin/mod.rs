//! The chained plugin that the container runtime runs for each pod of the node. It has no credentials.
//!
//! `build.rs` compiles `main.rs` and the modules beside it into a static program, so they may use only the standard library.

mod json;
mod operation;

pub use operation::{Invocation, plugin};
pub(super) use operation::{SOCKET, TIMEOUT, VERSIONS, argument};

pub(super) const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/weft-cni"));
