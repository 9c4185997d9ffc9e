//! A listener: its address, TLS settings and filters.

use std::net::SocketAddr;
use std::sync::Arc;

use weft_names::caller_address::{CALLED_PORT_METADATA, NETWORKS_CHAIN, ONLY_REDIRECTED_METADATA};
use weft_names::{OPTIONAL_PROXY_HEADER, detection, on_demand, outside};
use weft_proto::Any;
use weft_proto::envoy::core::{Metadata, TrafficDirection};
use weft_proto::envoy::filter::network::connection_limit::ConnectionLimit;
use weft_proto::envoy::filter::network::http_connection_manager::HttpConnectionManager;
use weft_proto::envoy::filter::network::rbac::Rbac as NetworkRbac;
use weft_proto::envoy::filter::network::sni_cluster::SniCluster;
use weft_proto::envoy::listener::listener::ListenerSpecifier;
use weft_proto::envoy::listener::{
    Filter, FilterChain as WireChain, FilterChainMatch, Listener as Wire, ListenerFilter, filter, listener_filter,
};
use weft_proto::google::protobuf::Struct;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;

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
    /// Clients without TLS may connect from any address, and not only from the allowed networks.
    pub(crate) is_permissive: bool,
    /// That holds only for those that the kernel has redirected from the application's port.
    pub(crate) is_own_port_strict: bool,
    /// This is the chain of a public listener for callers without a proxy.
    pub(crate) is_plain_text: bool,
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
    fn redirected(wire: &Wire) -> Result<Self, Fault> {
        let on_demand_filter = wire.listener_filters.iter().find(|filter| filter.name == on_demand::FILTER);
        let chains = CalledAddresses::read(wire.filter_chain_matcher.as_ref())?.asking(on_demand_filter)?;
        Ok(Self::Redirected { chains: Arc::new(chains), uses_tproxy: wire.transparent.is_some_and(|flag| flag.value) })
    }

    pub(crate) const fn uses_tproxy(&self) -> bool {
        matches!(self, Self::Redirected { uses_tproxy: true, .. })
    }

    /// Whether a listener with this source can go on with the socket of `other`.
    pub(crate) const fn has_socket_of(&self, other: &Self) -> bool {
        let has_none = matches!(self, Self::Listener);
        let other_has_none = matches!(other, Self::Listener);
        has_none == other_has_none && self.uses_tproxy() == other.uses_tproxy()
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
    /// Converts Envoy's `Listener` message. Returns the listener with its default filter chain, and a further listener
    /// without a socket for each chain that is selected by the original destination or by the TLS server name.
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

        // Redirected connections select their chain by `filter_chain_matcher`, and all others by `filter_chain_match`.
        let is_redirected = is_redirected(wire);
        let server_names = if inspects_tls(wire) { ServerNames::read(&wire.filter_chains) } else { None };
        if is_redirected {
            for chain in &wire.filter_chains {
                refuse!(chain, filter_chain_match);
            }
        } else {
            refuse!(wire, filter_chain_matcher);
        }
        // Any other listener must have a single chain, or one for TLS and one for plaintext.
        if !is_redirected && server_names.is_none() {
            return Ok((Self::read_one(wire)?.with_networks(wire)?, Vec::new()));
        }

        let mut chains = Vec::new();
        let mut default_chain = None;
        for chain in &wire.filter_chains {
            if is_redirected || chain.filter_chain_match.is_some() {
                let name = Self::of_chain_named(&wire.name, ServerNames::key(chain));
                chains.push(Self { name, source: ConnectionSource::Listener, ..Self::of_chain(wire, chain)? });
            } else if default_chain.is_none() {
                default_chain = Some(chain);
            }
        }

        let source = match server_names {
            Some(names) => ConnectionSource::ServerNames(Arc::new(names)),
            None => ConnectionSource::redirected(wire)?,
        };

        // Without a default chain, an empty one closes the connections that no other chain takes.
        let mut listener = match default_chain.or(wire.default_filter_chain.as_ref()) {
            Some(chain) => Self::of_chain(wire, chain)?,
            None => Self {
                telemetry: Telemetry::read(wire, wire.filter_chains.first()),
                ..Self::of_chain(wire, &WireChain::default())?
            },
        };
        // A gateway applies its per-client limits before it selects a chain. So if one chain expects proxies as
        // clients, whose address stands for many callers, the whole listener does.
        listener.admission.is_behind_proxies |= chains.iter().any(|chain| chain.admission.is_behind_proxies);
        Ok((Self { source, ..listener }, chains))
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

    /// Lets a public listener serve the clients without TLS that come from the networks of its default chain.
    fn with_networks(self, wire: &Wire) -> Result<Self, Fault> {
        let Some(chain) = wire.default_filter_chain.as_ref().filter(|chain| chain.name == NETWORKS_CHAIN) else {
            return Ok(self);
        };
        let networks = SourceRanges::read(&chain.filter_chain_match.clone().unwrap_or_default())?;

        let mut plain_text = match &self.plain_text {
            Some(permissive) => Self::clone(permissive),
            None => Self::of_chain(wire, chain)?,
        };
        plain_text.source = ConnectionSource::Sources(Arc::new(networks));
        Ok(Self { plain_text: Some(Arc::new(plain_text)), ..self })
    }

    /// Builds a listener from the address and listener filters of `wire`, and the TLS and filters of one of its chains.
    fn of_chain(wire: &Wire, chain: &WireChain) -> Result<Self, Fault> {
        only!(chain, reads [name, filter_chain_match, filters, transport_socket, metadata]);
        let tls = TlsSettings::downstream(chain.transport_socket.as_ref())?;
        let (connections_max, filters) = connection_limit(&chain.filters)?;
        let mut service = read_filters(&filters)?;

        // Settings that Envoy does not have are in the metadata.
        if let FilterChain::Tcp { proxy, .. } = &mut service {
            // Inbound connections get no protocol detection, because no rule for callers may depend on its result.
            proxy.detects_protocol =
                tls.mesh.is_none() && metadata(chain.metadata.as_ref(), detection::METADATA).is_some();
            if let Some(egress) = metadata(chain.metadata.as_ref(), outside::METADATA) {
                set_egress_rules(proxy, egress)?;
            }
        }

        let address = match wire.listener_specifier {
            Some(ListenerSpecifier::InternalListener(_)) => NetAddr::Internal(wire.name.clone()),
            Some(_) => return Err("this type of listener is not supported".to_owned()),
            None => NetAddr::read(wire.address.as_ref())?,
        };
        let has_trusted_hops = matches!(&service, FilterChain::Http { rules, .. } if rules.trusted_hops > Some(0));
        let admission = Admission {
            // `inspectors` skips the listener filter for the PROXY protocol.
            has_proxy_protocol: inspectors(wire).len() < wire.listener_filters.len(),
            accepts_proxy_header: metadata(wire.metadata.as_ref(), OPTIONAL_PROXY_HEADER).is_some(),
            is_behind_proxies: has_trusted_hops || wire.traffic_direction() != TrafficDirection::Outbound,
            keeps_called_port: metadata(chain.metadata.as_ref(), CALLED_PORT_METADATA).is_some(),
            is_permissive: is_for(chain, "raw_buffer"),
            is_own_port_strict: metadata(chain.metadata.as_ref(), ONLY_REDIRECTED_METADATA).is_some(),
            is_plain_text: is_for(chain, "raw_buffer") || chain.name == NETWORKS_CHAIN,
            ipv6: further_address(wire)?,
            connections_max,
        };

        Ok(Self {
            name: wire.name.clone(),
            address,
            transport: tls.mesh,
            external_tls: tls.external,
            admission,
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

/// Whether a listener is for connections that the kernel redirects. This includes the listeners with which the control
/// plane answers for a destination that was requested on demand.
fn is_redirected(wire: &Wire) -> bool {
    match wire.listener_filters.as_slice() {
        [only] if only.name == on_demand::ANSWER_FILTER && on_demand::address(&wire.name).is_some() => true,
        [first, others @ ..] if first.name == ORIGINAL_DST => {
            others.iter().all(|filter| filter.name == TLS_INSPECTOR || filter.name == on_demand::FILTER)
        }
        _ => false,
    }
}

fn metadata<'a>(metadata: Option<&'a Metadata>, key: &str) -> Option<&'a Struct> {
    metadata?.filter_metadata.get(key)
}

/// Gives a TCP proxy the rules for hosts outside the mesh, and the clusters that these rules need.
fn set_egress_rules(proxy: &mut TcpProxy, metadata: &Struct) -> Result<(), Fault> {
    let mut rules = parse_egress_rules(metadata, outside::METADATA)?;
    if metadata.fields.contains_key(outside::GATEWAY_HOSTS) {
        rules.list.extend(parse_egress_rules(metadata, outside::GATEWAY_HOSTS)?.list);
    }

    // The clusters of gateways have weight 0, so that only a rule selects them.
    proxy.clusters = vec![(outside::CLUSTER.to_owned(), 1)];
    proxy.clusters.extend(rules.list.iter().filter_map(|rule| Some((rule.via.clone()?, 0))));
    proxy.clusters.dedup();
    proxy.outside = Some(Arc::new(rules));
    Ok(())
}

fn parse_egress_rules(metadata: &Struct, key: &str) -> Result<outside::Rules, Fault> {
    let value = metadata.fields.get(key).and_then(|value| value.kind.as_ref());
    let rules = if let Some(Kind::StringValue(text)) = value { outside::Rules::parse(text) } else { None };
    rules.ok_or_else(|| format!("{key} is invalid"))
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
    let only = message!(FilterChainMatch { transport_protocol: transport.to_owned() });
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
        filters => filters,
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

/// Reads the filters of a listener's filter chain: an HTTP connection manager alone, or a TCP proxy. Before the latter,
/// only `sni_cluster`, local rate limits, `ext_authz` and one RBAC filter are accepted.
fn read_filters(filters: &[&Filter]) -> Result<FilterChain, Fault> {
    // An empty chain becomes a TCP proxy without a cluster, which closes its connections.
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

    // The last filter is a TCP proxy. Those before it are recognized by the type of their settings.
    let mut rules = None;
    let mut proxy = TcpProxy::read(&unpack(last)?)?;
    for filter in before {
        let config = config(filter)?;
        if unpack::<SniCluster>(config).is_ok() {
            proxy.is_by_server_name = true;
            proxy.clusters = Vec::new();
        } else if let Ok(rate_limit) = unpack(config) {
            proxy.rates.push(Arc::new(ConnectionRate::read(&rate_limit)?));
        } else if let Ok(authorizer) = unpack(config) {
            proxy.authorizers.push(Arc::new(AuthorizationService::of_connections(&authorizer)?));
        } else {
            let rbac: NetworkRbac = unpack(config)?;
            let is_unsupported = rbac.matcher.is_some() || rbac.shadow_rules.is_some() || rbac.shadow_matcher.is_some();
            if is_unsupported || rules.is_some() {
                return Err("expected one RBAC filter, without matchers and shadow rules".to_owned());
            }
            only!(rbac, reads [rules], ignores [stat_prefix, shadow_rules_stat_prefix, enforcement_type, delay_deny]);
            rules = Some(Rules::read(&rbac.rules.unwrap_or_default())?);
        }
    }
    Ok(FilterChain::Tcp { rules, proxy })
}

fn config(filter: &Filter) -> Result<&Any, Fault> {
    match &filter.config_type {
        Some(filter::ConfigType::TypedConfig(config)) => Ok(config),
        Some(_) | None => Err(format!("{} has no typed_config", filter.name)),
    }
}
