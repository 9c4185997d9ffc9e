//! Builds the listeners of a proxy: the public listener, and one per upstream.

use std::net::Ipv6Addr;

use ipnet::IpNet;
use weft_mesh::address::Bind;
use weft_mesh::authz::Authorization;
use weft_mesh::names;
use weft_mesh::plan::{ConnectionPool, ExposedPort, Inbound, ListenerForm, Outbound, ServerNameListener};
use weft_mesh::settings::Settings;
use weft_names::caller_address::{CALLED_PORT_METADATA, ONLY_REDIRECTED_METADATA};
use weft_names::detection;
use weft_names::patterns::MESH_SERVER_NAME;
use weft_proto::any;
use weft_proto::envoy::accesslog::AccessLog;
use weft_proto::envoy::core::{CidrRange, Metadata, TcpKeepalive, TrafficDirection};
use weft_proto::envoy::extension::network_inputs::{DestinationPortInput, ServerNameInput, TransportProtocolInput};
use weft_proto::envoy::filter::listener::original_dst::OriginalDst;
use weft_proto::envoy::filter::listener::tls_inspector::TlsInspector;
use weft_proto::envoy::listener::listener::ConnectionBalanceConfig;
use weft_proto::envoy::listener::listener::connection_balance_config::{BalanceType, ExactBalance};
use weft_proto::envoy::listener::{Filter, FilterChain, FilterChainMatch, Listener, ListenerFilter, listener_filter};
use weft_proto::message;
use weft_proto::xds::r#type::matcher::v3::string_matcher::MatchPattern;

use super::common::{bind_address, marked, millis, uint, with_ipv6};
use super::matcher::{self, select};
use super::{access_log, agent_log, cluster, filter, source_networks, tls};
use crate::set::Resource;

/// How long a client may send nothing before its connection counts as one without TLS.
const INSPECTION_MS: u64 = 200;

/// The public listener, to which other proxies connect.
pub(super) fn inbound(name: &str, inbound: &Inbound, chain: FilterChain, settings: &Settings) -> Resource {
    let mut listener = message!(Listener {
        traffic_direction: TrafficDirection::Inbound.into(),
        filter_chains: vec![chain],
        additional_addresses: with_ipv6(&inbound.bind, inbound.has_ipv6.then_some(Ipv6Addr::UNSPECIFIED)),
        ..listener(name, &inbound.bind, inbound.balance, Vec::new(), settings)
    });
    let has_networks = !inbound.networks.is_empty() && matches!(inbound.bind, Bind::Tcp { .. });
    let needs_called_port =
        inbound.keeps_called_port || has_networks || (inbound.is_permissive && inbound.is_own_port_strict);
    if inbound.passes_caller || (needs_called_port && inbound.form != ListenerForm::BuiltInProxy) {
        by_called_port(&mut listener, inbound, settings);
    } else if inbound.is_permissive {
        add_plain_text(&mut listener, filter::plain_text(inbound, settings), inbound);
    }
    if has_networks {
        source_networks::add(&mut listener, inbound, settings);
    }

    let mut access_log = inbound_logs(inbound.form.reports(), settings);
    access_log.extend(inbound.form.has_advisor().then(agent_log::callers));
    Resource::of(&message!(Listener { access_log, ..listener }))
}

/// The access logs of a listener to which other proxies connect.
pub(super) fn inbound_logs(reports: bool, settings: &Settings) -> Vec<AccessLog> {
    let asked = access_log::of_listener(settings.access_log.as_ref());
    asked.into_iter().chain(reports.then(agent_log::refused_connections)).collect()
}

/// The filter chain that authorizes other proxies and forwards their calls. `routes` is the name of its route table.
pub(super) fn inbound_chain(
    routes: &str,
    inbound: &Inbound,
    authorization: &Authorization,
    settings: &Settings,
) -> FilterChain {
    message!(FilterChain {
        // A proxy closes the connections of a filter chain that gets another name.
        name: if inbound.cut == 0 { String::new() } else { format!("{routes}@{}", inbound.cut) },
        transport_socket: Some(tls::downstream(&settings.incoming, inbound, authorization)),
        filters: filter::inbound(routes, inbound, authorization, settings),
        metadata: inbound.has_further_ports.then(|| marked(CALLED_PORT_METADATA)),
    })
}

/// Lets a listener also accept connections without TLS, which get these filters.
fn add_plain_text(listener: &mut Listener, filters: Vec<Filter>, inbound: &Inbound) {
    let transport = |protocol: &str| Some(message!(FilterChainMatch { transport_protocol: protocol.to_owned() }));
    for chain in &mut listener.filter_chains {
        chain.filter_chain_match = transport("tls");
    }
    let filter_chain_match = transport("raw_buffer");
    let mut metadata = inbound.keeps_called_port.then(|| marked(CALLED_PORT_METADATA));
    if inbound.is_own_port_strict {
        metadata.get_or_insert_default().filter_metadata.extend(marked(ONLY_REDIRECTED_METADATA).filter_metadata);
    }
    listener.filter_chains.push(message!(FilterChain { filter_chain_match, filters, metadata }));
    listener.listener_filters = vec![tls_inspector()];
    // With protocols like that of MySQL, the server speaks first: its clients send nothing that could be inspected.
    listener.listener_filters_timeout = Some(millis(INSPECTION_MS));
    listener.continue_on_listener_filters_timeout = true;
}

/// Selects the public listener's filter chain by the original port and the server name, for a sidecar to which the
/// kernel redirects its application's ports. TLS alone does not identify a mesh connection there, because clients may
/// speak the application's own TLS. Other connections get the plain-text chain in permissive mode, and the mutual TLS
/// chain in strict mode. Both modes have the same listener filters, so that a change of the mode closes no mesh
/// connection.
fn by_called_port(listener: &mut Listener, inbound: &Inbound, settings: &Settings) {
    const PLAIN: &str = "plain text";
    let Bind::Tcp { port, .. } = &inbound.bind else { return };
    let Some(secured) = listener.filter_chains.first_mut() else { return };
    if secured.name.is_empty() {
        secured.name.clone_from(&listener.name);
    }

    // A connection comes from the mesh if it has TLS, and calls the listener's own port or a server name of the mesh.
    let calls_own_port = matcher::is(&DestinationPortInput::default(), MatchPattern::Exact(port.to_string()));
    let is_of_mesh = matcher::all(vec![
        matcher::is(&TransportProtocolInput::default(), MatchPattern::Exact("tls".to_owned())),
        matcher::any(vec![
            calls_own_port.clone(),
            matcher::is(&ServerNameInput::default(), MatchPattern::SafeRegex(matcher::regex(MESH_SERVER_NAME))),
        ]),
    ]);

    let mut others = select(if inbound.is_permissive { PLAIN } else { &secured.name });
    if inbound.is_permissive && inbound.is_own_port_strict {
        others = matcher::nested(matcher::either(calls_own_port, select(&secured.name), Some(Box::new(others))));
    }
    listener.filter_chain_matcher = Some(matcher::either(is_of_mesh, select(&secured.name), Some(Box::new(others))));
    let plain = || message!(FilterChain { name: PLAIN.to_owned(), filters: filter::plain_text(inbound, settings) });
    listener.filter_chains.extend(inbound.is_permissive.then(plain));

    listener.listener_filters = vec![original_dst(), tls_inspector()];
    listener.listener_filters_timeout = Some(millis(INSPECTION_MS));
    listener.continue_on_listener_filters_timeout = true;
}

/// The listener filter that finds the address which the client of a redirected connection has called.
pub(super) fn original_dst() -> ListenerFilter {
    message!(ListenerFilter {
        name: "envoy.filters.listener.original_dst".to_owned(),
        config_type: Some(listener_filter::ConfigType::TypedConfig(any(&OriginalDst::default()))),
    })
}

/// The listener filter that reads the beginning of a TLS handshake.
pub(super) fn tls_inspector() -> ListenerFilter {
    message!(ListenerFilter {
        name: "envoy.filters.listener.tls_inspector".to_owned(),
        config_type: Some(listener_filter::ConfigType::TypedConfig(any(&TlsInspector::default()))),
    })
}

/// The listener of upstreams that TLS clients choose by a server name.
pub(super) fn by_server_name(spec: &ServerNameListener, trust_domain: &str, settings: &Settings) -> Resource {
    let chains = spec.upstreams.iter().map(|(name, (server_names, outbound))| {
        message!(FilterChain {
            name: name.clone(),
            filter_chain_match: Some(message!(FilterChainMatch {
                server_names: server_names.iter().cloned().collect(),
            })),
            filters: filter::outbound(outbound, trust_domain, settings),
        })
    });
    Resource::of(&message!(Listener {
        name: names::server_name_listener(&spec.bind),
        address: Some(bind_address(&spec.bind)),
        traffic_direction: TrafficDirection::Outbound.into(),
        listener_filters: vec![tls_inspector()],
        filter_chains: chains.collect(),
        tcp_keepalive: client_keepalive(&spec.bind, settings),
        access_log: access_log::of_listener(settings.access_log.as_ref()),
    }))
}

/// The listener of an upstream, to which the local application connects.
pub(super) fn outbound(outbound: &Outbound, trust_domain: &str, settings: &Settings) -> Vec<Resource> {
    let name = names::upstream_listener(&outbound.name, &outbound.bind);
    let filters = filter::outbound(outbound, trust_domain, settings);
    let mut listener = message!(Listener {
        traffic_direction: TrafficDirection::Outbound.into(),
        ..listener(&name, &outbound.bind, outbound.balance, filters, settings)
    });
    listener.access_log = access_log::of_listener(settings.access_log.as_ref());

    // The weights of a splitter become a resource of their own, so that Envoy closes no connection when they change.
    // Those of a resolver's backends stay in the listener, where running Envoys have them.
    let has_splitter = !outbound.split.is_empty() && outbound.split.iter().all(|(id, _)| id.target.selection.is_none());
    let mut resources = Vec::new();
    for chain in &mut listener.filter_chains {
        chain.metadata = outbound.detects_protocol.then(detecting);
        if has_splitter && outbound.form != ListenerForm::BuiltInProxy {
            resources.extend(filter::separate(chain, format!("tcp_proxy:{name}")));
        }
    }
    resources.push(Resource::of(&listener));
    resources
}

/// The metadata of a filter chain in which the built-in proxy detects the protocol.
pub(super) fn detecting() -> Metadata {
    marked(detection::METADATA)
}

/// The listener of a path that clients without a certificate can call.
pub(super) fn exposed(name: &str, exposed: &ExposedPort, settings: &Settings) -> Resource {
    let mut listener = message!(Listener {
        traffic_direction: TrafficDirection::Inbound.into(),
        ..listener(name, &exposed.bind, false, filter::exposed(name, exposed, settings), settings)
    });

    // Accept connections only from these sources and from loopback addresses.
    if let Some(sources) = &exposed.sources {
        let range =
            |ip: &str, length| message!(CidrRange { address_prefix: ip.to_owned(), prefix_len: Some(uint(length)) });
        let host_ranges = sources.iter().filter(|ip| !ip.is_loopback() && (ip.is_ipv4() || exposed.bind.is_ipv6()));
        let host_ranges = host_ranges.map(|ip| range(&ip.to_string(), IpNet::from(*ip).prefix_len().into()));
        // Envoy rejects IPv6 ranges on a kernel without IPv6.
        let ipv6_loopback = exposed.bind.is_ipv6().then(|| range("::1", 128));
        let source_prefix_ranges = host_ranges.chain([range("127.0.0.0", 8)]).chain(ipv6_loopback).collect();
        let source_match = message!(FilterChainMatch { source_prefix_ranges });
        for chain in &mut listener.filter_chains {
            chain.filter_chain_match = Some(source_match.clone());
        }
    }

    Resource::of(&message!(Listener { access_log: access_log::of_listener(settings.access_log.as_ref()), ..listener }))
}

fn listener(name: &str, bind: &Bind, balance: bool, filters: Vec<Filter>, settings: &Settings) -> Listener {
    let exact =
        message!(ConnectionBalanceConfig { balance_type: Some(BalanceType::ExactBalance(ExactBalance::default())) });
    message!(Listener {
        name: name.to_owned(),
        address: Some(bind_address(bind)),
        filter_chains: vec![message!(FilterChain { filters })],
        connection_balance_config: balance.then_some(exact),
        tcp_keepalive: client_keepalive(bind, settings),
    })
}

/// Ends the connection of a client whose machine has vanished, so that the application releases its locks.
pub(super) fn client_keepalive(bind: &Bind, settings: &Settings) -> Option<TcpKeepalive> {
    let has_remote_clients = matches!(bind, Bind::Tcp { ip, .. } if !ip.is_loopback());
    (settings.probes_clients && has_remote_clients).then(|| cluster::keepalive(&ConnectionPool::default()))
}
