//! A listener: its address, TLS settings and filters.

use std::sync::Arc;
use std::time::Duration;

use weft_names::on_demand;
use weft_proto::Any;
use weft_proto::envoy::core::http_protocol_options::HeadersWithUnderscoresAction;
use weft_proto::envoy::extension::early_header_mutation::HeaderMutation as EarlyMutation;
use weft_proto::envoy::filter::http::rbac::Rbac as HttpRbac;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    ForwardClientCertDetails, PathWithEscapedSlashesAction, RouteSpecifier,
};
use weft_proto::envoy::filter::network::http_connection_manager::{HttpConnectionManager, HttpFilter, http_filter};
use weft_proto::envoy::filter::network::rbac::Rbac as NetworkRbac;
use weft_proto::envoy::listener::{Filter, FilterChain as WireChain, FilterChainMatch, Listener as Wire, filter};
use weft_proto::envoy::mutation_rules::header_mutation::Action;

use super::TcpProxy;
use super::telemetry::Telemetry;
use super::tracer::Tracer;
use crate::address::NetAddr;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, duration, unpack};
use crate::filter::{AuthorizationService, ConnectionRate, FilterSettings, Rules};
use crate::matcher::{CalledAddresses, ServerNames, SourceRanges};
use crate::routes::{InjectedFaults, takes_websockets};
use crate::tls::Transport;

/// The listener filter that finds out which address the client of a redirected connection has called.
const ORIGINAL_DST: &str = "envoy.filters.listener.original_dst";
const TLS_INSPECTOR: &str = "envoy.filters.listener.tls_inspector";

/// The default maximum length of a request's head, in KiB, as in Envoy.
const HEAD_KIB: u32 = 60;

#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) address: NetAddr,
    /// The listener's TLS settings; `None`: the listener takes plain text from applications on this machine.
    pub(crate) transport: Option<Transport>,
    pub(crate) service: FilterChain,
    /// The name of the filter chain. Another name closes the TLS connections that are open.
    pub(crate) chain: Arc<str>,
    pub(crate) telemetry: Telemetry,
    /// The same listener for connections without TLS; `None`: it accepts none.
    pub(crate) plain_text: Option<Arc<Self>>,
    pub(crate) source: ConnectionSource,
}

/// How a listener gets its connections.
#[derive(Clone, Debug)]
pub(crate) enum ConnectionSource {
    /// Clients connect to the address of the listener.
    Address,
    /// Only clients with these addresses may connect to the address of the listener.
    Sources(Arc<SourceRanges>),
    /// The kernel redirects connections to the listener, by TPROXY if `uses_tproxy`. The chains for some of the called
    /// addresses are listeners of their own; see [`Listener::of_chain_named`].
    Redirected { chains: Arc<CalledAddresses>, uses_tproxy: bool },
    /// Clients connect to the address of the listener, and a server name in their TLS handshake selects the chain.
    ServerNames(Arc<ServerNames>),
    /// Another listener passes connections on.
    Listener,
}

impl ConnectionSource {
    pub(crate) const fn uses_tproxy(&self) -> bool {
        matches!(self, Self::Redirected { uses_tproxy: true, .. })
    }

    /// Whether a listener with this source can go on with the socket of `other`.
    pub(crate) const fn has_socket_of(&self, other: &Self) -> bool {
        let (no_socket, none) = (matches!(self, Self::Listener), matches!(other, Self::Listener));
        no_socket == none && self.uses_tproxy() == other.uses_tproxy()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum FilterChain {
    /// An optional RBAC filter and a TCP proxy.
    Tcp { rules: Option<Rules>, proxy: TcpProxy },
    /// An HTTP connection manager, which forwards requests by the route configuration with this name. `filters` are the
    /// names of the filters whose settings are a resource of their own.
    Http { rules: HttpSettings, routes: String, filters: Vec<String> },
}

/// How requests are normalized, and which client headers are accepted.
#[derive(Clone, Debug)]
pub(crate) struct HttpSettings {
    /// The listener has an RBAC filter, whose rules are in the route configuration. Without rules there, no request is
    /// allowed.
    pub(crate) has_rbac: bool,
    /// The listener has a fault filter, so that the faults of routes are injected.
    pub(crate) has_faults: bool,
    pub(crate) normalizes: bool,
    pub(crate) merges_slashes: bool,
    pub(crate) escaped_slashes: Slashes,
    pub(crate) underscores: Underscores,
    /// Headers that are removed from requests; sorted, in lower case.
    pub(crate) dropped: Vec<String>,
    pub(crate) client_cert: ClientCert,
    pub(crate) takes_websockets: bool,
    pub(crate) head_max: usize,
    /// How long a connection gets new requests; `None`: always.
    pub(crate) age_max: Option<Duration>,
    pub(crate) tracer: Option<Arc<Tracer>>,
}

/// The treatment of `%2F` and `%5C` in a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slashes {
    Keep,
    Reject,
    Redirect,
    Forward,
}

/// The treatment of headers with an underscore in their name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Underscores {
    Allow,
    Reject,
    Drop,
}

/// The treatment of the request header `x-forwarded-client-cert`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientCert {
    Drop,
    /// `x-forwarded-client-cert` gets the identity in the client's certificate, whatever value the client has sent.
    Set,
    /// The header also gets the certificate and its chain.
    SetWithChain,
}

impl Listener {
    /// Reads a listener. The filter chains of a transparent proxy's listener become further listeners.
    pub(crate) fn read(wire: &Wire) -> Result<(Self, Vec<Self>), Fault> {
        only!(
            wire,
            reads [
                name, address, filter_chains, filter_chain_matcher, default_filter_chain, listener_filters,
                transparent, access_log
            ],
            ignores [
                stat_prefix, stats_matcher, metadata, traffic_direction, drain_type, listener_filters_timeout,
                continue_on_listener_filters_timeout, per_connection_buffer_limit_bytes, connection_balance_config,
                freebind, tcp_fast_open_queue_length, tcp_backlog_size, tcp_keepalive, reuse_port, enable_reuse_port,
                enable_mptcp, max_connections_to_accept_per_socket_event, ignore_global_conn_limit,
                bypass_overload_manager
            ]
        );
        let asking = wire.listener_filters.iter().find(|filter| filter.name == on_demand::FILTER);
        let is_known = |name: &str| name == TLS_INSPECTOR || name == on_demand::FILTER;
        let is_answer = on_demand::address(&wire.name).is_some()
            && matches!(wire.listener_filters.as_slice(), [only] if only.name == on_demand::ANSWER_FILTER);
        let is_redirected = is_answer
            || matches!(wire.listener_filters.as_slice(), [first, others @ ..]
            if first.name == ORIGINAL_DST && others.iter().all(|other| is_known(&other.name)));
        let server_names = if inspects_tls(wire) { ServerNames::read(&wire.filter_chains) } else { None };
        if is_redirected {
            for chain in &wire.filter_chains {
                refuse!(chain, filter_chain_match);
            }
        } else {
            refuse!(wire, filter_chain_matcher);
        }
        if !is_redirected && server_names.is_none() {
            return Ok((Self::read_one(wire)?, Vec::new()));
        }
        let chains = wire.filter_chains.iter().map(|chain| {
            let name = Self::of_chain_named(&wire.name, &chain.name);
            Ok::<_, Fault>(Self { name, source: ConnectionSource::Listener, ..Self::of_chain(wire, chain)? })
        });
        let chains = chains.collect::<Result<_, _>>()?;
        let source = match server_names {
            Some(names) => ConnectionSource::ServerNames(Arc::new(names)),
            None => ConnectionSource::Redirected {
                chains: Arc::new(CalledAddresses::read(wire.filter_chain_matcher.as_ref())?.asking(asking)?),
                uses_tproxy: wire.transparent.is_some_and(|is_transparent| is_transparent.value),
            },
        };
        let others = match &wire.default_filter_chain {
            Some(chain) => Self::of_chain(wire, chain)?,
            None => Self {
                name: wire.name.clone(),
                address: NetAddr::read(wire.address.as_ref())?,
                transport: None,
                // Without a cluster, connections are closed.
                service: FilterChain::Tcp { rules: None, proxy: TcpProxy::default() },
                chain: Arc::default(),
                telemetry: Telemetry::read(wire, wire.filter_chains.first()),
                plain_text: None,
                source: ConnectionSource::Address,
            },
        };
        Ok((Self { source, ..others }, chains))
    }

    /// The name of the listener for a filter chain of another listener.
    pub(crate) fn of_chain_named(listener: &str, chain: &str) -> String {
        format!("{listener}#{chain}")
    }

    fn read_one(wire: &Wire) -> Result<Self, Fault> {
        match wire.filter_chains.as_slice() {
            [chain] if wire.listener_filters.is_empty() => {
                let sources = chain.filter_chain_match.as_ref().map(SourceRanges::read).transpose()?;
                let source = sources.map(Arc::new).map_or(ConnectionSource::Address, ConnectionSource::Sources);
                Ok(Self { source, ..Self::of_chain(wire, chain)? })
            }
            [secured, plain] if is_for(secured, "tls") && is_for(plain, "raw_buffer") && inspects_tls(wire) => {
                let plain_text = Some(Arc::new(Self::of_chain(wire, plain)?));
                Ok(Self { plain_text, ..Self::of_chain(wire, secured)? })
            }
            _ => Err("expected one filter chain, or one for TLS and one without it".to_owned()),
        }
    }

    fn of_chain(wire: &Wire, chain: &WireChain) -> Result<Self, Fault> {
        only!(chain, reads [name, filter_chain_match, filters, transport_socket], ignores [metadata]);
        Ok(Self {
            name: wire.name.clone(),
            address: NetAddr::read(wire.address.as_ref())?,
            transport: chain.transport_socket.as_ref().map(Transport::downstream).transpose()?,
            service: spoken(&chain.filters)?,
            chain: chain.name.as_str().into(),
            telemetry: Telemetry::read(wire, Some(chain)),
            plain_text: None,
            source: ConnectionSource::Address,
        })
    }

    /// The names of the HTTP filters whose settings are a resource of their own.
    pub(super) fn filters(&self) -> &[String] {
        match &self.service {
            FilterChain::Http { filters, .. } => filters,
            FilterChain::Tcp { .. } => &[],
        }
    }
}

/// Whether a filter chain takes exactly the connections with this transport protocol.
fn is_for(chain: &WireChain, transport: &str) -> bool {
    let only = FilterChainMatch { transport_protocol: transport.to_owned(), ..FilterChainMatch::default() };
    chain.filter_chain_match.as_ref() == Some(&only)
}

fn inspects_tls(wire: &Wire) -> bool {
    matches!(wire.listener_filters.as_slice(), [only] if only.name == TLS_INSPECTOR)
}

/// Reads the filters of a listener's filter chain: an HTTP connection manager, or a TCP proxy with the filters that
/// decide about its connections.
fn spoken(filters: &[Filter]) -> Result<FilterChain, Fault> {
    let (last, before) = filters.split_last().ok_or("the filter chain has no filters")?;
    let last = config(last)?;
    if last.type_url == <HttpConnectionManager as weft_proto::Name>::type_url() {
        if !before.is_empty() {
            return Err("filters before the HTTP connection manager are not supported".to_owned());
        }
        return http(&unpack(last)?);
    }
    let (mut rules, mut proxy) = (None, TcpProxy::read(&unpack(last)?)?);
    for filter in before {
        let config = config(filter)?;
        if let Ok(limit) = unpack(config) {
            proxy.rates.push(Arc::new(ConnectionRate::read(&limit)?));
            continue;
        }
        if let Ok(authorizer) = unpack(config) {
            proxy.authorizers.push(Arc::new(AuthorizationService::of_connections(&authorizer)?));
            continue;
        }
        let own: NetworkRbac = unpack(config)?;
        if own.matcher.is_some() || own.shadow_rules.is_some() || own.shadow_matcher.is_some() || rules.is_some() {
            return Err("expected one RBAC filter, without matchers and shadow rules".to_owned());
        }
        only!(own, reads [rules], ignores [stat_prefix, shadow_rules_stat_prefix, enforcement_type, delay_deny]);
        rules = Some(Rules::read(&own.rules.unwrap_or_default())?);
    }
    Ok(FilterChain::Tcp { rules, proxy })
}

fn config(filter: &Filter) -> Result<&Any, Fault> {
    match &filter.config_type {
        Some(filter::ConfigType::TypedConfig(config)) => Ok(config),
        Some(filter::ConfigType::ConfigDiscovery(_)) | None => Err(format!("{} has no typed_config", filter.name)),
    }
}

fn http(wire: &HttpConnectionManager) -> Result<FilterChain, Fault> {
    let Some(RouteSpecifier::Rds(routes)) = &wire.route_specifier else {
        return Err("routes are only supported as a separate resource (RDS)".to_owned());
    };
    only!(
        wire,
        reads [
            stat_prefix, route_specifier, http_filters, common_http_protocol_options, http_protocol_options,
            http2_protocol_options, max_request_headers_kb, normalize_path, merge_slashes,
            path_with_escaped_slashes_action, early_header_mutation_extensions, forward_client_cert_details,
            set_current_client_cert_details, upgrade_configs, access_log, tracing
        ],
        ignores [
            http1_safe_max_connection_duration, local_reply_config, server_name,
            server_header_transformation, add_user_agent, via, generate_request_id, preserve_external_request_id,
            always_set_request_id_in_response, proxy_100_continue, drain_timeout, drain_timeout_jitter,
            delayed_close_timeout, access_log_options, access_log_flush_interval, flush_access_log_on_new_request,
            stream_error_on_invalid_http_message
        ]
    );
    let common = wire.common_http_protocol_options.unwrap_or_default();
    only!(
        common,
        reads [max_connection_duration, headers_with_underscores_action],
        ignores [max_connection_duration_jitter]
    );
    if let Some(options) = &wire.http_protocol_options {
        only!(
            options,
            reads [],
            ignores [header_key_format, accept_http_10, default_host_for_http_10, ignore_http_11_upgrade]
        );
    }
    if let Some(options) = &wire.http2_protocol_options {
        only!(
            options,
            reads [],
            ignores [allow_connect, hpack_table_size, initial_stream_window_size, initial_connection_window_size]
        );
    }
    let has_chain = wire.set_current_client_cert_details.as_ref().is_some_and(|details| details.cert || details.chain);
    let forwarded = ForwardClientCertDetails::try_from(wire.forward_client_cert_details);
    for upgrade in &wire.upgrade_configs {
        refuse!(upgrade, filters);
    }
    let upgrades = wire.upgrade_configs.iter().map(|upgrade| (upgrade.upgrade_type.as_str(), upgrade.enabled));
    let Filters { has_rbac, has_faults, separate } = Filters::read(&wire.http_filters)?;
    let rules = HttpSettings {
        has_rbac,
        has_faults,
        normalizes: wire.normalize_path.is_some_and(|on| on.value),
        merges_slashes: wire.merge_slashes,
        escaped_slashes: match PathWithEscapedSlashesAction::try_from(wire.path_with_escaped_slashes_action) {
            Ok(PathWithEscapedSlashesAction::RejectRequest) => Slashes::Reject,
            Ok(PathWithEscapedSlashesAction::UnescapeAndRedirect) => Slashes::Redirect,
            Ok(PathWithEscapedSlashesAction::UnescapeAndForward) => Slashes::Forward,
            Ok(PathWithEscapedSlashesAction::KeepUnchanged)
            | Ok(PathWithEscapedSlashesAction::ImplementationSpecificDefault) => Slashes::Keep,
            Err(_) => return Err("unknown path_with_escaped_slashes_action".to_owned()),
        },
        underscores: match HeadersWithUnderscoresAction::try_from(common.headers_with_underscores_action) {
            Ok(HeadersWithUnderscoresAction::Allow) => Underscores::Allow,
            Ok(HeadersWithUnderscoresAction::RejectRequest) => Underscores::Reject,
            Ok(HeadersWithUnderscoresAction::DropHeader) => Underscores::Drop,
            Err(_) => return Err("unknown headers_with_underscores_action".to_owned()),
        },
        dropped: dropped(wire)?,
        client_cert: match forwarded {
            Ok(ForwardClientCertDetails::Sanitize) => ClientCert::Drop,
            Ok(ForwardClientCertDetails::SanitizeSet) if has_chain => ClientCert::SetWithChain,
            Ok(ForwardClientCertDetails::SanitizeSet) => ClientCert::Set,
            _ => return Err("forward_client_cert_details has to be SANITIZE or SANITIZE_SET".to_owned()),
        },
        takes_websockets: takes_websockets(upgrades)?.unwrap_or(false),
        age_max: common.max_connection_duration.map(duration).filter(|age| !age.is_zero()),
        tracer: wire.tracing.as_ref().and_then(Tracer::read).map(Arc::new),
        head_max: wire.max_request_headers_kb.map_or(HEAD_KIB, |kib| kib.value) as usize * 1024,
    };
    Ok(FilterChain::Http { rules, routes: routes.route_config_name.clone(), filters: separate })
}

/// The filters of an HTTP connection manager.
#[derive(Default)]
struct Filters {
    has_rbac: bool,
    has_faults: bool,
    /// The names of the filters whose settings are a resource of their own.
    separate: Vec<String>,
}

impl Filters {
    /// Filters that are not supported are an error.
    fn read(filters: &[HttpFilter]) -> Result<Self, Fault> {
        let mut found = Self::default();
        for filter in filters {
            found.add(filter)?;
        }
        Ok(found)
    }

    fn add(&mut self, filter: &HttpFilter) -> Result<(), Fault> {
        only!(filter, reads [name, config_type, is_optional]);
        if let Some(http_filter::ConfigType::ConfigDiscovery(source)) = &filter.config_type {
            match FilterSettings::check(source) {
                Ok(()) => self.separate.push(filter.name.clone()),
                Err(reason) if filter.is_optional => {
                    tracing::warn!("ignoring the optional filter {}: {reason}", filter.name);
                }
                Err(reason) => return Err(format!("the filter {}: {reason}", filter.name)),
            }
            return Ok(());
        }
        match filter.name.as_str() {
            // The filter grpc_stats only counts, and `request/grpc_bridge.rs` does the work of the filter grpc_http1_bridge.
            "envoy.filters.http.router" | "envoy.filters.http.grpc_stats" | "envoy.filters.http.grpc_http1_bridge" => {}
            "envoy.filters.http.rbac" => {
                let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
                    return Err("the RBAC filter has no typed_config".to_owned());
                };
                let own: HttpRbac = unpack(config)?;
                let lets_nobody =
                    own.rules.as_ref().is_some_and(|rules| rules.policies.is_empty() && rules.action == 0);
                if !lets_nobody || own.matcher.is_some() {
                    return Err("RBAC rules have to be in the route configuration".to_owned());
                }
                self.has_rbac = true;
            }
            "envoy.filters.http.fault" => {
                let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
                    return Err("the fault filter has no typed_config".to_owned());
                };
                if !InjectedFaults::read(&unpack(config)?)?.is_idle() {
                    return Err("faults have to be in the route configuration".to_owned());
                }
                self.has_faults = true;
            }
            "weft.rule" | "weft.trial" => {
                let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
                    return Err(format!("the filter {} has no typed_config", filter.name));
                };
                let own: HttpRbac = unpack(config)?;
                if own.rules.or(own.shadow_rules).is_some() || own.matcher.or(own.shadow_matcher).is_some() {
                    return Err("RBAC rules have to be in the route configuration".to_owned());
                }
            }
            other => return Err(format!("the HTTP filter {other} is not supported")),
        }
        Ok(())
    }
}

fn dropped(wire: &HttpConnectionManager) -> Result<Vec<String>, Fault> {
    let mut names = Vec::new();
    for extension in &wire.early_header_mutation_extensions {
        let mutation: EarlyMutation =
            unpack(extension.typed_config.as_ref().ok_or("an early header mutation has no typed_config")?)?;
        for mutation in mutation.mutations {
            match mutation.action {
                Some(Action::Remove(name)) if name.to_ascii_lowercase().starts_with("x-") => {
                    names.push(name.to_ascii_lowercase());
                }
                _ => return Err("early header mutations can only remove headers that begin with x-".to_owned()),
            }
        }
    }
    names.sort();
    Ok(names)
}
