//! Builds the clusters for the application of a sidecar, with the address from which the proxy connects.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use weft_mesh::address::Local;
use weft_mesh::names;
use weft_mesh::plan::{ExposedPath, ExposedPort, Inbound, ListenerForm, LocalApp, ProxyProtocol, Source};
use weft_model::config_entry::Protocol;
use weft_names::caller_address::{
    CALLED_ADDRESS_METADATA, CALLED_PORT_METADATA, CALLER_METADATA, HOP_LIMIT, OF_PROXY, PROXY_METADATA,
    REPLY_HOP_LIMIT,
};
use weft_proto::any;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::cluster::cluster::{
    ClusterDiscoveryType, DiscoveryType, LbConfig, LbPolicy, OriginalDstLbConfig,
};
use weft_proto::envoy::core::proxy_protocol_config::Version;
use weft_proto::envoy::core::{
    BindConfig, ExtraSourceAddress, ProxyProtocolConfig, SocketAddress, SocketOption, SocketOptionsOverride,
    TransportSocket, socket_address, socket_option, transport_socket,
};
use weft_proto::envoy::extension::filter_state::filter_state_value::SharedWithUpstream;
use weft_proto::envoy::extension::proxy_protocol::ProxyProtocolUpstreamTransport;
use weft_proto::envoy::extension::raw_buffer::RawBuffer;
use weft_proto::envoy::listener::Filter;
use weft_proto::message;

use super::cluster::{local, with_policy};
use super::common::{marked, uint};
use super::filter::set_filter_state;
use crate::set::Resource;

/// The levels and numbers of Linux's socket options.
const IP_TTL: (i64, i64) = (0, 2);
const IP_MINTTL: (i64, i64) = (0, 21);
const IP_BIND_ADDRESS_NO_PORT: (i64, i64) = (0, 24);
const IPV6_UNICAST_HOPS: (i64, i64) = (41, 16);
const IPV6_MINHOPCOUNT: (i64, i64) = (41, 73);

/// The cluster for a port of the application.
pub(super) fn cluster(app: &LocalApp) -> Resource {
    let mut cluster = with_source(&names::local_app(&app.port), app);
    cluster.metadata = with_policy(cluster.metadata, app.resilience.as_ref());
    Resource::of(&cluster)
}

/// The cluster for the application behind an exposed path.
pub(super) fn exposed(name: &str, port: &ExposedPort, path: &ExposedPath) -> Resource {
    let is_on_loopback = matches!(&path.local, Local::Tcp { host, .. } if host == "127.0.0.1");
    let app = LocalApp {
        source: if is_on_loopback { port.source } else { Source::Localhost },
        is_for_built_in_proxy: port.form == ListenerForm::BuiltInProxy,
        ..LocalApp::at(path.local.clone(), path.protocol)
    };

    // The kubelet's gRPC probes take this way, and their application may listen only on the address of its pod.
    let mut cluster = with_source(name, &app);
    if path.protocol != Protocol::Http
        && let Some(metadata) = &mut cluster.metadata
    {
        metadata.filter_metadata.extend(marked(CALLED_ADDRESS_METADATA).filter_metadata);
    }
    Resource::of(&cluster)
}

/// The filter of a public listener that makes the caller's address the destination of Envoy's connections.
pub(super) fn pass_caller(inbound: &Inbound) -> Option<Filter> {
    // Envoy skips the value that is no valid address, which leaves the one for the caller's IP version.
    const WITH_CALLED_PORT: [&str; 2] = [
        "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%:%DOWNSTREAM_LOCAL_PORT%",
        "[%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%]:%DOWNSTREAM_LOCAL_PORT%",
    ];
    if !inbound.passes_caller {
        return None;
    }

    let formats: &[&str] =
        if inbound.has_further_ports { &WITH_CALLED_PORT } else { &["%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%"] };
    let value = |format: &&'static str| (set_filter_state::DESTINATION_ADDRESS, *format, SharedWithUpstream::None);
    Some(set_filter_state::filter(&Vec::from_iter(formats.iter().map(value))))
}

/// The cluster of an application, with the address from which the proxy connects.
pub(super) fn with_source(name: &str, app: &LocalApp) -> Cluster {
    let cluster = message!(Cluster { transport_socket: app.proxy_header.map(with_header), ..local(name, app) });
    match (app.source, &app.local) {
        (Source::Localhost, _) | (_, Local::Pipe { .. }) => cluster,
        // Earlier versions of the built-in proxy ignore metadata, but would reject a cluster with Envoy's settings.
        (Source::Proxy, _) if app.is_for_built_in_proxy => {
            message!(Cluster { metadata: Some(marked(PROXY_METADATA)), ..cluster })
        }
        (Source::Caller, _) if app.is_for_built_in_proxy => {
            let key = if app.keeps_called_port { CALLED_PORT_METADATA } else { CALLER_METADATA };
            message!(Cluster { metadata: Some(marked(key)), ..cluster })
        }
        (Source::Proxy, _) => message!(Cluster { upstream_bind_config: Some(bound(OF_PROXY.into(), &[])), ..cluster }),
        (Source::Caller, Local::Tcp { port, .. }) => to_caller(cluster, app, *port),
    }
}

/// The cluster that connects to this port at the address from [`pass_caller`].
fn to_caller(cluster: Cluster, app: &LocalApp, port: u16) -> Cluster {
    let source = |any: IpAddr| app.own_address.filter(|ip| ip.is_ipv4() == any.is_ipv4()).unwrap_or(any);
    let of_ipv4 = bound(source(Ipv4Addr::UNSPECIFIED.into()), &[(IP_TTL, HOP_LIMIT), (IP_MINTTL, REPLY_HOP_LIMIT)]);
    let options = [(IPV6_UNICAST_HOPS, HOP_LIMIT), (IPV6_MINHOPCOUNT, REPLY_HOP_LIMIT)];
    let of_ipv6 = bound(source(Ipv6Addr::UNSPECIFIED.into()), &options);
    let socket_options = Some(message!(SocketOptionsOverride { socket_options: of_ipv6.socket_options }));
    let extra_source = message!(ExtraSourceAddress { address: of_ipv6.source_address, socket_options });
    let extra_source_addresses = if app.has_ipv6_callers { vec![extra_source] } else { Vec::new() };
    let upstream_port_override = if app.keeps_called_port { None } else { Some(uint(port.into())) };
    let at_port = message!(OriginalDstLbConfig { upstream_port_override });
    message!(Cluster {
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::OriginalDst.into())),
        lb_policy: LbPolicy::ClusterProvided.into(),
        lb_config: Some(LbConfig::OriginalDstLbConfig(at_port)),
        load_assignment: None,
        upstream_bind_config: Some(message!(BindConfig { extra_source_addresses, ..of_ipv4 })),
        ..cluster
    })
}

pub(super) fn bound(source: IpAddr, options: &[((i64, i64), u8)]) -> BindConfig {
    let port_specifier = Some(socket_address::PortSpecifier::PortValue(0));
    // Without the last option, each connection would keep a port for itself until a minute after its end.
    let options = options.iter().copied().chain([(IP_BIND_ADDRESS_NO_PORT, 1)]).map(|((level, name), value)| {
        message!(SocketOption { level, name, value: Some(socket_option::Value::IntValue(value.into())) })
    });
    message!(BindConfig {
        source_address: Some(message!(SocketAddress { address: source.to_string(), port_specifier })),
        socket_options: options.collect(),
    })
}

fn with_header(header: ProxyProtocol) -> TransportSocket {
    let socket = |name: &str, config| {
        message!(TransportSocket {
            name: format!("envoy.transport_sockets.{name}"),
            config_type: Some(transport_socket::ConfigType::TypedConfig(config)),
        })
    };
    let version = match header {
        ProxyProtocol::V1 => Version::V1,
        ProxyProtocol::V2 => Version::V2,
    };
    let config = message!(ProxyProtocolUpstreamTransport {
        config: Some(message!(ProxyProtocolConfig { version: version.into() })),
        transport_socket: Some(socket("raw_buffer", any(&RawBuffer::default()))),
    });
    socket("upstream_proxy_protocol", any(&config))
}
