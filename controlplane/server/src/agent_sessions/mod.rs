//! The server side of client agents: their connections, requests and heartbeats.
//!
//! ```text
//! connection ─> AgentListener ─┬─ REST, xDS ─> as on the server's own ports, on behalf of the agent's node
//!                              └─ messages ─> AgentHandler: hello, heartbeat, catalog reads and writes
//! ```

mod audit;
mod clones;
mod handler;
mod listener;
mod machine_groups;
mod machines;

pub(crate) use handler::AgentHandler;
pub(crate) use listener::{AgentListener, Services};
