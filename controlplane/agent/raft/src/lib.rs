//! The replicated log: commands in, committed and applied states out.
//!
//! ```text
//! Store::propose ─> proposer ─> openraft ─> LogStore (RocksDB) ─> StateMachine ─> Store::publish
//!                       │          │
//!                    Forward    Network ─> Transport ~~~ Inbound of another server
//! ```
//!
//! openraft implements the Raft protocol. This crate stores the log and the vote in RocksDB, and the state in
//! memory and in periodic raft snapshots. No openraft type leaves this crate, so an upgrade of openraft
//! changes only this crate.

mod blocking;
mod cluster_recovery;
mod cluster_state;
mod config;
mod core;
mod core_watch;
mod data_dir;
pub mod disk;
mod error;
mod fatal;
mod forward;
mod forward_result;
mod full_disk;
mod heartbeat_switch;
mod inbound;
mod last_contact;
mod leader_calls;
mod leader_failover;
mod leader_transfer;
mod liveness;
mod log_end;
mod log_limit;
mod log_store;
mod member;
mod member_calls;
mod membership;
mod network;
pub mod peer;
mod peers;
mod progress;
mod proposer;
mod raft;
mod read_index;
mod recovery_term;
mod request;
mod runtime;
mod simulation;
mod snapshot;
mod space;
mod state_hash;
mod state_machine;
mod status;
mod storage;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod transport;
mod typed_calls;
mod types;
mod verify;
mod wire;

pub use blocking::blocking;
pub use cluster_recovery::{OfflineLog, StoppedServer, inspect, recover};
pub use cluster_state::{ClusterState, LeaderContact, Member};
pub use config::Config;
pub use data_dir::check_data_dir;
pub use error::{LeaderError, ReadError, StartError};
pub use log_end::LogEnd;
pub use member::Server;
pub use raft::Raft;
pub use simulation::{SimulatedAbort, SimulationRng};
#[cfg(any(test, feature = "testing"))]
pub use simulation::{Simulation, simulate};
pub use space::DiskState;
pub use status::{Role, Status};
pub use transport::{
    CallRefused, Caller, FrameStream, Inbound, Method, NoTransport, PeerAddress, Transport, TransportError,
};
