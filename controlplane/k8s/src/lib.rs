//! weft on Kubernetes: the controller that the chart `deploy/helm/weft` runs, and what `weft k8s` needs.
//!
//! ```text
//! every replica:  API server ─> webhook: sidecars for pods, validation of resources
//!                 pod ─> webhook/login: the ACL token of its proxy
//! the leader:     watches ─> Cluster ─┬─> endpoints ─┬─> catalog
//!                                     │              └─ groups of pods ─┐
//!                                     ├─> config: resources, routes <───┘ ─> config entries, virtual IPs, status
//!                                     └─> sync <─> catalog
//! ```
//!
//! Each loop computes what should exist from the current `Cluster`, compares it with what exists, and writes the
//! difference. No loop depends on having seen an event. The controller uses only the REST API of the servers.

pub mod access;
mod bootstrap;
mod catalog;
pub mod chart;
pub mod check;
mod cluster;
pub mod cni;
mod config;
mod controller;
mod endpoints;
mod enrolment;
mod federation;
mod gateway_api;
#[cfg(test)]
mod generated;
mod http;
mod installation;
pub mod istio;
mod kubernetes;
mod lenient;
pub mod link;
mod names;
mod new_ports;
mod openings;
mod owners;
mod pod;
mod pod_tokens;
pub mod prediction;
pub mod prober;
mod report;
mod resync;
mod servers;
mod settings;
mod slices;
mod sync;
#[cfg(test)]
mod testing;
pub mod uninstall;
mod webhook;

pub use controller::{Replica, run};
pub use kubernetes::Kubernetes;
pub use openings::{Opening, default_entry, default_rule};
pub use pod::ADMIN_PORT;
pub use settings::Settings;
pub use webhook::login::{BOOTSTRAP_FILE, CA_FILE, Credentials, TOKEN_FILE, log_in};

pub use crate::http::Error;
