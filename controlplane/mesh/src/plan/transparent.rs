//! The listener of a transparent proxy. The kernel redirects the connections of the application to it.
//!
//! ```text
//! application ─connects to 240.1.2.3:80─> nftables ─> TransparentListener ─by address─> filter chain of the service
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use weft_model::catalog::{DestinationType, Proxy, Service, Upstream};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Target, protocol};
use weft_model::intention::{Action, DefaultPolicy, Rule};
use weft_model::replication::Origin;
use weft_model::{ServiceName, Topic};
use weft_state::{MeshDestination, StateView};

use super::{CalledHosts, ListenerForm, Listeners, Outbound, Part, Plan, destinations, outbound};
use crate::address::Bind;
use crate::delivery::CHAIN_KINDS;
use crate::gateway::hosts;
use crate::{Mesh, authz, effective, names};

/// The largest number of services of one peer for which a transparent proxy gets filter chains.
const PEER_SERVICES_MAX: usize = 1000;

/// The name of the filter chain that closes connections.
const REFUSED: &str = "refused";

/// The listener to which the connections of the application are redirected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransparentListener {
    pub bind: Bind,
    pub form: ListenerForm,
    /// Whether connections arrive by TPROXY.
    pub uses_tproxy: bool,
    /// The filter chains by name.
    pub chains: BTreeMap<String, TransparentChain>,
    /// The filter chains by the address that the application has called.
    pub addresses: BTreeMap<IpAddr, CalledAddress>,
    /// For other addresses: the filter chains of host names, by the called port.
    pub hosts: BTreeMap<u16, CalledHosts>,
    /// Where all other connections go.
    pub others: Passthrough,
}

/// A filter chain of a transparent proxy's listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TransparentChain {
    Upstream(Arc<Outbound>),
    Passthrough(Passthrough),
}

/// Where a transparent proxy forwards connections without balancing them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Passthrough {
    /// To the called address, outside the mesh.
    Anywhere,
    /// To the called instance of this service.
    Instance(Target),
    /// The connections are closed.
    Nowhere,
}

/// The names of the filter chains for the ports of an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CalledAddress {
    pub by_port: BTreeMap<u16, String>,
    /// The filter chain of all other ports.
    pub others: Option<String>,
}

/// Adds the listener of a transparent proxy to its plan, with a filter chain for each service that it may call. `proxy`
/// is the effective configuration.
pub(super) fn add(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    sidecar: &Service,
    proxy: &Proxy,
    listeners: &Listeners,
) {
    let settings = proxy.transparent_proxy.clone().unwrap_or_default();
    let port = settings.port();
    let bind = Bind::Tcp { ip: IpAddr::from([127, 0, 0, 1]), port };
    if let Err(reason) = plan.check_bind(&bind) {
        return plan.notice(
            format!("transparent mode of {}", sidecar.id),
            format!("{reason}; connections of the application are not accepted"),
        );
    }
    let mut listener = TransparentListener {
        bind,
        uses_tproxy: settings.tproxy,
        form: listeners.form,
        hosts: BTreeMap::new(),
        chains: BTreeMap::new(),
        addresses: BTreeMap::new(),
        others: match view.mesh().is_some_and(|mesh| mesh.transparent_proxy.mesh_destinations_only) {
            true => Passthrough::Nowhere,
            false => Passthrough::Anywhere,
        },
    };
    // A client that calls the listener itself would make the proxy call itself for ever.
    listener.forward((IpAddr::from([127, 0, 0, 1]), port), "itself", Passthrough::Nowhere);
    let default = mesh.default_policy(view);
    // The plan depends on one topic for each kind of entry. Otherwise each proxy would subscribe to four for each service.
    let unnoted = StateView::new(view.state());
    plan.caller_rules = Some(mesh.caller_rules(view.state(), &plan.service));
    CHAIN_KINDS.into_iter().for_each(|kind| view.note(Topic::ConfigKind(kind)));
    let caller = plan.service.clone();
    let is_allowed = |service: &ServiceName| may_call(&unnoted, default, &caller, service);
    for destination in view.mesh_destinations() {
        // A plan depends on each chain that it reads, and most services have no such entry.
        let has_chain =
            || CHAIN_KINDS.into_iter().any(|kind| unnoted.config_entry(kind, destination.name.as_str()).is_some());
        if is_allowed(&destination.name) || (has_chain() && leads_to(mesh, view, &destination.name, is_allowed)) {
            let ports = std::iter::once((None, ""))
                .chain(destination.ports.iter().map(|(port, name)| (Some(*port), name.as_str())));
            for (number, port) in ports {
                let (destination_name, destination_port) = (destination.name.clone(), port.to_owned());
                let called = Upstream { destination_name, destination_port, ..Upstream::default() };
                let upstream = upstream(view, sidecar, proxy, called);
                listener.add_upstream(plan, mesh, view, listeners, &upstream, (&destination, number));
            }
            // Direct calls would bypass the filters of the upstream.
            let protocol = Protocol::parse(&protocol(view, destination.name.as_str()));
            listener.add_instances(view, mesh, &destination, listeners.extensions.outbound.may_be_bypassed(protocol));
        } else {
            listener.refuse(&destination);
        }
    }
    for (called, address) in imported(plan, view, is_allowed) {
        let name = names::upstream(&called).into();
        let destination = MeshDestination { name, virtual_ip: Some(address), ..MeshDestination::default() };
        listener.add_upstream(
            plan,
            mesh,
            view,
            listeners,
            &upstream(view, sidecar, proxy, called),
            (&destination, None),
        );
    }
    destinations::add(&mut listener, plan, mesh, view, (sidecar, listeners));
    plan.parts.insert(Part::Passthrough(listener.others.clone()));
    let others = listener.chains.values().filter_map(|chain| match chain {
        TransparentChain::Passthrough(to) => Some(Part::Passthrough(to.clone())),
        TransparentChain::Upstream(_) => None,
    });
    plan.parts.extend(others);
    plan.parts.insert(Part::Transparent(Arc::new(listener)));
}

/// Whether the intentions allow at least some calls.
pub(crate) fn may_call(view: &StateView<'_>, default: DefaultPolicy, from: &ServiceName, to: &ServiceName) -> bool {
    match authz::deciding(&view.enforced_intentions_to(to), from).map(|intention| &intention.rule) {
        Some(rule) => *rule != Rule::Action(Action::Deny),
        None => default == DefaultPolicy::Allow,
    }
}

/// Whether the routes, splits or redirects of a service send calls to a peer, or to another service for which `is_allowed`
/// holds. The intentions there decide about these calls.
fn leads_to(mesh: &Mesh, view: &StateView<'_>, name: &ServiceName, is_allowed: impl Fn(&ServiceName) -> bool) -> bool {
    let chain = mesh.chain(view, name);
    let mut targets = chain.value.requests.iter().flat_map(|routing| routing.targets.keys());
    targets.any(|target| !target.peer.is_empty() || (target.service != *name && is_allowed(&target.service)))
}

/// The effective configuration of an upstream: that of the registration, if it has this one.
fn upstream(view: &StateView<'_>, sidecar: &Service, proxy: &Proxy, called: Upstream) -> Upstream {
    let is_it = |upstream: &&Upstream| {
        upstream.destination_type == DestinationType::Service
            && upstream.destination_name == called.destination_name
            && upstream.destination_port.eq_ignore_ascii_case(&called.destination_port)
            && upstream.destination_peer == called.destination_peer
            && upstream.datacenter == called.datacenter
    };
    let registered = proxy.upstreams.iter().find(is_it).cloned();
    registered.unwrap_or_else(|| effective::completed(view, sidecar, called))
}

/// The services of other datacenters for which `is_allowed` holds, and those of peers, whose intentions are not known.
fn imported(
    plan: &mut Plan,
    view: &StateView<'_>,
    is_allowed: impl Fn(&ServiceName) -> bool,
) -> Vec<(Upstream, IpAddr)> {
    let mut found = Vec::new();
    let named = |name: &ServiceName| Upstream { destination_name: name.clone(), ..Upstream::default() };
    for datacenter in view.datacenters().keys() {
        let origin = Origin::Datacenter(datacenter.clone());
        let services = view.imported_ips(&origin).filter(|(name, _)| is_allowed(name));
        found
            .extend(services.map(|(name, ip)| (Upstream { datacenter: datacenter.clone(), ..named(name) }, ip.into())));
    }
    for peer in view.peers().into_keys() {
        let origin = Origin::Peer(peer.clone());
        // A name that a proxy rejects would cost it the whole listener.
        let mut services = view.imported_ips(&origin).filter(|(name, _)| hosts::is_name(name.as_str()));
        let first = services.by_ref().take(PEER_SERVICES_MAX);
        found.extend(first.map(|(name, ip)| (Upstream { destination_peer: peer.clone(), ..named(name) }, ip.into())));
        if let Some((name, _)) = services.next() {
            let reason =
                format!("it exports more than {PEER_SERVICES_MAX} services: those from {name} on need a redirect");
            plan.notice(format!("virtual addresses of peer {peer}"), reason);
        }
    }
    found
}

impl TransparentListener {
    fn add_upstream(
        &mut self,
        plan: &mut Plan,
        mesh: &Mesh,
        view: &StateView<'_>,
        listeners: &Listeners,
        upstream: &Upstream,
        (destination, port): (&MeshDestination, Option<u16>),
    ) {
        let about = format!("calls of {} to {}", plan.proxy.id, destination.name);
        let (outbound, parts) =
            match outbound::prepare(plan, mesh, view, &about, listeners, upstream, self.bind.clone()) {
                Ok(prepared) => prepared,
                Err(reason) => {
                    if port.is_none() {
                        self.refuse(destination);
                    }
                    return plan.notice(about, format!("{reason}; its virtual addresses are not forwarded"));
                }
            };
        plan.parts.extend(parts);
        for address in destination.virtual_ip.iter().chain(&destination.chosen_ips) {
            let called = self.addresses.entry(*address).or_default();
            match port {
                Some(port) => drop(called.by_port.insert(port, outbound.name.clone())),
                None => called.others = Some(outbound.name.clone()),
            }
        }
        self.chains.insert(outbound.name.clone(), TransparentChain::Upstream(Arc::new(outbound)));
    }

    /// Adds the addresses of the instances that can be called directly. Unless `is_allowed`, their connections are closed.
    fn add_instances(&mut self, view: &StateView<'_>, mesh: &Mesh, destination: &MeshDestination, is_allowed: bool) {
        let of =
            |settings: Option<weft_model::catalog::TransparentProxy>| settings.is_some_and(|all| all.dialed_directly);
        let defaults = view.service_defaults(destination.name.as_str()).and_then(|defaults| defaults.transparent_proxy);
        let is_direct = of(defaults) || of(view.proxy_defaults().and_then(|defaults| defaults.transparent_proxy));
        if !is_direct && !destination.is_dialed_directly {
            return;
        }
        let sidecars =
            view.sidecars_of(&destination.name).into_iter().filter(|sidecar| is_direct || sidecar.is_dialed_directly);
        let name = format!("instances of {}", destination.name);
        for sidecar in sidecars {
            let datacenter = mesh.scope().datacenter.clone();
            let target = Target { service: destination.name.clone(), datacenter, ..Target::default() }.named_in(view);
            let to = if is_allowed { Passthrough::Instance(target) } else { Passthrough::Nowhere };
            self.forward(sidecar.application, &name, to);
        }
    }

    /// Closes the connections to the assigned addresses of a service that the application cannot call. Such an address,
    /// for example the cluster IP of a Service of Kubernetes, would otherwise lead to the service without mutual TLS.
    fn refuse(&mut self, destination: &MeshDestination) {
        if self.others == Passthrough::Nowhere {
            return;
        }
        for address in &destination.chosen_ips {
            self.addresses.entry(*address).or_default().others = Some(REFUSED.to_owned());
            self.chains.insert(REFUSED.to_owned(), TransparentChain::Passthrough(Passthrough::Nowhere));
        }
    }

    /// Forwards connections to this address by the filter chain with this name.
    pub(super) fn forward(&mut self, (ip, port): (IpAddr, u16), chain: &str, to: Passthrough) {
        self.addresses.entry(ip).or_default().by_port.entry(port).or_insert_with(|| chain.to_owned());
        self.chains.entry(chain.to_owned()).or_insert(TransparentChain::Passthrough(to));
    }
}
