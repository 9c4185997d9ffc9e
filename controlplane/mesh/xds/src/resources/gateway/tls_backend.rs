//! The resources with which an API gateway calls an application that expects TLS. A cluster has only one layer of TLS, so
//! the connections pass an internal listener.
//!
//! ```text
//! route ─> cluster with the application's TLS ─> internal listener ─> cluster with the mesh's TLS
//! ```

use weft_mesh::plan::{ConnectionPool, TlsBackendCluster};
use weft_mesh::settings::Settings;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::listener::listener::{InternalListenerConfig, ListenerSpecifier};
use weft_proto::envoy::listener::{FilterChain, Listener};
use weft_proto::message;

use super::edge::filters;
use super::terminating::IDLE_MS;
use crate::resources::cluster::{circuit_breakers, protocol_options};
use crate::resources::common::millis;
use crate::resources::{on_demand, tls};
use crate::set::Resource;

/// The internal listener that forwards connections into the mesh, and the cluster that connects to it with the
/// application's TLS.
pub(super) fn resources(spec: &TlsBackendCluster, trust_domain: &str, settings: &Settings) -> [Resource; 2] {
    let of_requests = &spec.cluster;
    let name = spec.cluster.id.name(trust_domain);
    let listener = message!(Listener {
        name: format!("tls_backend:{name}"),
        listener_specifier: Some(ListenerSpecifier::InternalListener(InternalListenerConfig::default())),
        filter_chains: vec![message!(FilterChain { filters: filters(&spec.traffic, trust_domain, settings) })],
    });

    let pool = ConnectionPool { idle_ms: of_requests.pool.idle_ms.or(Some(IDLE_MS)), ..of_requests.pool };
    let cluster = message!(Cluster {
        alt_stat_name: format!("{name}."),
        connect_timeout: Some(millis(of_requests.connect_timeout_ms)),
        circuit_breakers: Some(circuit_breakers(&of_requests.limits, of_requests.retry_budget)),
        typed_extension_protocol_options: protocol_options(of_requests.protocol, of_requests.keeps_header_case, &pool),
        transport_socket: Some(tls::to_backend(spec)),
        load_assignment: Some(on_demand::internal_endpoint(name.clone(), &listener.name)),
        name,
    });
    [Resource::of(&listener), Resource::of(&cluster)]
}
