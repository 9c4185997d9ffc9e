//! A client agent: saves the services and checks registered here and syncs them to the catalog. Servers answer all
//! other requests.
//!
//! ```text
//! /v1/agent ─> local state ─┬─> disk          catalog (by a server)
//! checks ────────────────────┘      │            │ rows, when they change
//!                                   └─> plan <───┘
//!                                         └─> writes ─> a server
//! REST, xDS, DNS ─> Forwarder, dns ─> Servers (one connection at a time)
//! ```

mod anti_entropy;
mod app;
mod checks;
mod clone_identity;
mod cluster;
mod coordinates;
mod data_dir;
mod dns;
mod heartbeat;
mod local_state;
mod machine;
mod registration_files;
mod state_syncer;
mod sync_progress;
mod tag_override;
mod xds;

pub(crate) use app::ClientAgent;
pub use clone_identity::{JoinMethod, reset_identity};
pub(crate) use data_dir::inspect as inspect_data_dir;
pub(crate) use registration_files::saved_services;
