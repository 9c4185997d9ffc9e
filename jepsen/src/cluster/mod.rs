//! Starts, stops and inspects the server processes of a test run.

mod consul;
mod etcd;
pub mod mesh;
mod process;
mod programs;
mod servers;
pub mod sidecars;
mod system;
mod weft;

pub use consul::Consul;
pub use etcd::Etcd;
pub use process::{ExitReason, Process};
pub use programs::call;
pub use servers::{Cluster, Setup};
pub use system::{Peers, ServerInfo, System, View};
pub use weft::Weft;
