//! The server side of client agents: their connections, requests and heartbeats.
//!
//! ```text
//! connection ─> AgentListener ─┬─ REST, xDS ─> as on the server's own ports, on behalf of the agent's node
//!                              └─ messages ─> AgentHandler: hello, heartbeat, catalog reads and writes
//! heartbeats ─> LastSeen ─> leader's LastSeen ─> FailureDetector ─> serfHealth
//! ```

mod failure_detector;
mod handler;
mod heartbeat;
mod last_seen;
mod listener;
pub(crate) mod message;

pub(crate) use handler::AgentHandler;
pub(crate) use heartbeat::run;
pub(crate) use last_seen::LastSeen;
pub(crate) use listener::{AgentListener, Services};
