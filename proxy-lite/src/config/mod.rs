//! The configuration of the proxy: Envoy's resources are read into validated types, and assembled for the data path.
//! Without IO.
//!
//! ```text
//! Any ─read─> Resource ─> Resources (all that were received) ─assemble─> Config (all that is complete)
//! ```

mod access_log;
mod address;
mod assemble;
mod authorizer;
mod called_address;
mod cluster;
mod endpoints;
mod filter_settings;
mod fraction;
mod header_matcher;
mod kind;
mod listener;
mod rate_limits;
mod rbac;
mod refuse;
mod resource;
mod routes;
mod secret;
mod server_names;
mod shared_limit;
mod target;
mod tcp_proxy;
mod telemetry;
#[cfg(test)]
mod test_config;
mod text_matcher;
mod tokens;
mod tracer;
mod transport;

pub(crate) use access_log::{AccessLog, AccessLogs, Sink};
pub(crate) use address::NetAddr;
pub(crate) use assemble::{ActiveListener, Authorizer, Config, Http, Service, Tcp, same};
pub(crate) use authorizer::{AuthorizationService, HeaderNames};
#[cfg(test)]
pub(crate) use cluster::RetryLimit;
pub(crate) use cluster::{
    Cluster, ConnectionSettings, Discovery, HealthCheck, HealthRequest, Keepalive, Limits, Outliers, Pings, Policy,
    Protocol, Rate,
};
pub(crate) use endpoints::{Endpoint, Endpoints};
pub(crate) use filter_settings::{Filter, FilterSettings};
pub(crate) use fraction::Fraction;
pub(crate) use header_matcher::HeaderMatcher;
pub(crate) use kind::Kind;
pub(crate) use listener::{ClientCert, ConnectionSource, FilterChain, HttpSettings, Listener, Slashes, Underscores};
pub(crate) use rate_limits::RateLimits;
pub(crate) use rbac::{RequestAttributes, Rules, Verdict};
pub use resource::check_resource;
pub(crate) use resource::{ByName, OwnLeaf, Resource, Resources};
pub(crate) use routes::{
    Action, Failure, Forward, HashPolicy, HeaderChanges, InjectedFaults, Mirror, PathRewrite, RBAC, Random,
    RequestHash, RetryPolicy, Route, Routes, Timeouts, WeightedCluster, is_grpc,
};
pub(crate) use secret::{Leaf, Roots};
pub(crate) use shared_limit::SharedLimit;
pub(crate) use target::Target;
pub(crate) use tcp_proxy::TcpProxy;
#[cfg(test)]
pub(crate) use test_config::TestConfig;
pub(crate) use text_matcher::TextMatcher;
pub(crate) use tokens::{InvalidToken, Tokens, ValidTokens};
pub(crate) use tracer::{TraceProtocol, Tracer};
pub(crate) use transport::Transport;

/// Why an xDS resource cannot be used: which part of it is invalid or not supported.
pub(crate) type Fault = String;

/// Decodes a protobuf message from the `Any` of an extension point.
pub(crate) fn unpack<M: weft_proto::Message + weft_proto::Name + Default>(any: &weft_proto::Any) -> Result<M, Fault> {
    if any.type_url != M::type_url() {
        return Err(format!("{} is not supported", any.type_url.rsplit('/').next().unwrap_or_default()));
    }
    M::decode(any.value.as_slice()).map_err(|error| format!("{}: {error}", M::NAME))
}

/// Converts a protobuf duration. A negative one counts as zero.
fn duration(wire: weft_proto::google::protobuf::Duration) -> std::time::Duration {
    let (seconds, nanos) = (u64::try_from(wire.seconds), u32::try_from(wire.nanos));
    seconds.ok().zip(nanos.ok()).map(|(seconds, nanos)| std::time::Duration::new(seconds, nanos)).unwrap_or_default()
}
