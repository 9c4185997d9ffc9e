//! The agent as a library: configuration, startup, background tasks, health checks and leader duties.
//!
//! ```text
//! flags, files ─config─> Config ─Agent::start─> listeners, Raft, CA, checks, duties, HTTP API, ADS
//! ```
//!
//! [`app`] starts all components in the order of their dependencies. The other modules are components that need an
//! agent; code that does not is in the other crates.

pub mod agent;
mod agent_reports;
mod agent_sessions;
pub mod app;
mod banner;
mod bootstrap_entries;
pub mod certificates;
mod clear_text;
mod client_agent;
mod cluster;
mod common;
mod definitions;
mod departure;
mod dns;
mod duties;
mod grpc;
mod joining;
mod limit_reports;
mod listener_tls;
mod listeners;
mod log;
mod own_addresses;
mod own_protection;
mod pid_file;
pub mod preflight;
mod proxy_runtime;
mod reload;
mod runtime;
mod self_registration;
pub mod snapshot_lint;
mod sweeps;
mod systemd;
mod tasks;
mod unix_socket;
mod watches;

pub use app::Agent;
pub use client_agent::{JoinMethod, reset_identity};
pub use listeners::Addresses;

/// The version of weft. The Consul-compatible API reports [`weft_model::CONSUL_VERSION`] instead.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The source revision, if the build sets `WEFT_REVISION`.
pub const REVISION: &str = match option_env!("WEFT_REVISION") {
    Some(revision) => revision,
    None => "",
};

/// The version of weft with the source revision, as the metadata of nodes has it.
fn full_version() -> String {
    if REVISION.is_empty() { VERSION.to_owned() } else { format!("{VERSION}+{REVISION}") }
}
