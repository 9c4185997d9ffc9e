//! The Consul-compatible REST API.
//!
//! ```text
//! request -> routes -> Call -> handler ─┬─ reads a StateView ──────────> Answer -> response
//!                                       └─ proposes a Command, or asks the Host ─┘
//! ```
//!
//! Read handlers are pure functions of a state; the module `blocking` decides when to call them again. Handlers reach
//! the agent only through [`host::Host`], so this crate depends on neither Raft nor xDS.

mod accept;
pub mod access;
mod answer;
pub mod archive;
mod as_of;
mod author;
mod blocking;
mod body;
mod call;
pub mod canary;
mod candidate;
mod clean_path;
mod consistency;
pub mod consul_snapshot;
mod datacenter;
mod enforced;
mod error;
mod filter;
mod forward;
mod forwarded;
mod gauges;
mod grants;
pub mod host;
mod http_config;
mod invariants;
mod json;
mod limits;
mod members;
mod metrics;
mod namespace;
mod notice;
pub mod offline;
pub mod openapi;
mod options;
pub mod pool;
mod query;
mod response_cache;
mod route;
mod router;
mod routes;
pub mod sealing;
mod serve;
mod service;
pub mod spans;
mod translate;
mod ui;
pub mod v1;
pub mod wire;

pub use datacenter::{FOR_PRIMARY, REPLICATED};
pub use forward::{Forward, client_router};
pub use forwarded::{FromDatacenter, OnBehalf};
pub use gauges::gauges;
pub use host::Host;
pub use http_config::{HttpConfig, Network};
pub use invariants::{ProvenWrite, Provers};
pub use limits::RequestLimits;
pub use metrics::ApiMetrics;
pub use router::router;
pub use serve::{
    ConnectionLimit, ConnectionPermit, Handshake, Limits, PerAddress, PlainText, serve, serve_unix, serve_with,
};
pub use service::Router;
pub use ui::{Origin, Ui};
pub use v1::changes::ChangeWaits;
pub use v1::stream::EventStreams;
