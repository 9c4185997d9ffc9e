//! The resources of a transparent proxy that asks for its destinations.
//!
//! Envoy can ask only for clusters, and only after it has chosen a filter chain. So the first connections to an address
//! go through a copy of the listener. Later ones find their chain in the listener itself.
//!
//! ```text
//! listener ─unknown address─> chain "on demand" ─asks for─> cluster destination/IP ─> internal copy of the listener
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use weft_mesh::plan::{Asked, Coverage, Limits, ListenerForm, RetryBudget, TransparentChain, TransparentListener};
use weft_mesh::settings::Settings;
use weft_names::Network;
use weft_names::on_demand::{self, ANSWER_FILTER, FILTER, FIRST_BYTES, IDLE_TIMEOUT_MS, NETWORKS, WAIT_MS};
use weft_proto::any;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::envoy_internal_address::AddressNameSpecifier;
use weft_proto::envoy::core::{Address, EnvoyInternalAddress, TransportSocket, address, transport_socket};
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints};
use weft_proto::envoy::extension::filter_state::filter_state_value::SharedWithUpstream;
use weft_proto::envoy::extension::internal_upstream::InternalUpstreamTransport;
use weft_proto::envoy::extension::network_inputs::DestinationIpInput;
use weft_proto::envoy::extension::raw_buffer::RawBuffer;
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::{ClusterSpecifier, OnDemand};
use weft_proto::envoy::listener::listener::{InternalListenerConfig, ListenerSpecifier};
use weft_proto::envoy::listener::{FilterChain, Listener, ListenerFilter, listener_filter};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;
use weft_proto::xds::r#type::matcher::v3::matcher::{OnMatch, on_match};
use weft_proto::xds::r#type::matcher::v3::string_matcher::MatchPattern;

use super::cluster::circuit_breakers;
use super::common::{ads, millis};
use super::filter::{network, separate, set_filter_state};
use super::matcher::{self, select};
use super::transparent;
use crate::set::Resource;

const CHAIN: &str = "on demand";

/// The name of the copy of the listener.
pub const INTERNAL_LISTENER: &str = "outbound_first_connections";

/// The name in the statistics of the chain and of its clusters.
const STATS: &str = "on-demand";

/// The listener of a transparent proxy, with the resources that it needs to request further destinations on demand.
pub(super) fn resources(spec: &TransparentListener, trust_domain: &str, settings: &Settings) -> Vec<Resource> {
    let mut listener = transparent::listener(spec, trust_domain, settings);
    let mut resources = Vec::new();

    // The weights of backends become a resource of their own, so that Envoy closes no connection when they change.
    for (chain, planned) in listener.filter_chains.iter_mut().zip(spec.chains.values()) {
        let has_backends = matches!(planned, TransparentChain::Upstream(to) if !to.split.is_empty());
        if has_backends && spec.form != ListenerForm::BuiltInProxy {
            resources.extend(separate(chain, format!("tcp_proxy:{}", chain.name)));
        }
    }

    match &spec.coverage {
        // The listener already has all destinations.
        Coverage::All => {}

        // The built-in proxy asks through a listener filter, and gets each answer as a listener for one address.
        Coverage::Outside { networks, idle_timeout_ms } => {
            listener.listener_filters.push(asking_filter(networks, *idle_timeout_ms));
        }
        Coverage::Address(address) => {
            listener.name = on_demand::resource(address);
            listener.default_filter_chain = None;
            listener.listener_filters = vec![message!(ListenerFilter { name: ANSWER_FILTER.to_owned() })];
        }

        // Envoy sends unknown addresses to a chain that asks for a cluster, which leads to a copy of the listener.
        Coverage::Asked { networks, asked } => {
            let networks: BTreeSet<Network> =
                networks.iter().copied().filter(|network| spec.can_receive(network)).collect();
            if !networks.is_empty()
                && let Some(matcher) = &mut listener.filter_chain_matcher
            {
                matcher.on_no_match = Some(Box::new(unknown(spec, &networks, asked, matcher.on_no_match.take())));
            }
            resources.push(Resource::of(&internal(listener.clone())));
            resources.extend(asked.iter().copied().map(cluster));
            listener.filter_chains.push(asking_chain());
        }
    }

    resources.push(Resource::of(&listener));
    resources
}

fn asking_filter(networks: &BTreeSet<Network>, idle_timeout_ms: u64) -> ListenerFilter {
    // The first bytes of all /8 blocks that overlap one of the networks.
    let first_bytes = (0..=u8::MAX).filter(|first| {
        let block = Network::around([*first, 0, 0, 0].into(), 8);
        networks.iter().any(|network| block.contains(network.address()) || network.contains(block.address()))
    });

    let fields = [
        (NETWORKS, on_demand::list(networks)),
        (FIRST_BYTES, on_demand::list(first_bytes)),
        (IDLE_TIMEOUT_MS, idle_timeout_ms.to_string()),
    ];
    let fields = fields.map(|(key, text)| (key.to_owned(), message!(Value { kind: Some(Kind::StringValue(text)) })));
    let config = listener_filter::ConfigType::TypedConfig(any(&message!(Struct { fields: fields.into() })));
    message!(ListenerFilter { name: FILTER.to_owned(), config_type: Some(config) })
}

/// Selects the asking chain for the addresses in `networks` that have no answer yet. `others` decides about the rest.
fn unknown(
    spec: &TransparentListener,
    networks: &BTreeSet<Network>,
    asked: &Asked,
    others: Option<Box<OnMatch>>,
) -> OnMatch {
    let called = |pattern| matcher::is(&DestinationIpInput::default(), pattern);
    let mut conditions = vec![matcher::in_networks(networks, STATS)];
    // An address with a chain for all ports does not get here.
    for address in asked.iter().filter(|ip| spec.addresses.get(*ip).is_none_or(|called| called.others.is_none())) {
        conditions.push(matcher::not(called(MatchPattern::Exact(address.to_string()))));
    }
    let matcher = matcher::either(matcher::all(conditions), select(CHAIN), others);
    message!(OnMatch { on_match: Some(on_match::OnMatch::Matcher(Box::new(matcher))) })
}

/// The copy of the listener. It closes the connections to addresses without an answer.
fn internal(mut listener: Listener) -> Listener {
    listener.filter_chains.push(message!(FilterChain { name: CHAIN.to_owned() }));
    message!(Listener {
        name: INTERNAL_LISTENER.to_owned(),
        address: None,
        additional_addresses: Vec::new(),
        transparent: None,
        listener_specifier: Some(ListenerSpecifier::InternalListener(InternalListenerConfig::default())),
        ..listener
    })
}

/// This chain depends on no setting, because a change would close its connections to all destinations.
fn asking_chain() -> FilterChain {
    let cluster = on_demand::resource("%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%");
    let state = set_filter_state::filter(&[
        (set_filter_state::TCP_CLUSTER, &cluster, SharedWithUpstream::None),
        ("envoy.filters.listener.original_dst.local_ip", "%DOWNSTREAM_LOCAL_ADDRESS%", SharedWithUpstream::Once),
        ("envoy.filters.listener.original_dst.remote_ip", "%DOWNSTREAM_REMOTE_ADDRESS%", SharedWithUpstream::Once),
    ]);
    let proxy = message!(TcpProxy {
        stat_prefix: STATS.to_owned(),
        cluster_specifier: Some(ClusterSpecifier::Cluster(STATS.to_owned())),
        on_demand: Some(message!(OnDemand { odcds_config: Some(ads()), timeout: Some(millis(WAIT_MS)) })),
        // The chain of the destination has the timeout.
        idle_timeout: Some(millis(0)),
    });
    let filters = vec![state, network("envoy.filters.network.tcp_proxy", any(&proxy))];
    message!(FilterChain { name: CHAIN.to_owned(), filters })
}

/// The cluster for which the first connections to an address wait.
fn cluster(called: IpAddr) -> Resource {
    let socket = |name: &str, config| {
        message!(TransportSocket {
            name: format!("envoy.transport_sockets.{name}"),
            config_type: Some(transport_socket::ConfigType::TypedConfig(config)),
        })
    };
    let transport_socket = Some(socket("raw_buffer", any(&RawBuffer::default())));
    let transport = message!(InternalUpstreamTransport { transport_socket });
    Resource::of(&message!(Cluster {
        name: on_demand::resource(called),
        alt_stat_name: STATS.to_owned(),
        circuit_breakers: Some(circuit_breakers(&Limits::default(), RetryBudget::default())),
        transport_socket: Some(socket("internal_upstream", any(&transport))),
        load_assignment: Some(internal_endpoint(on_demand::resource(called), INTERNAL_LISTENER)),
    }))
}

/// The endpoints of a cluster that leads to an internal listener.
pub(super) fn internal_endpoint(cluster_name: String, listener: &str) -> ClusterLoadAssignment {
    let address_name_specifier = Some(AddressNameSpecifier::ServerListenerName(listener.to_owned()));
    let listener = message!(EnvoyInternalAddress { address_name_specifier });
    let address = Some(message!(Address { address: Some(address::Address::EnvoyInternalAddress(listener)) }));
    let host_identifier = Some(HostIdentifier::Endpoint(message!(Endpoint { address })));
    let lb_endpoints = vec![message!(LbEndpoint { host_identifier })];
    let endpoints = vec![message!(LocalityLbEndpoints { lb_endpoints })];
    message!(ClusterLoadAssignment { cluster_name, endpoints })
}
