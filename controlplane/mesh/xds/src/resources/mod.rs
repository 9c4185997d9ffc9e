//! Builds Envoy's resources from the plan that the mesh derives for a proxy.
//!
//! ```text
//! Plan ─> Part ─> part::build ─> Built { resources, notices } ─┬─> SharedResources (one build per change)
//!                                                              └─> ProxyCompiler ─> ResourceSet ─> Session
//! ```
//!
//! Each file builds one type of message. Decisions are made in the plan, not here. Certificates and roots are separate
//! secrets on the same stream, so renewing them changes no listener or cluster. The intentions of HTTP services are
//! part of the routes, so a change also applies to open connections.

mod access_log;
mod address_lists;
pub mod agent_log;
mod application;
mod built_parts;
mod callers;
mod cluster;
mod common;
mod compiler;
mod custom_json;
mod endpoint;
mod filter;
mod gateway;
mod group;
mod json;
mod listener;
mod marks;
mod matcher;
mod mesh_gateway;
mod on_demand;
mod otlp_log;
mod part;
mod property_override;
pub mod proxyless;
mod replaced;
mod route;
pub mod runtime;
mod secret;
mod shared;
mod source_networks;
mod spans;
mod tls;
mod topics;
mod transparent;

pub use compiler::{ProxyCompiler, Readiness, Update};
pub use json::to_json;
pub use on_demand::INTERNAL_LISTENER;
pub use part::{Built, build, build_by_name};
pub use replaced::{listeners, replaced_listeners};
pub use secret::{LEAF, ROOTS, leaf, roots};
pub use shared::{Compiled, SharedResources};
pub use topics::Topics;
