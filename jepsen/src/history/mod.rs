//! The record of a test run: operations, faults, raft states, process samples, and the folder that contains them.

mod config;
mod dump;
mod edn;
mod event;
mod fault_record;
mod op;
mod recorder;
mod run_data;

pub use config::RunConfig;
pub use dump::{Dump, Exit, LogId, Marker, MarkerKind, Sample};
pub use edn::to_edn;
pub use event::{Event, pair};
pub use fault_record::{FaultRecord, FaultState, LeaderCase, Link};
pub use op::{Op, OpResult};
pub use recorder::{JsonLines, Meta, Pending, Recorder};
pub use run_data::RunData;
