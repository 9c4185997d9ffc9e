//! A listener: its address, TLS settings and filters.

use std::net::SocketAddr;
use std::sync::Arc;

use weft_names::{OPTIONAL_PROXY_HEADER, detection, on_demand, outside};
use weft_proto::Any;
use weft_proto::envoy::core::TrafficDirection;
use weft_proto::envoy::filter::network::connection_limit::ConnectionLimit;
use weft_proto::envoy::filter::network::http_connection_manager::HttpConnectionManager;
use weft_proto::envoy::filter::network::rbac::Rbac as NetworkRbac;
use weft_proto::envoy::filter::network::sni_cluster::SniCluster;
use weft_proto::envoy::listener::listener::ListenerSpecifier;
use weft_proto::envoy::listener::{
    Filter, FilterChain as WireChain, FilterChainMatch, Listener as Wire, ListenerFilter, filter, listener_filter,
};
use weft_proto::google::protobuf::value::Kind;

use super::telemetry::Telemetry;
use super::{HttpSettings, TcpProxy, http};
use crate::address::NetAddr;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, unpack};
use crate::filter::{AuthorizationService, ConnectionRate, Rules};
use crate::matcher::{CalledAddresses, ServerNames, SourceRanges};
use crate::tls::{ExternalTls, TlsSettings, Transport};

/// The listener filter that finds out which address the client of a redirected connection has called.
const ORIGINAL_DST: &str = "envoy.filters.listener.original_dst";
const TLS_INSPECTOR: &str = "envoy.filters.listener.tls_inspector";

const PROXY_PROTOCOL: &str = "envoy.filters.listener.proxy_protocol";

#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) address: NetAddr,
    /// The settings of mutual TLS; `None`: the clients are applications on this machine, or outside the mesh.
    pub(crate) transport: Option<Transport>,
    pub(crate) external_tls: Option<Arc<ExternalTls>>,
    pub(crate) admission: Admission,
    pub(crate) service: FilterChain,
    /// The name of the filter chain. Another name closes the TLS connections that are open.
    pub(crate) chain: Arc<str>,
    pub(crate) telemetry: Telemetry,
    /// The same listener for connections without TLS; `None`: it accepts none.
    pub(crate) plain_text: Option<Arc<Self>>,
    pub(crate) source: ConnectionSource,
}

/// How a listener finds and counts its clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Admission {
    /// Each connection begins with a header of the PROXY protocol.
    pub(crate) has_proxy_protocol: bool,
    /// A connection may begin with that header, or without it.
    pub(crate) accepts_proxy_header: bool,
    /// The clients are other proxies, so that one address stands for many callers.
    pub(crate) is_behind_proxies: bool,
    /// A redirected connection reaches the port of the application that it has called.
    pub(crate) keeps_called_port: bool,
    /// A further address of the listener, of IPv6.
    pub(crate) ipv6: Option<SocketAddr>,
    /// The number of open connections that the filter chain may have.
    pub(crate) connections_max: Option<u64>,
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
        let no_socket = matches!(self, Self::Listener);
        let none = matches!(other, Self::Listener);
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

impl Listener {
    /// Reads a listener. Its filter chains for some addresses or server names become further listeners.
    pub(crate) fn read(wire: &Wire) -> Result<(Self, Vec<Self>), Fault> {
        only!(
            wire,
            reads [
                name, address, additional_addresses, filter_chains, filter_chain_matcher, default_filter_chain, listener_filters,
                transparent, access_log, listener_specifier, traffic_direction, metadata
            ],
            ignores [
                stat_prefix, stats_matcher, drain_type, listener_filters_timeout,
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
        let is_selected = |chain: &&WireChain| is_redirected || chain.filter_chain_match.is_some();
        let chains = wire.filter_chains.iter().filter(is_selected).map(|chain| {
            let name = Self::of_chain_named(&wire.name, ServerNames::key(chain));
            Ok::<_, Fault>(Self { name, source: ConnectionSource::Listener, ..Self::of_chain(wire, chain)? })
        });
        let chains: Vec<Self> = chains.collect::<Result<_, _>>()?;
        let source = match server_names {
            Some(names) => ConnectionSource::ServerNames(Arc::new(names)),
            None => ConnectionSource::Redirected {
                chains: Arc::new(CalledAddresses::read(wire.filter_chain_matcher.as_ref())?.asking(asking)?),
                uses_tproxy: wire.transparent.is_some_and(|is_transparent| is_transparent.value),
            },
        };
        let default =
            wire.filter_chains.iter().find(|chain| !is_selected(chain)).or(wire.default_filter_chain.as_ref());
        let mut others = match default {
            Some(chain) => Self::of_chain(wire, chain)?,
            None => Self {
                telemetry: Telemetry::read(wire, wire.filter_chains.first()),
                ..Self::of_chain(wire, &WireChain::default())?
            },
        };
        others.admission.is_behind_proxies |= chains.iter().any(|chain| chain.admission.is_behind_proxies);
        Ok((Self { source, ..others }, chains))
    }

    /// The name of the listener for a filter chain of another listener.
    pub(crate) fn of_chain_named(listener: &str, chain: &str) -> String {
        format!("{listener}#{chain}")
    }

    fn read_one(wire: &Wire) -> Result<Self, Fault> {
        match wire.filter_chains.as_slice() {
            [chain] if wire.listener_specifier.is_some() => {
                Ok(Self { source: ConnectionSource::Listener, ..Self::of_chain(wire, chain)? })
            }
            [chain] if inspectors(wire).is_empty() => {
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
        only!(chain, reads [name, filter_chain_match, filters, transport_socket, metadata]);
        let tls = TlsSettings::downstream(chain.transport_socket.as_ref())?;
        let (connections_max, filters) = connection_limit(&chain.filters)?;
        let mut service = spoken(&filters)?;
        if let (FilterChain::Tcp { proxy, .. }, Some(metadata)) = (&mut service, &chain.metadata) {
            // No rule for callers may depend on the result.
            proxy.detects_protocol = tls.mesh.is_none() && metadata.filter_metadata.contains_key(detection::METADATA);
            if let Some(own) = metadata.filter_metadata.get(outside::METADATA) {
                let read = |key: &str| {
                    let text = own.fields.get(key).and_then(|value| value.kind.as_ref());
                    let rules =
                        if let Some(Kind::StringValue(text)) = text { outside::Rules::parse(text) } else { None };
                    rules.ok_or_else(|| format!("{key} is invalid"))
                };
                let mut rules = read(outside::METADATA)?;
                if own.fields.contains_key(outside::GATEWAY_HOSTS) {
                    rules.list.extend(read(outside::GATEWAY_HOSTS)?.list);
                }
                let gateways = rules.list.iter().filter_map(|rule| Some((rule.via.clone()?, 0)));
                proxy.clusters = std::iter::once((outside::CLUSTER.to_owned(), 1)).chain(gateways).collect();
                proxy.clusters.dedup();
                proxy.outside = Some(Arc::new(rules));
            }
        }
        let has_hops = matches!(&service, FilterChain::Http { rules, .. } if rules.trusted_hops > Some(0));
        Ok(Self {
            name: wire.name.clone(),
            address: match wire.listener_specifier {
                Some(ListenerSpecifier::InternalListener(_)) => NetAddr::Internal(wire.name.clone()),
                None => NetAddr::read(wire.address.as_ref())?,
            },
            transport: tls.mesh,
            external_tls: tls.external,
            admission: Admission {
                has_proxy_protocol: inspectors(wire).len() < wire.listener_filters.len(),
                accepts_proxy_header: wire
                    .metadata
                    .as_ref()
                    .is_some_and(|metadata| metadata.filter_metadata.contains_key(OPTIONAL_PROXY_HEADER)),
                is_behind_proxies: has_hops || wire.traffic_direction() != TrafficDirection::Outbound,
                keeps_called_port: chain.metadata.as_ref().is_some_and(|metadata| {
                    metadata.filter_metadata.contains_key(weft_names::caller_address::CALLED_PORT_METADATA)
                }),
                ipv6: further_address(wire)?,
                connections_max,
            },
            service,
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

fn further_address(wire: &Wire) -> Result<Option<SocketAddr>, Fault> {
    let Some((further, others)) = wire.additional_addresses.split_first() else { return Ok(None) };
    only!(further, reads[address]);
    match NetAddr::read(further.address.as_ref())? {
        NetAddr::Ip(address) if address.is_ipv6() && others.is_empty() => Ok(Some(address)),
        NetAddr::Ip(_) | NetAddr::Name(..) | NetAddr::Path(..) | NetAddr::Internal(_) => {
            Err("additional_addresses may have one address, of IPv6".to_owned())
        }
    }
}

/// Whether a filter chain takes exactly the connections with this transport protocol.
fn is_for(chain: &WireChain, transport: &str) -> bool {
    let only = FilterChainMatch { transport_protocol: transport.to_owned(), ..FilterChainMatch::default() };
    chain.filter_chain_match.as_ref() == Some(&only)
}

fn inspects_tls(wire: &Wire) -> bool {
    matches!(inspectors(wire), [only] if only.name == TLS_INSPECTOR)
}

/// The listener filters after that of the PROXY protocol, which is only supported without settings.
fn inspectors(wire: &Wire) -> &[ListenerFilter] {
    match wire.listener_filters.as_slice() {
        [
            ListenerFilter { name, config_type: Some(listener_filter::ConfigType::TypedConfig(config)), .. },
            rest @ ..,
        ] if name == PROXY_PROTOCOL && config.value.is_empty() => rest,
        all => all,
    }
}

/// Separates the limit of open connections from the other filters of a chain.
fn connection_limit(filters: &[Filter]) -> Result<(Option<u64>, Vec<&Filter>), Fault> {
    let mut limits = Vec::new();
    let mut others = Vec::new();
    for filter in filters {
        if let Ok(limit) = unpack::<ConnectionLimit>(config(filter)?) {
            only!(limit, reads[max_connections], ignores[stat_prefix]);
            limits.push(limit.max_connections.unwrap_or_default().value);
        } else {
            others.push(filter);
        }
    }
    Ok((limits.into_iter().min(), others))
}

/// Reads the filters of a listener's filter chain: an HTTP connection manager, or a TCP proxy with the filters that
/// decide about its connections.
fn spoken(filters: &[&Filter]) -> Result<FilterChain, Fault> {
    // Without a cluster, connections are closed.
    let Some((last, before)) = filters.split_last() else {
        return Ok(FilterChain::Tcp { rules: None, proxy: TcpProxy::default() });
    };
    let last = config(last)?;
    if last.type_url == <HttpConnectionManager as weft_proto::Name>::type_url() {
        if !before.is_empty() {
            return Err("filters before the HTTP connection manager are not supported".to_owned());
        }
        return http::read(&unpack(last)?);
    }
    let mut rules = None;
    let mut proxy = TcpProxy::read(&unpack(last)?)?;
    for filter in before {
        let config = config(filter)?;
        if unpack::<SniCluster>(config).is_ok() {
            (proxy.is_by_server_name, proxy.clusters) = (true, Vec::new());
            continue;
        }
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
