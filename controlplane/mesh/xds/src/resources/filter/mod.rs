//! The filters of Envoy listeners, one per file. HTTP filters also have a row in [`BEFORE_EXTENSIONS`] or
//! [`after_extensions`], in the order in which they process requests.

pub(super) mod admission;
pub(super) mod body_limit;
pub(super) mod client_limits;
pub(super) mod connection;
pub(super) mod denied;
pub(super) mod drain;
pub(super) mod ext_authz;
pub(super) mod extension;
pub(super) mod fault;
mod grant;
mod grpc_http1_bridge;
mod grpc_stats;
pub(super) mod grpc_web;
mod hcm;
pub(super) mod jwt_authn;
pub(super) mod local_ratelimit;
pub(super) mod plain_requests;
pub(super) mod ratelimit;
pub(super) mod rbac;
pub(super) mod route_authorizer;
pub(super) mod router;
pub(super) mod rule;
pub(super) mod set_filter_state;
mod tcp_proxy;
pub(super) mod unused;
mod websocket;

use std::sync::Arc;

use weft_mesh::authz::Authorization;
use weft_mesh::plan::{EdgeHttp, ExposedPort, ExtensionFilterRef, Inbound, ListenerForm, Outbound, Passthrough};
use weft_mesh::settings::Settings;
use weft_model::config_entry::Protocol;
use weft_proto::envoy::core::{ExtensionConfigSource, TypedExtensionConfig};
use weft_proto::envoy::filter::network::http_connection_manager::{HttpFilter, http_filter};
use weft_proto::envoy::listener::{Filter, FilterChain, filter};
use weft_proto::message;
use weft_proto::{Any, any};

use super::common::ads;
use super::{agent_log, application};
use crate::set::Resource;

/// A listener with the values from which its HTTP filters are configured.
#[derive(Clone, Copy)]
enum Listener<'a> {
    Inbound(&'a Inbound),
    Outbound(&'a Outbound),
    Exposed(&'a ExposedPort),
    /// A listener of an ingress or API gateway.
    Edge(&'a EdgeHttp),
}

impl Listener<'_> {
    /// The protocol for which the listener has filters and options.
    fn protocol(&self) -> Protocol {
        match self {
            Self::Inbound(spec) => spec.form.protocol(spec.protocol),
            Self::Outbound(spec) => spec.form.protocol(spec.protocol),
            Self::Exposed(spec) => spec.first.protocol,
            // Without the bridge for gRPC, whose metrics would grow with each method name that a client invents.
            Self::Edge(_) => Protocol::Http2,
        }
    }

    /// The filters that the user added.
    fn extensions(&self) -> &[ExtensionFilterRef] {
        match self {
            Self::Inbound(spec) => &spec.extensions,
            Self::Outbound(spec) => &spec.extensions,
            Self::Edge(spec) => &spec.extensions,
            Self::Exposed(_) => &[],
        }
    }

    fn keeps_header_case(&self) -> bool {
        match self {
            Self::Inbound(spec) => spec.keeps_header_case,
            Self::Outbound(spec) => spec.keeps_header_case,
            Self::Edge(spec) => spec.keeps_header_case,
            Self::Exposed(_) => false,
        }
    }
}

/// The configuration of an HTTP filter.
enum FilterSettings {
    /// The configuration is a part of the listener. Envoy closes the connections of a listener that has changed.
    Fixed(Any),
    /// The configuration is a resource of one of these types with the name of the filter, so that a change of it closes no
    /// connection.
    Separate { type_urls: Vec<String> },
}

/// Returns the configuration of an HTTP filter; `None` for a listener without this filter.
type Configure = fn(&Listener<'_>) -> Option<FilterSettings>;

/// The first HTTP filters of listeners, in order. Authorization comes first, after the verification of tokens on which it
/// depends, so that no other filter and no extension of the user processes a denied request.
const BEFORE_EXTENSIONS: [(&str, Configure); 7] = [
    (jwt_authn::NAME, jwt_authn::config),
    // Route tables can give this one rules that only report the name of the rule that decides.
    (rule::NAME, rule::config),
    // Unused. It stays in the earlier forms of listeners, which must not change.
    (rbac::TRIAL, rbac::trial),
    (rbac::HTTP, rbac::http),
    (local_ratelimit::NAME, local_ratelimit::config),
    (ext_authz::NAME, ext_authz::config),
    (ratelimit::NAME, ratelimit::config),
];

/// Whether no request may pass without one of weft's own HTTP filters.
pub(super) fn protects(filter: &HttpFilter) -> bool {
    !filter.is_optional && !after_extensions(false).iter().any(|(known, _)| *known == filter.name)
}

/// The HTTP filters after the extensions of the user, in order. The router must be the last filter.
fn after_extensions(counts_grpc_methods: bool) -> [(&'static str, Configure); 10] {
    let grpc_stats: Configure = if counts_grpc_methods { grpc_stats::by_method } else { grpc_stats::by_cluster };
    [
        (websocket::NAME, websocket::config),
        (grpc_web::HIDE_METHOD, grpc_web::hide_method),
        (grpc_web::NAME, grpc_web::config),
        (grpc_web::RESTORE_METHOD, grpc_web::restore_method),
        (fault::NAME, fault::config),
        (grpc_http1_bridge::NAME, grpc_http1_bridge::config),
        (grpc_stats::NAME, grpc_stats),
        (drain::NAME, drain::config),
        (admission::NAME, admission::config),
        (router::NAME, router::config),
    ]
}

/// The network filters of the public listener `name`. Its route configuration has the same name.
pub(super) fn inbound(name: &str, spec: &Inbound, authorization: &Authorization, settings: &Settings) -> Vec<Filter> {
    let (intentions, last) = if spec.protocol.is_http() {
        (None, network(hcm::NAME, hcm::inbound(name, spec, authorization, settings)))
    } else {
        let proxy = network(tcp_proxy::NAME, any(&tcp_proxy::inbound(spec, &spec.connection_filters, settings)));
        (Some(network(rbac::NETWORK, rbac::network(authorization, spec.form, spec.revoked_search))), proxy)
    };
    let first = intentions.into_iter().chain(application::pass_caller(spec));
    first.chain(connection::before(&spec.connection_filters, last)).collect()
}

/// The network filters of the public listener for connections without TLS.
pub(super) fn plain_text(spec: &Inbound, settings: &Settings) -> Vec<Filter> {
    let proxy = plain_requests::forwarding(spec, settings);
    let proxy = if spec.form.reports_plain_callers() { agent_log::with_plain_callers(proxy, spec.form) } else { proxy };
    let proxy = network(tcp_proxy::NAME, any(&proxy));
    application::pass_caller(spec).into_iter().chain([proxy]).collect()
}

/// Like [`plain_text`], without the reports to the agent.
pub(super) fn unreported_plain_text(spec: &Inbound, settings: &Settings) -> Vec<Filter> {
    let proxy = network(tcp_proxy::NAME, any(&plain_requests::forwarding(spec, settings)));
    application::pass_caller(spec).into_iter().chain([proxy]).collect()
}

/// The network filters of an upstream's listener.
pub(super) fn outbound(spec: &Outbound, trust_domain: &str, settings: &Settings) -> Vec<Filter> {
    if let Some(rule) = &spec.denial {
        vec![if spec.protocol.is_http() {
            denied::requests(rule, spec.form, settings)
        } else {
            denied::connections(spec.form, settings)
        }]
    } else if spec.protocol.is_http() {
        connection::before(&spec.connection_filters, network(hcm::NAME, hcm::outbound(spec, settings)))
    } else {
        let proxy = network(tcp_proxy::NAME, tcp_proxy::outbound(spec, trust_domain, settings));
        connection::before(&spec.connection_filters, proxy)
    }
}

/// Moves the settings of a chain's last filter into a resource with this name, so that Envoy closes no connection when
/// they change.
pub(super) fn separate(chain: &mut FilterChain, name: String) -> Option<Resource> {
    let last = chain.filters.last_mut()?;
    let Some(filter::ConfigType::TypedConfig(config)) = last.config_type.clone() else { return None };
    let type_urls = vec![config.type_url.clone()];
    let source = message!(ExtensionConfigSource { config_source: Some(ads()), type_urls });
    *last = message!(Filter { name: name.clone(), config_type: Some(filter::ConfigType::ConfigDiscovery(source)) });
    Some(Resource::of(&message!(TypedExtensionConfig { name, typed_config: Some(config) })))
}

/// The network filter of a transparent proxy's listener that forwards connections to the address which the application has
/// called.
pub(super) fn passthrough(cluster: &str, settings: &Settings) -> Filter {
    network(tcp_proxy::NAME, weft_proto::any(&tcp_proxy::passthrough(cluster, settings)))
}

/// The filter for connections to hosts outside the mesh. The built-in proxy reports them without a log.
pub(super) fn outside(to: &Passthrough, form: ListenerForm, settings: &Settings) -> Filter {
    let mut proxy = tcp_proxy::passthrough(&weft_mesh::names::passthrough(to, ""), settings);
    if form != ListenerForm::BuiltInProxy && form.reports_plain_callers() {
        proxy = agent_log::with_outside(proxy, *to.unbound() == Passthrough::Anywhere);
    }
    network(tcp_proxy::NAME, weft_proto::any(&proxy))
}

/// The network filters that divide connections among upstreams by weight. A chain without filters closes its connections.
pub(super) fn split(legs: &[(Arc<Outbound>, u32)], trust_domain: &str, settings: &Settings) -> Vec<Filter> {
    let Some((first, _)) = legs.first() else { return Vec::new() };
    let proxy = network(tcp_proxy::NAME, tcp_proxy::split(first, legs, trust_domain, settings));
    connection::before(&first.connection_filters, proxy)
}

/// The network filters of the listener for an exposed path. Its route configuration has the same name.
pub(super) fn exposed(name: &str, spec: &ExposedPort, settings: &Settings) -> Vec<Filter> {
    vec![network(hcm::NAME, hcm::exposed(name, spec, settings))]
}

/// The network filters of an HTTP listener of an ingress or API gateway. `first` precedes all other HTTP filters.
pub(super) fn edge(spec: &EdgeHttp, first: Option<HttpFilter>, settings: &Settings) -> Vec<Filter> {
    connection::before(&spec.connection_filters, network(hcm::NAME, hcm::edge(spec, first, settings)))
}

/// The HTTP filters of a listener, in the order in which they process requests.
fn http_filters(listener: &Listener<'_>, settings: &Settings) -> Vec<HttpFilter> {
    let configured = |(name, configure): &(&str, Configure)| {
        let config_type = match configure(listener)? {
            FilterSettings::Fixed(config) => http_filter::ConfigType::TypedConfig(config),
            FilterSettings::Separate { type_urls } => {
                http_filter::ConfigType::ConfigDiscovery(message!(ExtensionConfigSource {
                    config_source: Some(ads()),
                    type_urls,
                }))
            }
        };
        // Routes of a gateway turn these filters on, so that they, and settings which Envoy rejects, affect no other route.
        let is_of_routes =
            matches!(listener, Listener::Edge(_)) && (*name == jwt_authn::NAME || grpc_web::FILTERS.contains(name));
        let disabled = is_of_routes || [drain::NAME, admission::NAME].contains(name);
        Some(message!(HttpFilter { name: (*name).to_owned(), config_type: Some(config_type), disabled }))
    };
    let edge = if let Listener::Edge(spec) = listener { Some(*spec) } else { None };
    let first = BEFORE_EXTENSIONS.iter();
    let last = after_extensions(settings.counts_grpc_methods);
    let extensions = listener.extensions().iter().map(extension::filter);
    edge.and_then(route_authorizer::marker)
        .into_iter()
        .chain(first.filter_map(configured))
        .chain(edge.and_then(client_limits::filter))
        .chain(edge.into_iter().flat_map(route_authorizer::filters))
        .chain(body_limit::filters(listener))
        .chain(extensions)
        .chain(last.iter().filter_map(configured))
        .collect()
}

/// The statistics prefix of a public listener. A terminating gateway has one for each service.
fn inbound_stat_prefix(spec: &Inbound) -> String {
    if spec.linked.is_some() { format!("terminating_gateway.{}", spec.service) } else { "public_listener".to_owned() }
}

pub(super) fn network(name: &str, config: Any) -> Filter {
    message!(Filter { name: name.to_owned(), config_type: Some(filter::ConfigType::TypedConfig(config)) })
}
