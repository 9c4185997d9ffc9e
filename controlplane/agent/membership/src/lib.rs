//! Which agents belong to a cluster, how they prove it, and whether they are alive.
//!
//! ```text
//! join secret, certificates ─> agent_tls ─> formation ─> members of Raft ─> autopilot ─> voters, serfHealth of servers
//! client agents ─> heartbeats ─> serfHealth of their nodes
//! ```

pub mod agent_tls;
pub mod autopilot;
pub mod clones;
pub mod coordinates;
pub mod formation;
pub mod heartbeats;
pub mod node;
