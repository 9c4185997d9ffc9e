//! Builds the listener, the route tables and the clusters of a terminating gateway.

use std::collections::BTreeSet;

use weft_mesh::Mesh;
use weft_mesh::endpoints::{self, Endpoints};
use weft_mesh::plan::{ConnectionPool, Inbound, Limits, LinkedCluster, RetryBudget, TerminatingListener};
use weft_names::{Domains, server_name};
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType, DnsLookupFamily, EdsClusterConfig};
use weft_proto::envoy::cluster::{Cluster, UpstreamConnectionOptions};
use weft_proto::envoy::core::TrafficDirection;
use weft_proto::envoy::listener::{FilterChain, FilterChainMatch, Listener};
use weft_proto::message;
use weft_state::StateView;

use crate::resources::cluster::{
    balancer, by_name, circuit_breakers, keepalive, outlier_detection, protocol_options, with_policy,
};
use crate::resources::common::{ads, bind_address, millis};
use crate::resources::listener::{client_keepalive, inbound_chain, inbound_logs, tls_inspector};
use crate::resources::{Built, callers, endpoint, route, tls, transparent};
use crate::set::Resource;

/// How long an idle HTTP connection to a service stays open. Servers commonly close theirs after 5 seconds, and a request
/// that is sent at this moment would fail.
pub(super) const IDLE_MS: u64 = 4000;

/// The listener of a terminating gateway. The TLS server name selects the filter chain of a linked service, which
/// enforces that service's intentions.
pub(super) fn listener(mesh: &Mesh, view: &StateView<'_>, spec: &TerminatingListener) -> Built {
    let settings = mesh.listener_settings(view, spec.form);
    let mut chains = Vec::new();
    let mut resources = Vec::new();
    let mut notices = settings.notices.clone();

    for inbound in &spec.chains {
        let authorization = mesh.authorization(view, &inbound.service, inbound.protocol);
        let Some(authorization) = &authorization.value else { continue };
        let Some(linked) = &inbound.linked else { continue };
        notices.extend(authorization.notices.iter().cloned());
        notices.extend(authorization.revoked.memory_notice(inbound));

        let server_names = accepted_names(&linked.server_name, authorization.own_domains());
        let mut chain = message!(FilterChain {
            filter_chain_match: Some(message!(FilterChainMatch { server_names })),
            metadata: linked.outside.as_deref().map(transparent::metadata),
            ..inbound_chain(&linked.cluster, inbound, authorization, &settings)
        });
        if linked.is_for_peer {
            // `cut` is the log index of the last command to close the service's connections. A new chain name closes
            // them.
            chain.name = format!("{}@{}", linked.server_name, inbound.cut);
        }

        // Where possible, move the allowed callers into separate resources. This also renames the chain.
        let key = format!("{}:{}", spec.name, linked.cluster);
        resources.extend(callers::separate(mesh, view, &mut chain, &key, inbound, authorization, &settings));
        chains.push(chain);
    }

    let listener = message!(Listener {
        name: spec.name.clone(),
        address: Some(bind_address(&spec.bind)),
        traffic_direction: TrafficDirection::Inbound.into(),
        listener_filters: vec![tls_inspector()],
        filter_chains: chains,
        tcp_keepalive: client_keepalive(&spec.bind, &settings),
        // A chain without filters closes its connections. With it, a gateway without services passes its health check.
        default_filter_chain: Some(FilterChain::default()),
        access_log: inbound_logs(spec.chains.iter().any(|chain| chain.form.reports()), &settings),
    });
    Built { notices, ..Built::of(resources.into_iter().chain([Resource::of(&listener)])) }
}

/// A server name in each trust domain of the mesh, and also with hashes for the labels that are invalid in DNS.
fn accepted_names(name: &str, domains: Domains<'_>) -> Vec<String> {
    let name = name.to_ascii_lowercase();
    let in_alias =
        name.strip_suffix(domains.current).zip(domains.alias).map(|(labels, alias)| format!("{labels}{alias}"));
    let forms = std::iter::once(name).chain(in_alias).flat_map(|name| [server_name::for_tls(&name), name]);
    Vec::from_iter(forms.collect::<BTreeSet<_>>())
}

pub(super) fn routes(mesh: &Mesh, view: &StateView<'_>, inbound: &Inbound) -> Built {
    let authorization = mesh.authorization(view, &inbound.service, inbound.protocol);
    Built::of(
        authorization.value.as_ref().map(|rules| {
            route::inbound(&inbound.cluster(), inbound, rules, mesh.settings(view).value.http, mesh.scope())
        }),
    )
}

/// The cluster of a service behind a terminating gateway, with its endpoints. It uses DNS discovery if any endpoint has
/// a host name, and EDS otherwise.
pub(super) fn cluster(view: &StateView<'_>, spec: &LinkedCluster, trust_domain: &str) -> Built {
    let name = spec.id.name(trust_domain);
    let endpoints = endpoints::outside_mesh(view, &spec.id.target);
    let (lb_policy, lb_config) = balancer(spec.balance);
    let limits = Limits { max_connections: spec.max_connections, ..Limits::default() };
    let pool = ConnectionPool { idle_ms: Some(IDLE_MS), ..ConnectionPool::default() };

    let mut cluster = message!(Cluster {
        name: name.clone(),
        alt_stat_name: format!("{name}."),
        connect_timeout: Some(millis(spec.connect_timeout_ms)),
        lb_policy: lb_policy.into(),
        lb_config,
        metadata: with_policy(None, spec.resilience.as_ref()),
        circuit_breakers: Some(circuit_breakers(&limits, RetryBudget::default())),
        outlier_detection: Some(outlier_detection(&weft_mesh::plan::OutlierDetection::default())),
        upstream_connection_options: Some(message!(UpstreamConnectionOptions {
            tcp_keepalive: Some(keepalive(&pool)),
        })),
        typed_extension_protocol_options: protocol_options(spec.protocol, spec.keeps_header_case, &pool),
        transport_socket: spec.tls.as_ref().map(|origination| {
            tls::origination(origination, spec.protocol, &server_names(spec, &origination.server_name, &endpoints))
        }),
    });

    // EDS carries only IP addresses, so a cluster with host names contains its endpoints.
    let assignment = if endpoints.names.is_empty() {
        cluster.cluster_discovery_type = Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into()));
        cluster.eds_cluster_config = Some(message!(EdsClusterConfig { eds_config: Some(ads()) }));
        Some(endpoint::assignment(&spec.id, &name, &endpoints))
    } else {
        cluster.cluster_discovery_type = Some(ClusterDiscoveryType::Type(by_name(spec.dns, &endpoints).into()));
        cluster.dns_lookup_family = DnsLookupFamily::V4Preferred.into();
        cluster.load_assignment = Some(endpoint::with_names(&spec.id, &name, &endpoints));
        None
    };
    Built { notices: endpoints.notices, ..Built::of(std::iter::once(Resource::of(&cluster)).chain(assignment)) }
}

/// The names of which a service's certificate must have one: the configured one, else the addresses of its instances.
/// The result is never empty, because Envoy would then accept any name.
fn server_names(spec: &LinkedCluster, configured: &str, endpoints: &Endpoints) -> BTreeSet<String> {
    if !configured.is_empty() {
        return BTreeSet::from([configured.to_owned()]);
    }
    let hosts = endpoints.names.iter().map(|named| named.host.trim_end_matches('.').to_owned());
    let names: BTreeSet<String> = hosts.chain(endpoints.list.iter().map(|endpoint| endpoint.ip.to_string())).collect();
    if names.is_empty() { BTreeSet::from([spec.id.target.service.to_string()]) } else { names }
}
