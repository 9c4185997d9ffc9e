//! Builds the listeners of ingress and API gateways.

use weft_mesh::plan::{EdgeChain, EdgeListener, EdgeTraffic, ListenerForm, ProxyHeader};
use weft_mesh::settings::Settings;
use weft_names::OPTIONAL_PROXY_HEADER;
use weft_proto::any;
use weft_proto::envoy::core::TrafficDirection;
use weft_proto::envoy::filter::listener::proxy_protocol::ProxyProtocol;
use weft_proto::envoy::listener::{Filter, FilterChain, FilterChainMatch, Listener, ListenerFilter, listener_filter};
use weft_proto::message;

use super::source_ranges;
use crate::resources::common::{bind_address, marked};
use crate::resources::listener::{client_keepalive, tls_inspector};
use crate::resources::{access_log, filter, tls};
use crate::set::Resource;

/// The resources of an ingress or API gateway's listener: the separate filter settings that it refers to, followed by
/// the listener itself.
pub(super) fn listener(spec: &EdgeListener, trust_domain: &str, settings: &Settings) -> Vec<Resource> {
    let mut filter_chains = Vec::new();
    let mut resources = Vec::new();
    for chain in &spec.chains {
        let name = format!("{}/{}", spec.name, chain.server_names.join(","));
        let has_weights = match &chain.traffic {
            EdgeTraffic::Tcp(outbound) => !outbound.split.is_empty(),
            EdgeTraffic::Split(_) => true,
            EdgeTraffic::Http(http) => {
                let first = source_ranges::of_requests(&chain.sources, http, &name, &mut resources);
                filter_chains.push(filter_chain(chain, filter::edge(http, first, settings)));
                continue;
            }
        };

        let unrestricted = filter_chain(chain, filters(&chain.traffic, trust_domain, settings));
        for mut built in source_ranges::of_connections(&chain.sources, spec, unrestricted) {
            // Weights become a resource of their own, so that Envoy closes no connection when they change. The built-in
            // proxy closes none when its listener changes.
            if has_weights && spec.form != ListenerForm::BuiltInProxy {
                resources.extend(filter::separate(&mut built, name.clone()));
            }
            filter_chains.push(built);
        }
    }

    let has_server_names = spec.chains.iter().any(|chain| !chain.server_names.is_empty());
    let marks_optional_header = spec.proxy_header == ProxyHeader::Optional && spec.form == ListenerForm::BuiltInProxy;
    resources.push(Resource::of(&message!(Listener {
        name: spec.name.clone(),
        address: Some(bind_address(&spec.bind)),
        traffic_direction: TrafficDirection::Outbound.into(),
        listener_filters: proxy_protocol(spec).into_iter().chain(has_server_names.then(tls_inspector)).collect(),
        metadata: marks_optional_header.then(|| marked(OPTIONAL_PROXY_HEADER)),
        filter_chains,
        tcp_keepalive: client_keepalive(&spec.bind, settings),
        access_log: access_log::of_listener(settings.access_log.as_ref()),
    })));
    resources
}

fn filter_chain(chain: &EdgeChain, filters: Vec<Filter>) -> FilterChain {
    message!(FilterChain {
        filter_chain_match: (!chain.server_names.is_empty())
            .then(|| message!(FilterChainMatch { server_names: chain.server_names.clone() })),
        filters,
        transport_socket: chain.tls.as_ref().map(|spec| tls::edge(spec, matches!(chain.traffic, EdgeTraffic::Http(_)))),
    })
}

pub(super) fn filters(traffic: &EdgeTraffic, trust_domain: &str, settings: &Settings) -> Vec<Filter> {
    match traffic {
        EdgeTraffic::Tcp(outbound) => filter::outbound(outbound, trust_domain, settings),
        EdgeTraffic::Split(legs) => filter::split(legs, trust_domain, settings),
        EdgeTraffic::Http(http) => filter::edge(http, None, settings),
    }
}

fn proxy_protocol(spec: &EdgeListener) -> Option<ListenerFilter> {
    let is_optional = spec.proxy_header == ProxyHeader::Optional;
    // The listener's metadata takes the place of the filter, with which an older version would demand the header.
    if is_optional && spec.form == ListenerForm::BuiltInProxy {
        return None;
    }
    let config = message!(ProxyProtocol { allow_requests_without_proxy_protocol: is_optional });
    (spec.proxy_header != ProxyHeader::Absent).then(|| {
        message!(ListenerFilter {
            name: "envoy.filters.listener.proxy_protocol".to_owned(),
            config_type: Some(listener_filter::ConfigType::TypedConfig(any(&config))),
        })
    })
}
