//! The filter chains of a transparent proxy for the addresses in `Destination` of `service-defaults`. An IP address selects
//! its chain with the port. A host name does so as the server name of TLS, or as the host of an HTTP request. The built-in
//! proxy also resolves the name, and recognizes other connections by their address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Target, protocol};
use weft_names::Network;
use weft_names::outside::{Pattern, Rule};
use weft_state::StateView;

use super::outbound::NamedChain;
use super::transparent::SidecarContext;
use super::{
    ListenerForm, Outbound, Part, Passthrough, Plan, RouteTable, TransparentChain, TransparentListener, outbound,
};
use crate::gateway::hosts;
use crate::routing::host_criterion;
use crate::{Mesh, authz, destinations, effective};

/// The filter chains for the host names of one port.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CalledHosts {
    pub by_server_name: BTreeMap<String, String>,
    /// For the built-in proxy: the rules for those connections to the same hosts that have no server name.
    pub by_resolved_address: Vec<Rule>,
    /// The chain of all other connections, which routes requests by their host.
    pub http: Option<String>,
}

/// The IP addresses of all destinations that are not direct.
pub(super) fn ips(mesh: &Mesh, view: &StateView<'_>) -> BTreeSet<IpAddr> {
    let outside = mesh.outside(view);
    let behind_gateways = outside.value.iter().filter(|(_, to)| !to.direct);
    behind_gateways.flat_map(|(_, to)| &to.addresses).filter_map(|address| address.parse().ok()).collect()
}

/// The chain that Envoy selects for one port of a network outside the mesh.
#[derive(Debug)]
pub struct NetworkChain {
    /// `None`: all addresses.
    pub network: Option<Network>,
    pub port: u16,
    /// The name of the filter chain.
    pub name: String,
    pub is_allowed: bool,
}

/// One address and port of a `Destination`.
struct Socket {
    service: ServiceName,
    /// An IP address or a host name.
    address: String,
    port: u16,
    /// The subset that tells the terminating gateway which address was called.
    subset: String,
}

/// For each port, the filter chain and route table that its HTTP hosts share; `None` if all of them are refused.
type HttpPorts = BTreeMap<u16, Option<(Outbound, RouteTable)>>;

/// Adds the filter chains for external addresses, those in the `Destination` of `service-defaults` entries, to a
/// transparent listener. An address that also belongs to a mesh service keeps that service's chain.
pub(super) fn add(listener: &mut TransparentListener, plan: &mut Plan, context: SidecarContext<'_>) {
    let Sockets { intercepted, direct } = sockets(context.mesh, context.view, &plan.service);
    let mut http_ports = HttpPorts::new();
    for socket in intercepted {
        add_intercepted(listener, plan, context, socket, &mut http_ports);
    }

    // All HTTP hosts of a port share one chain, which routes requests by their host. If all of them are refused,
    // `shared` is `None` and the chain closes connections.
    for (port, shared) in http_ports {
        let name = format!("destinations?port={port}");
        listener.hosts.entry(port).or_default().http = Some(name.clone());
        let prepared = shared.map(|(outbound, table)| {
            let routes = Part::Routes(Arc::new(RouteTable { name: name.clone(), ..table }));
            (Outbound { name: name.clone(), stat_prefix: format!("destinations_{port}"), ..outbound }, vec![routes])
        });
        listener.add_chain(plan, name, prepared);
    }

    // Complete the rules for other addresses outside the mesh: find the clusters of those that lead to a terminating
    // gateway, and add the chains with which Envoy allows or denies networks.
    listener.add_gateways(plan, context);
    listener.add_outside(plan);

    // These destinations do not set `Direct`, but no gateway serves them and intentions allow the caller. Their IP
    // addresses are allowed or denied like any unlisted address outside the mesh. They get chains of their own, so
    // that a later deny rule closes their connections by replacing the chain.
    for Socket { service, address, port, .. } in direct {
        let Ok(ip) = address.parse::<IpAddr>() else { continue };
        // `others` is the chain for all remaining ports of an address, which only a service of the mesh has.
        let is_free = listener.addresses.get(&ip).is_none_or(|known| known.others.is_none());
        if is_free && !listener.hosts.contains_key(&port) {
            listener.select(ip, port, &format!("{service}?direct"), listener.unlisted());
        }
    }
}

/// Sends the calls for one address and port to a terminating gateway, or closes them if that is impossible.
///
/// If another service already has the IP address and port, this only adds a notice.
fn add_intercepted(
    listener: &mut TransparentListener,
    plan: &mut Plan,
    context: SidecarContext<'_>,
    socket: Socket,
    http_ports: &mut HttpPorts,
) {
    let SidecarContext { mesh, view, .. } = context;
    let Socket { service, address, port, subset } = socket;
    let about = format!("calls of {} to {address}:{port}", plan.proxy.id);

    let ip = address.parse::<IpAddr>().ok();
    let known = ip.and_then(|ip| listener.addresses.get(&ip));
    if known.is_some_and(|known| known.others.is_some() || known.by_port.contains_key(&port)) {
        plan.notice(about, format!("Destination of {service} has no effect: another service has this address"));
        return;
    }

    // The chain of a destination with a single port keeps its name, and thus its connections.
    let destination = view.service_defaults(service.as_str()).and_then(|defaults| defaults.destination);
    let has_single_port = destination.is_none_or(|destination| destination.ports.is_empty());
    let suffix = if has_single_port { String::new() } else { format!("&port={port}") };
    let name = format!("{service}?address={address}{suffix}");

    let prepared = listener.prepare_subset(plan, context, &about, &service, subset, name.clone());
    let prepared = plan.ok_or_refuse(&about, prepared);
    let outbound = prepared.as_ref().map(|(outbound, _)| outbound);
    let protocol = match outbound {
        Some(outbound) => outbound.protocol,
        None => Protocol::parse(&protocol(view, service.as_str())),
    };

    // An IP address selects its chain together with the port.
    if let Some(ip) = ip {
        listener.addresses.entry(ip).or_default().by_port.insert(port, name.clone());
        listener.add_chain(plan, name, prepared);
        return;
    }

    // A host name is recognized as the host of HTTP requests, or else as the TLS server name.
    let Some(host) = destinations::host(&address) else { return };
    if protocol.is_http() {
        add_host(http_ports.entry(port).or_default(), plan, host, prepared);
        return;
    }
    let hosts = listener.hosts.entry(port).or_default();

    // The built-in proxy also recognizes connections without a server name, by the addresses that the host resolves to.
    // `via` is `None`, and the rule denies, if intentions or outbound extensions rule out such a connection.
    if listener.form == ListenerForm::BuiltInProxy && !hosts.by_server_name.contains_key(&host) {
        let via = outbound.and_then(|outbound| gateway_cluster(plan, mesh, view, &service, outbound));
        // The proxy would reject the whole listener for a name that it cannot parse.
        if let Ok(pattern) = host.parse() {
            hosts.by_resolved_address.push(Rule { pattern, port, is_allowed: via.is_some(), until: None, via });
        }
    }
    hosts.by_server_name.entry(host).or_insert_with(|| name.clone());
    listener.add_chain(plan, name, prepared);
}

/// The cluster for the connections to a host that have no server name; `None` if they are refused. The gateway enforces the
/// intentions too, but the caller has to prefer an allowed host among those that share an address.
fn gateway_cluster(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    service: &ServiceName,
    outbound: &Outbound,
) -> Option<String> {
    if !hosts::is_name(service.local()) || !authz::check(view, &plan.service, service, mesh.default_policy(view)) {
        return None;
    }
    if !outbound.connection_filters.is_empty() {
        let about = format!("calls of {} to {service} without a TLS server name", plan.proxy.id);
        plan.notice(about, "the sidecar cannot apply its outbound extensions to them; the calls are refused");
        return None;
    }

    let trust = mesh.trust(view);
    Some(outbound.cluster.as_ref()?.name(&trust.value.as_ref()?.domain))
}

/// The addresses of the destinations without `Direct`, by how one caller reaches them.
#[derive(Default)]
struct Sockets {
    /// A terminating gateway serves these, or their intentions refuse the caller.
    intercepted: Vec<Socket>,
    /// The caller may connect to these itself.
    direct: Vec<Socket>,
}

fn sockets(mesh: &Mesh, view: &StateView<'_>, caller: &ServiceName) -> Sockets {
    let mut sockets = Sockets::default();
    for (service, outside) in mesh.outside(view).value.iter().filter(|(_, to)| !to.direct) {
        let is_direct = !view.is_linked(service) && authz::check(view, caller, service, mesh.default_policy(view));
        let list = if is_direct { &mut sockets.direct } else { &mut sockets.intercepted };
        for (address, port, subset) in destinations::subsets(outside) {
            list.push(Socket { service: service.clone(), address: address.to_owned(), port, subset });
        }
    }
    sockets
}

/// Adds the routes of a host to the filter chain and route table that all HTTP hosts of its port share, and its other
/// parts to the plan. Does nothing if `prepared` is `None`, which means that calls to the host are refused.
fn add_host(
    shared: &mut Option<(Outbound, RouteTable)>,
    plan: &mut Plan,
    host: String,
    prepared: Option<(Outbound, Vec<Part>)>,
) {
    let Some((outbound, parts)) = prepared else { return };
    let criterion = host_criterion(&[host]);
    for part in parts {
        let Part::Routes(host_table) = part else {
            plan.parts.insert(part);
            continue;
        };

        // The first host of the port provides the settings of the shared chain and table.
        let empty = || (outbound.clone(), RouteTable { routing: Arc::default(), ..RouteTable::clone(&host_table) });
        let (listener, table) = shared.get_or_insert_with(empty);
        listener.raised = listener.raised.max_with(outbound.raised);
        // The default timeout of HTTP would end gRPC streams.
        if host_table.protocol == Protocol::Grpc {
            listener.protocol = Protocol::Grpc;
            table.protocol = Protocol::Grpc;
        }

        // Append the host's routes, restricted to requests for this host.
        let routing = Arc::make_mut(&mut table.routing);
        routing.targets.extend(host_table.routing.targets.clone());
        for mut route in host_table.routing.routes.iter().cloned() {
            route.criteria.headers.extend(criterion.clone());
            routing.routes.push(route);
        }
    }
}

impl TransparentListener {
    /// The chain for an address outside the mesh that no direct destination has.
    pub(super) fn unlisted(&self) -> TransparentChain {
        TransparentChain::Outside { is_allowed: !self.outside.denies_others }
    }

    /// The egress rules as Envoy filter chains, most specific first; empty for the built-in proxy. Envoy cannot enforce
    /// rules for host names: it ignores those that allow, and one that denies applies to all remaining addresses on its
    /// port (`network` is `None`).
    #[must_use]
    pub fn networks(&self) -> Vec<NetworkChain> {
        if self.form == ListenerForm::BuiltInProxy {
            return Vec::new();
        }

        // Read backwards, this set begins with the longest prefix, and has deny rules before allow rules.
        let mut sorted = BTreeSet::new();
        for Rule { pattern, port, is_allowed, .. } in &self.outside.list {
            let network = match pattern {
                Pattern::Network(network) => Some(*network),
                Pattern::Host(_) | Pattern::Suffix(_) if *is_allowed => continue,
                Pattern::Host(_) | Pattern::Suffix(_) => None,
            };
            let prefix_length = network.map(|network| network.bits());
            sorted.insert((prefix_length, !is_allowed, network, *port));
        }

        let mut chains = Vec::new();
        for (_, is_denied, network, port) in sorted.into_iter().rev() {
            let name = match network {
                Some(network) if !is_denied => format!("outside?network={network}&port={port}"),
                Some(_) | None => "outside?denied".to_owned(),
            };
            chains.push(NetworkChain { network, port, name, is_allowed: !is_denied });
        }
        chains
    }

    /// Prepares an upstream with this name for one subset of a destination.
    fn prepare_subset(
        &self,
        plan: &mut Plan,
        context: SidecarContext<'_>,
        about: &str,
        service: &ServiceName,
        subset: String,
        name: String,
    ) -> Result<(Outbound, Vec<Part>), String> {
        let SidecarContext { mesh, view, sidecar, listeners, .. } = context;
        let datacenter = mesh.scope().datacenter.clone();
        let target = Target { service: service.clone(), subset, datacenter, ..Target::default() };
        let chain = mesh.chain(view, service).value.to(target, Vec::new());

        let upstream = effective::unregistered_upstream(view, sidecar, service, "");
        let called = NamedChain { upstream: &upstream, name, chain: &chain };
        outbound::prepare_chain(plan, mesh, view, about, listeners, called, self.bind.clone())
    }

    /// In each rule that leads to a terminating gateway, replaces the name of the service by that of its cluster. If
    /// the proxy cannot call the gateway, the rule becomes a deny rule.
    fn add_gateways(&mut self, plan: &mut Plan, context: SidecarContext<'_>) {
        let services: BTreeSet<_> = self.outside.list.iter().filter_map(|rule| rule.via.clone()).collect();
        for name in services {
            let service = ServiceName::from(&name);
            let about = format!("calls of {} to the wildcards and networks of {service}", plan.proxy.id);
            let cluster = self.add_ranges_cluster(plan, context, &about, &service);
            let cluster = plan.ok_or_refuse(&about, cluster);
            let via = if self.form == ListenerForm::BuiltInProxy { cluster } else { None };

            for rule in &mut Arc::make_mut(&mut self.outside).list {
                if rule.via.as_ref() == Some(&name) {
                    rule.is_allowed = via.is_some();
                    rule.via.clone_from(&via);
                }
            }
        }
    }

    /// Adds the cluster that carries the calls for a service's wildcards and networks to its terminating gateway.
    /// Returns the cluster's name, or the reason why the proxy cannot make these calls.
    fn add_ranges_cluster(
        &self,
        plan: &mut Plan,
        context: SidecarContext<'_>,
        about: &str,
        service: &ServiceName,
    ) -> Result<String, String> {
        let subset = destinations::RANGES.to_owned();
        let name = format!("{service}?ranges");
        let (outbound, parts) = self.prepare_subset(plan, context, about, service, subset, name)?;

        // Only a TCP upstream has a single cluster.
        let trust = context.mesh.trust(context.view);
        let Some((cluster, trust)) = outbound.cluster.zip(trust.value.as_ref()) else {
            return Err("they need the protocol tcp".to_owned());
        };
        if !outbound.connection_filters.is_empty() {
            return Err("the sidecar cannot apply its outbound extensions to them".to_owned());
        }
        if self.form.is_surely_envoy() {
            return Err("Envoy cannot tell the gateway the host".to_owned());
        }

        plan.parts.extend(parts);
        Ok(cluster.name(&trust.domain))
    }

    /// Adds the chains of [`Self::networks`], and says which rules cannot work.
    fn add_outside(&mut self, plan: &mut Plan) {
        for NetworkChain { name, is_allowed, .. } in self.networks() {
            self.chains.insert(name, TransparentChain::Outside { is_allowed });
        }

        let rules = &self.outside;
        let mut reported_ports = BTreeSet::new();
        for Rule { pattern, port, is_allowed, .. } in &rules.list {
            let is_restricted = rules.denies_others || rules.denies_name(*port);
            let reason = if *is_allowed && self.hosts.get(port).is_some_and(|hosts| hosts.http.is_some()) {
                "an HTTP destination without Direct takes all connections to this port"
            } else if pattern.is_name() && is_restricted && self.form.is_surely_envoy() {
                "Envoy cannot enforce rules about names, so it only connects to allowed networks at this port"
            } else {
                continue;
            };
            if reported_ports.insert(port) {
                plan.notice(format!("calls of {} to {pattern} at the port {port}", plan.proxy.id), reason.to_owned());
            }
        }
    }

    /// Adds the chain of an upstream, or one that closes connections.
    fn add_chain(&mut self, plan: &mut Plan, name: String, prepared: Option<(Outbound, Vec<Part>)>) {
        let chain = prepared.map_or(TransparentChain::Passthrough(Passthrough::Nowhere), |(outbound, parts)| {
            plan.parts.extend(parts);
            TransparentChain::Upstream(Arc::new(outbound))
        });
        self.chains.insert(name, chain);
    }
}
