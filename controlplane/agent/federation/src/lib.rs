//! Other clusters: the datacenters of a federation, and cluster peers.
//!
//! ```text
//! datacenters ─┬─> replication ─> copies in the State
//! peering ─────┘
//! ```

pub mod datacenters;
mod duplicate;
pub mod peering;
mod replication;
