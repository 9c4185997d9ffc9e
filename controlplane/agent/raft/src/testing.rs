//! Test support: a network in memory, and (for this crate's own tests) sample commands and servers.

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod cluster;
mod envelope;
mod gap;
mod memory_net;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod samples;

#[cfg(test)]
pub(crate) use cluster::{Cluster, Node, impatient, member, patient};
pub use envelope::envelope;
pub use gap::lose_first_entry;
pub use memory_net::{LinkState, MemoryNet};
#[cfg(test)]
pub(crate) use samples::*;
