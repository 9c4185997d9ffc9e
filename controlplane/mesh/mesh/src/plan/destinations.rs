//! The filter chains of a transparent proxy for the addresses in `Destination` of `service-defaults`. An IP address selects
//! its chain with the port. A host name does so as the server name of TLS, or as the host of an HTTP request. The built-in
//! proxy also resolves the name, and recognizes other connections by their address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::catalog::Service;
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Target, protocol};
use weft_names::Network;
use weft_names::outside::{Pattern, Rule};
use weft_state::StateView;

use super::{
    ListenerForm, Listeners, Outbound, Part, Passthrough, Plan, RouteTable, TransparentChain, TransparentListener,
    outbound,
};
use crate::gateway::hosts;
use crate::routing::{Route, host_criterion};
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
    let all = mesh.outside(view);
    let behind_gateways = all.value.iter().filter(|(_, to)| !to.direct);
    behind_gateways.flat_map(|(_, to)| &to.addresses).filter_map(|it| it.parse().ok()).collect()
}

/// Adds the filter chains of all destinations. The addresses of the mesh's services keep their chains.
pub(super) fn add(
    listener: &mut TransparentListener,
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    (sidecar, listeners): (&Service, &Listeners),
) {
    let mut by_host = BTreeMap::new();
    let (intercepted, direct) = addresses(mesh, view, &plan.service);
    for (service, address, port, subset) in intercepted {
        let about = format!("calls of {} to {address}:{port}", plan.proxy.id);
        let ip = address.parse::<IpAddr>().ok();
        let host = destinations::host(&address);
        let known = ip.and_then(|ip| listener.addresses.get(&ip));
        if known.is_some_and(|known| known.others.is_some() || known.by_port.contains_key(&port)) {
            plan.notice(about, format!("Destination of {service} has no effect: another service has this address"));
            continue;
        }
        // The chain of a single port keeps its name, and thus its connections.
        let is_single =
            view.service_defaults(service.as_str()).and_then(|it| it.destination).is_none_or(|it| it.ports.is_empty());
        let suffix = if is_single { String::new() } else { format!("&port={port}") };
        let datacenter = mesh.scope().datacenter.clone();
        let target = Target { service: service.clone(), subset, datacenter, ..Target::default() };
        let name = format!("{service}?address={address}{suffix}");
        let chain = mesh.chain(view, &service).value.to(target, Vec::new());
        let upstream = effective::unregistered_upstream(view, sidecar, &service, "");
        let called = (&upstream, name.clone(), &chain);
        let prepared = outbound::prepare_chain(plan, mesh, view, &about, listeners, called, listener.bind.clone());
        let prepared = prepared.map_err(|why| plan.notice(&about, format!("{why}; the calls are refused"))).ok();
        let of_service = || Protocol::parse(&protocol(view, service.as_str()));
        let is_http = prepared.as_ref().map_or_else(of_service, |(outbound, _)| outbound.protocol).is_http();
        match (ip, host) {
            (Some(ip), _) => drop(listener.addresses.entry(ip).or_default().by_port.insert(port, name.clone())),
            (None, Some(host)) if is_http => {
                add_host(by_host.entry(port).or_default(), plan, host, prepared);
                continue;
            }
            (None, Some(host)) => {
                let hosts = listener.hosts.entry(port).or_default();
                if listener.form == ListenerForm::BuiltInProxy && !hosts.by_server_name.contains_key(&host) {
                    let outbound = prepared.as_ref().map(|(outbound, _)| outbound);
                    let via = outbound.and_then(|outbound| gateway_cluster(plan, mesh, view, &service, outbound));
                    // The proxy would reject the whole listener for a name that it cannot parse.
                    if let Ok(pattern) = host.parse() {
                        hosts.by_resolved_address.push(Rule {
                            pattern,
                            port,
                            is_allowed: via.is_some(),
                            until: None,
                            via,
                        });
                    }
                }
                hosts.by_server_name.entry(host).or_insert_with(|| name.clone());
            }
            (None, None) => continue,
        }
        listener.add_chain(plan, name, prepared);
    }
    for (port, shared) in by_host {
        let name = format!("destinations?port={port}");
        listener.hosts.entry(port).or_default().http = Some(name.clone());
        let prepared = shared.map(|(outbound, table)| {
            let routes = Part::Routes(Arc::new(RouteTable { name: name.clone(), ..table }));
            (Outbound { name: name.clone(), stat_prefix: format!("destinations_{port}"), ..outbound }, vec![routes])
        });
        listener.add_chain(plan, name, prepared);
    }
    listener.add_gateways(plan, mesh, view, (sidecar, listeners));
    listener.add_outside(plan);
    // A deny replaces these chains, which closes their connections.
    for (service, address, port, _) in direct {
        let is_free = |ip: &IpAddr| listener.addresses.get(ip).is_none_or(|known| known.others.is_none());
        if let Some(ip) = address.parse().ok().filter(is_free).filter(|_| !listener.hosts.contains_key(&port)) {
            listener.select((ip, port), &format!("{service}?direct"), listener.unlisted());
        }
    }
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

/// Addresses, each with its service, port and subset.
type Addresses = Vec<(ServiceName, String, u16, String)>;

/// The addresses for which a terminating gateway stands or whose intentions refuse calls, and those that may be called directly.
fn addresses(mesh: &Mesh, view: &StateView<'_>, caller: &ServiceName) -> (Addresses, Addresses) {
    let mut found = (Vec::new(), Vec::new());
    for (service, outside) in mesh.outside(view).value.iter().filter(|(_, to)| !to.direct) {
        let is_direct = !view.is_linked(service) && authz::check(view, caller, service, mesh.default_policy(view));
        let list = if is_direct { &mut found.1 } else { &mut found.0 };
        let all = destinations::subsets(outside);
        list.extend(all.map(|(address, port, subset)| (service.clone(), address.to_owned(), port, subset)));
    }
    found
}

/// Adds the routes of a host to the listener that all HTTP hosts of its port share.
fn add_host(
    shared: &mut Option<(Outbound, RouteTable)>,
    plan: &mut Plan,
    host: String,
    prepared: Option<(Outbound, Vec<Part>)>,
) {
    let Some((outbound, parts)) = prepared else { return };
    let criterion = host_criterion(&[host]);
    for part in parts {
        let Part::Routes(own) = part else {
            plan.parts.insert(part);
            continue;
        };
        let empty = || (outbound.clone(), RouteTable { routing: Arc::default(), ..RouteTable::clone(&own) });
        let (listener, table) = shared.get_or_insert_with(empty);
        listener.raised = listener.raised.max_with(outbound.raised);
        // The default timeout of HTTP would end gRPC streams.
        if own.protocol == Protocol::Grpc {
            (listener.protocol, table.protocol) = (own.protocol, own.protocol);
        }
        let routing = Arc::make_mut(&mut table.routing);
        routing.targets.extend(own.routing.targets.clone());
        routing.routes.extend(own.routing.routes.iter().cloned().map(|mut route: Route| {
            route.criteria.headers.extend(criterion.clone());
            route
        }));
    }
}

impl TransparentListener {
    /// The chain for an address outside the mesh that no direct destination has.
    pub(super) fn unlisted(&self) -> TransparentChain {
        TransparentChain::Outside { is_allowed: !self.outside.denies_others }
    }

    /// The rules that Envoy applies to all other addresses, in their order, each with the name of its chain. It cannot enforce
    /// a rule about a name, so a denied name closes its port.
    #[must_use]
    pub fn networks(&self) -> Vec<(Option<Network>, u16, String, bool)> {
        let rules = self.outside.list.iter().filter(|_| self.form != ListenerForm::BuiltInProxy);
        let all: BTreeSet<_> = rules
            .filter_map(|Rule { pattern, port, is_allowed, .. }| match pattern {
                Pattern::Network(network) => Some((Some(network.bits()), !is_allowed, Some(*network), *port)),
                Pattern::Host(_) | Pattern::Suffix(_) => (!is_allowed).then_some((None, true, None, *port)),
            })
            .collect();
        let named = all.into_iter().rev().map(|(_, is_denied, network, port): (_, bool, Option<Network>, _)| {
            let name = network
                .filter(|_| !is_denied)
                .map_or_else(|| "outside?denied".to_owned(), |it| format!("outside?network={it}&port={port}"));
            (network, port, name, !is_denied)
        });
        named.collect()
    }

    /// Gives each rule that leads to a terminating gateway the name of its cluster, or makes the rule a deny.
    fn add_gateways(
        &mut self,
        plan: &mut Plan,
        mesh: &Mesh,
        view: &StateView<'_>,
        (sidecar, listeners): (&Service, &Listeners),
    ) {
        let services: BTreeSet<_> = self.outside.list.iter().filter_map(|rule| rule.via.clone()).collect();
        for name in services {
            let service = ServiceName::from(&name);
            let datacenter = mesh.scope().datacenter.clone();
            let about = format!("calls of {} to the wildcards and networks of {service}", plan.proxy.id);
            let subset = destinations::RANGES.to_owned();
            let target = Target { service: service.clone(), subset, datacenter, ..Target::default() };
            let chain = mesh.chain(view, &service).value.to(target, Vec::new());
            let upstream = effective::unregistered_upstream(view, sidecar, &service, "");
            let called = (&upstream, format!("{service}?ranges"), &chain);
            let prepared = outbound::prepare_chain(plan, mesh, view, &about, listeners, called, self.bind.clone());
            let cluster = prepared.and_then(|(outbound, parts)| {
                let (Some(cluster), Some(trust)) = (outbound.cluster, &mesh.trust(view).value) else {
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
            });
            let cluster = cluster.map_err(|why| plan.notice(about, format!("{why}; the calls are refused"))).ok();
            let cluster = cluster.filter(|_| self.form == ListenerForm::BuiltInProxy);
            for rule in Arc::make_mut(&mut self.outside).list.iter_mut().filter(|it| it.via.as_ref() == Some(&name)) {
                (rule.is_allowed, rule.via) = (cluster.is_some(), cluster.clone());
            }
        }
    }

    /// Adds the chains of [`Self::networks`], and says which rules cannot work.
    fn add_outside(&mut self, plan: &mut Plan) {
        for (.., name, is_allowed) in self.networks() {
            self.chains.insert(name, TransparentChain::Outside { is_allowed });
        }
        let rules = &self.outside;
        let mut told = BTreeSet::new();
        for Rule { pattern, port, is_allowed, .. } in &rules.list {
            let is_restricted = rules.denies_others || rules.denies_name(*port);
            let reason = if *is_allowed && self.hosts.get(port).is_some_and(|hosts| hosts.http.is_some()) {
                "an HTTP destination without Direct takes all connections to this port"
            } else if pattern.is_name() && is_restricted && self.form.is_surely_envoy() {
                "Envoy cannot enforce rules about names, so it only connects to allowed networks at this port"
            } else {
                continue;
            };
            if told.insert(port) {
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
