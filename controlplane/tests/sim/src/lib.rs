//! Simulates whole clusters in one process, on one thread and in simulated time.
//!
//! ```text
//! clients ─> servers (weft-raft, weft-state) ─> SimNet, SimDisk
//!    │           ↑ kills, power cuts, partitions, full and failing disks
//! history ─> one check per invariant
//! ```
//!
//! The seed determines the clients' operations, the faults and their times, the duration of every message and
//! every sync, and the election timeouts. [`run`] names what the seed does not determine.

mod clients;
mod cluster;
mod disk;
mod history;
mod invariants;
mod nemesis;
mod net;
mod panics;
mod partitions;
mod plan;
mod recovery;
mod report;
mod run;
mod sampler;
mod server;

pub use report::{Report, Violation};
pub use run::{Scenario, run};
