//! Builds the listeners and route tables of ingress and API gateways.

use weft_mesh::plan::{self, EdgeChain, EdgeListener, EdgeRoutes, EdgeTraffic, RouteGroup};
use weft_mesh::settings::Settings;
use weft_model::discovery_chain::Target;
use weft_proto::any;
use weft_proto::envoy::core::TrafficDirection;
use weft_proto::envoy::filter::listener::proxy_protocol::ProxyProtocol;
use weft_proto::envoy::listener::{Filter, FilterChain, FilterChainMatch, Listener, ListenerFilter, listener_filter};
use weft_proto::envoy::route::{Route, RouteConfiguration, VirtualHost};

use crate::resources::common::bind_address;
use crate::resources::filter::{self, jwt_authn, ratelimit, rbac};
use crate::resources::listener::tls_inspector;
use crate::resources::route::action::{self, Clusters};
use crate::resources::{access_log, agent_log, tls};
use crate::set::Resource;

pub(super) fn listener(spec: &EdgeListener, trust_domain: &str, settings: &Settings) -> Vec<Resource> {
    let chain = |chain: &EdgeChain| FilterChain {
        filter_chain_match: (!chain.server_names.is_empty())
            .then(|| FilterChainMatch { server_names: chain.server_names.clone(), ..FilterChainMatch::default() }),
        filters: filters(&chain.traffic, trust_domain, settings),
        transport_socket: chain.tls.as_ref().map(|spec| tls::edge(spec, matches!(chain.traffic, EdgeTraffic::Http(_)))),
        ..FilterChain::default()
    };
    let has_server_names = spec.chains.iter().any(|chain| !chain.server_names.is_empty());
    let (mut filter_chains, mut resources) = (spec.chains.iter().map(chain).collect::<Vec<_>>(), Vec::new());
    for (built, chain) in filter_chains.iter_mut().zip(&spec.chains) {
        let has_weights = match &chain.traffic {
            EdgeTraffic::Tcp(outbound) => !outbound.split.is_empty(),
            EdgeTraffic::Split(_) => true,
            EdgeTraffic::Http(_) => false,
        };
        if has_weights {
            resources.extend(filter::separate(built, format!("{}/{}", spec.name, chain.server_names.join(","))));
        }
    }
    resources.push(Resource::of(&Listener {
        name: spec.name.clone(),
        address: Some(bind_address(&spec.bind)),
        traffic_direction: TrafficDirection::Outbound.into(),
        listener_filters: spec
            .has_proxy_protocol
            .then(proxy_protocol)
            .into_iter()
            .chain(has_server_names.then(tls_inspector))
            .collect(),
        filter_chains,
        access_log: access_log::of_listener(settings.access_log.as_ref()),
        ..Listener::default()
    }));
    resources
}

pub(super) fn filters(traffic: &EdgeTraffic, trust_domain: &str, settings: &Settings) -> Vec<Filter> {
    match traffic {
        EdgeTraffic::Tcp(outbound) => filter::outbound(outbound, trust_domain, settings),
        EdgeTraffic::Split(legs) => filter::split(legs, trust_domain, settings),
        EdgeTraffic::Http(http) => filter::edge(http, settings),
    }
}

fn proxy_protocol() -> ListenerFilter {
    ListenerFilter {
        name: "envoy.filters.listener.proxy_protocol".to_owned(),
        config_type: Some(listener_filter::ConfigType::TypedConfig(any(&ProxyProtocol::default()))),
        ..ListenerFilter::default()
    }
}

pub(super) fn routes(table: &EdgeRoutes, trust_domain: &str) -> Resource {
    let host = |host: &plan::VirtualHost| VirtualHost {
        name: host.name.clone(),
        domains: host.domains.clone(),
        routes: host.groups.iter().flat_map(|group| of_group(host, group, trust_domain)).collect(),
        request_headers_to_add: action::added(&host.request_headers),
        request_headers_to_remove: host.request_headers.remove.clone(),
        response_headers_to_add: action::added(&host.response_headers),
        response_headers_to_remove: host.response_headers.remove.clone(),
        rate_limits: host.has_shared_limit.then(ratelimit::of_route).into_iter().collect(),
        ..VirtualHost::default()
    };
    Resource::of(&RouteConfiguration {
        name: table.name.clone(),
        virtual_hosts: table.hosts.iter().map(host).collect(),
        // A load balancer in front of the gateway may have another port than the listener.
        ignore_port_in_host_matching: true,
        // Clients outside the mesh do not learn the names of its services and rules.
        response_headers_to_remove: vec![agent_log::RULE_HEADER.to_owned()],
        ..RouteConfiguration::default()
    })
}

fn of_group(host: &plan::VirtualHost, group: &RouteGroup, trust_domain: &str) -> Vec<Route> {
    let name = |target: &Target| group.clusters.get(target).map(|id| id.name(trust_domain)).unwrap_or_default();
    let clusters = Clusters { protocol: group.protocol, is_for_own_proxy: false, name: &name };
    let providers = Some(group.providers()).filter(|providers| !providers.is_empty());
    let verify = providers.map(|providers| (jwt_authn::NAME.to_owned(), jwt_authn::of_route(&providers)));
    let require = host.condition(group).map(|condition| (rbac::HTTP.to_owned(), rbac::of_route(&condition)));
    let mut routes = Vec::new();
    for planned in &group.routes {
        for mut route in action::routes(planned, &clusters) {
            let filters = verify.iter().chain(&require).filter(|_| !planned.answers_preflights());
            route.typed_per_filter_config.extend(filters.cloned());
            routes.push(route);
        }
    }
    routes
}
