//! The parts of the REST API's `Host` that servers and client agents build alike.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use weft_api::host::AgentInfo;
use weft_api::{Host, Limits};
use weft_mesh::{Mesh, Scope};
use weft_model::CONSUL_VERSION;
use weft_model::catalog::Node;
use weft_settings::Config;
use weft_settings::checks::Scripts;

use crate::listeners::Addresses;
use crate::{REVISION, VERSION};

/// How long running requests may take at shutdown. Longer than `ANSWER_MAX`, so that every pending write gets a
/// response and no client is left with an unknown outcome. Blocking queries are answered at once.
const REQUEST_GRACE: Duration = Duration::from_millis(7500);

pub(crate) fn http_limits(config: &Config) -> Limits {
    let connections_per_address = config.listen.http_connections_per_client;
    let usual = Limits::default();
    Limits {
        head_max_bytes: config.http.head_max_bytes.unwrap_or(usual.head_max_bytes),
        connections_per_address: connections_per_address.into(),
        shutdown_grace: REQUEST_GRACE,
        ..usual
    }
}

/// Sends metrics to the configured metrics systems, such as statsd.
pub(crate) async fn push_metrics(host: Host) {
    weft_metrics::push(&host.metrics.all, &host.agent.telemetry, || weft_api::gauges(&host).boxed()).await;
}

/// The cache of values that the REST API and xDS derive from the state, such as discovery chains.
pub(crate) fn mesh(config: &Config, node: &Node) -> Arc<Mesh> {
    let (datacenter, default_policy) = (node.datacenter.clone(), config.default_policy);
    let unsealer = Arc::new(weft_api::sealing::CertificateKeys(config.ca_seal_keys.clone()));
    Arc::new(Mesh::new(Scope { datacenter, default_policy, unsealer: Some(unsealer) }))
}

/// What `/v1/agent/self` reports, among it the Consul version that weft is compatible with.
pub(crate) fn describe(config: &Config, node: &Node, addresses: &Addresses) -> AgentInfo {
    let port = |address: Option<SocketAddr>| address.map_or(0, |address| address.port());
    AgentInfo {
        node: node.clone(),
        primary_datacenter: config.federation.primary.clone().unwrap_or_else(|| node.datacenter.clone()),
        translates_addresses: config.federation.translates_addresses,
        reveals_certificate_keys: config.http.reveals_certificate_keys,
        sealing_keys: config.ca_seal_keys.clone(),
        version: CONSUL_VERSION.to_owned(),
        weft_version: VERSION.to_owned(),
        revision: REVISION.to_owned(),
        server_address: addresses.server.clone(),
        http_port: port(addresses.http),
        https_port: port(addresses.https),
        grpc_port: port(addresses.grpc),
        grpc_tls_port: port(addresses.grpc_tls),
        dns_port: port(addresses.dns.first().copied()),
        dns_addresses: addresses.dns.clone(),
        dns_domain: config.dns.domain.to_string(),
        dev_mode: config.dev,
        remote_scripts: config.checks.scripts == Scripts::FromAnyone,
        check_output_max: config.checks.output_max,
        sidecar_ports: config.listen.sidecar_ports,
        default_policy: config.default_policy,
        limits: config.http.limits.clone(),
        telemetry: config.telemetry.clone(),
        envoy_versions: weft_model::envoy::releases(),
    }
}
