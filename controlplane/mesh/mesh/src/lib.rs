//! Derives the configuration of proxies from the state. Pure functions: no runtime, no clock, no wire format.
//!
//! ```text
//! StateView ─> effective configuration, chains ─> Plan of one proxy: its parts
//! StateView ─> endpoints, authorization, settings, trust: shared by all proxies
//! ```
//!
//! Values that all proxies share are derived through a [`Mesh`], which caches each value until its inputs change. A
//! setting that is invalid or not supported is omitted and reported as a notice; the rest of the configuration stays
//! valid. If the setting restricts calls, these calls are refused instead ([`restrictions`]).

pub mod address;
pub mod authz;
mod backends;
pub mod bootstrap_keys;
pub mod bridges;
pub mod call;
pub mod chain;
mod defaults;
pub mod destination_gaps;
pub mod destination_sample;
mod destinations;
pub mod effective;
pub mod endpoints;
pub mod exposed_checks;
pub mod gateway;
pub mod gateway_paths;
pub mod last_resort;
mod literal_matches;
pub mod memo;
mod mesh;
pub mod mesh_gateways;
pub mod names;
mod no_effect;
pub mod notice;
mod opaque;
pub mod outside;
pub mod peers;
pub mod plan;
mod queries;
pub mod replicas;
pub mod report_interval;
pub mod request;
pub mod restrictions;
pub mod revoked;
pub mod routing;
pub mod settings;
pub mod source_networks;
mod subscriptions;
pub mod text;
pub mod trust;
pub mod withdrawal;
pub mod write_notices;

pub use mesh::{Mesh, PrivateKeyError, Scope, UnsealError, Unsealer};
pub use no_effect::entry as settings_without_effect;
pub use notice::Notice;
pub use plan::{Part, Plan, ProxyId};
pub use subscriptions::subscriptions;
pub use write_notices::{Written, review, review_on_client};
