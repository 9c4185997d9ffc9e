//! Converts Envoy's xDS resources into validated types. Without IO. The routes, filters, matchers, TLS settings and access
//! logs in a resource are converted in the modules that apply them.
//!
//! ```text
//! Any ─read─> Resource ─> Resources (all that were received)
//! ```

mod cluster;
mod destinations;
mod endpoints;
mod http;
mod kind;
mod listener;
mod resource;
mod tcp_proxy;
mod telemetry;
mod tracer;

#[cfg(test)]
pub(crate) use cluster::RetryLimit;
pub(crate) use cluster::{
    Cluster, ConnectionSettings, Discovery, HealthCheck, HealthRequest, Keepalive, Limits, Outliers, Policy, Protocol,
    Rate, Source,
};
pub(crate) use endpoints::{Endpoint, Endpoints};
pub(crate) use http::{ClientCert, HttpSettings, Underscores};
pub(crate) use kind::Kind;
pub(crate) use listener::{Admission, ConnectionSource, FilterChain, Listener};
#[cfg(test)]
pub(crate) use resource::Resource;
pub(crate) use resource::{ByName, LeafSource, Resources};
pub use resource::{RejectedResource, check_resource};
pub(crate) use tcp_proxy::TcpProxy;
pub(crate) use tracer::{TraceProtocol, Tracer};
