//! The calling side of the link between agents: HTTP/2 to the server port of the own cluster, of another datacenter or
//! of a cluster peer.
//!
//! ```text
//! REST and gRPC requests ─> forward ─┬─> connection ─TLS─> one server at a time
//! message ───────────────────────────┘
//! ```

pub mod connection;
pub mod forward;
pub mod introduction;
pub mod message;
mod relayed;
