//! The plan of a mesh gateway. It forwards TLS connections by their server name (SNI) and does not decrypt them: the
//! sidecars at both ends verify each other and enforce the intentions.
//!
//! ```text
//! <service>.default.<this datacenter>.internal.<trust domain> ─> the sidecars of the service
//! *.<other datacenter>.internal.<trust domain>                ─> the mesh gateways of that datacenter
//! <service>.default.default.<peer>.external.<trust domain>    ─> the sidecars of a service that the peer may reach
//! *.external.<trust domain of a peer>                         ─> the mesh gateways of that peer
//! server.<this datacenter>.peering.<trust domain>             ─> the servers
//! [<node>.]server.<datacenter>.consul                         ─> the servers, or the gateways in front of them
//! ```
//!
//! The first four also have the form of a [path](weft_names::gateway_path). Connections with any other server name are closed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::catalog::{EXPOSES_SERVERS_META, Service};
use weft_model::config_entry::{Kind, Protocol, ServiceResolver, TerminatingGateway};
use weft_model::discovery_chain::Target;
use weft_model::names::SERVERS;
use weft_model::replication::Origin;
use weft_model::{Datacenter, NodeName, ServiceName};
use weft_names::gateway_path::{plain_cluster, ring_cluster};
use weft_names::{Place, server_name};
use weft_state::{Instance, StateView};

use super::Gateway;
use crate::Mesh;
use crate::address::Bind;
use crate::endpoints::{Endpoints, Network};
use crate::mesh_gateways;
use crate::peers;
use crate::plan::{ConnectionFilter, ListenerForm, Part, Plan};

/// A listener of a mesh gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MeshGatewayListener {
    pub form: ListenerForm,
    /// Whether other clusters are told that they may use paths.
    pub offers_paths: bool,
    pub name: String,
    pub bind: Bind,
    /// The filter chains by server name, in lower case. A name may begin with the wildcard `*.`.
    pub chains: BTreeMap<String, SniChain>,
    /// The filters that decide about the connections of each chain.
    pub filters: Vec<ConnectionFilter>,
}

/// Where a mesh gateway forwards the connections with a server name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SniChain {
    /// To the cluster with this name.
    Cluster(String),
    /// To the cluster whose name is the server name, if it exists. So the listener stays the same while services come and
    /// go.
    ByServerName,
    /// To the instance that the name of a path selects.
    ToInstance,
    /// To the gateway in this cluster that the name of a path selects.
    ToGateway(String),
}

/// A cluster of a mesh gateway, with its endpoints. It has no TLS of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hop {
    /// The name of the cluster, in lower case, because Envoy converts server names to lower case.
    pub name: String,
    pub to: NextHop,
    pub dns: super::DnsDiscovery,
    /// The name of a second cluster, which has the same endpoints on a hash ring.
    pub ring: Option<String>,
}

/// The instances to which a cluster of a mesh gateway leads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NextHop {
    /// The instances of a target in this datacenter.
    Target(Target),
    /// The mesh gateways of another datacenter or a peer.
    Gateways(Origin),
    /// Those mesh gateways of another datacenter that expose its servers.
    ServerGateways(Origin),
    /// The server on this node; `None`: all servers of this datacenter.
    Servers(Option<NodeName>),
}

impl MeshGatewayListener {
    /// Whether the chain for the paths into a domain also takes the other names in that domain. Proxies apply a limit to each
    /// chain separately, so two chains would admit twice as much.
    #[must_use]
    pub fn merges_chains(&self) -> bool {
        let is_limit =
            |filter: &ConnectionFilter| matches!(filter, ConnectionFilter::Limit(_) | ConnectionFilter::Rate { .. });
        self.offers_paths && self.filters.iter().any(is_limit)
    }

    /// The filter chains that the proxy gets, by server name.
    #[must_use]
    pub fn served_chains(&self) -> BTreeMap<String, &SniChain> {
        let mut served = BTreeMap::from_iter(self.chains.iter().map(|(name, chain)| (name.clone(), chain)));
        if !self.merges_chains() {
            return served;
        }

        for (name, chain) in &self.chains {
            if chain.is_for_paths()
                && let Some(whole_domain) = plain_cluster(name)
            {
                served.remove(name);
                served.insert(whole_domain, chain);
            }
        }
        served
    }
}

impl SniChain {
    #[must_use]
    pub const fn is_for_paths(&self) -> bool {
        matches!(self, Self::ToInstance | Self::ToGateway(_))
    }
}

impl NextHop {
    /// The healthy endpoints.
    #[must_use]
    pub fn endpoints(&self, mesh: &Mesh, view: &StateView<'_>) -> Endpoints {
        match self {
            Self::Target(target) => mesh.endpoints(view, target).value.clone(),
            Self::Gateways(origin) => mesh.gateways(view, Some(origin)).value.clone(),
            Self::ServerGateways(origin) => {
                let gateways = mesh_gateways::instances(view, Some(origin)).into_iter();
                Endpoints::of_healthy(gateways.filter(|gateway| exposes_servers(&gateway.service.value)), Network::Wan)
            }
            Self::Servers(node) => {
                let is_selected = |server: &Instance| node.as_ref().is_none_or(|node| server.node.value.name == *node);
                Endpoints::of_healthy(view.instances(&SERVERS.into()).into_iter().filter(is_selected), Network::Lan)
            }
        }
    }
}

/// The filter chains and the clusters of a mesh gateway.
#[derive(Default)]
struct Forwarding {
    chains: BTreeMap<String, SniChain>,
    hops: BTreeMap<String, NextHop>,
    /// The server names that stand for several destinations. The first one gets the connections.
    ambiguous: BTreeSet<String>,
}

/// Adds the listeners and clusters of a mesh gateway to its plan.
///
/// Each `Hop` is a cluster. Adds nothing while the mesh has no trust domain.
pub(super) fn add(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, gateway: &Gateway<'_>) {
    let trust = mesh.trust(view);
    let Some(trust) = trust.value.as_ref() else { return };
    let local = &mesh.scope().datacenter;

    // Decide where the connections for each server name go.
    let mut forwarding = Forwarding::default();
    forwarding.add_services(view, local, &trust.domain);
    forwarding.add_datacenters(view, &trust.domain);
    forwarding.add_peers(view, local, &trust.domain);
    if exposes_servers(gateway.service) {
        forwarding.add_servers(view, local);
    }

    // Callers still use paths for a while after the setting was turned off.
    let offers_paths = gateway.is_adaptive(view);
    let has_paths = offers_paths || gateway.form.is_marking() || gateway.form == ListenerForm::BuiltInProxy;
    if has_paths {
        forwarding.add_paths();
    }

    let Forwarding { chains, hops, ambiguous } = forwarding;
    for name in ambiguous {
        let reason = format!("several services or subsets have the server name {name}; only one of them can be called");
        plan.notice(&gateway.about, reason);
    }

    let dns = gateway.dns_discovery(plan, view);
    for (name, to) in hops {
        let ring = if has_paths { ring_cluster(&name) } else { None };
        plan.parts.insert(Part::Hop(Arc::new(Hop { name, to, dns, ring })));
    }

    // Each address gets a listener with the same filter chains, unless a mandatory filter cannot run on TCP.
    for address in &gateway.addresses {
        match gateway.filters.check(Protocol::Tcp).and_then(|()| Ok(address.bind()?)) {
            Ok(bind) => {
                let filters = gateway.filters.of_connections(Protocol::Tcp);
                let listener = MeshGatewayListener {
                    name: address.listener_name(),
                    bind,
                    chains: chains.clone(),
                    filters,
                    form: gateway.form,
                    offers_paths,
                };
                plan.parts.insert(Part::MeshGateway(Arc::new(listener)));
            }
            Err(reason) => plan.notice(&gateway.about, format!("{reason}; the gateway does not listen on it")),
        }
    }
}

/// Adapts the parts of a mesh gateway to a built-in proxy before version 0.5.0, which cannot read the name of a path. It
/// gets a chain for each service, and chooses the instance itself.
pub fn ignore_selectors(parts: &mut BTreeSet<Part>) {
    let mut chains = BTreeMap::new();
    let mut changed = Vec::from_iter(parts.extract_if(.., |part| matches!(part, Part::Hop(_) | Part::MeshGateway(_))));
    for part in &mut changed {
        if let Part::Hop(hop) = part
            && let Some(ring) = Arc::make_mut(hop).ring.take()
        {
            chains.insert(format!("*.{ring}"), SniChain::Cluster(hop.name.clone()));
        }
    }

    for part in &mut changed {
        let Part::MeshGateway(listener) = part else { continue };
        let listener = Arc::make_mut(listener);
        listener.chains.retain(|_, chain| !chain.is_for_paths());
        if listener.offers_paths {
            listener.chains.extend(chains.clone());
        }
    }
    parts.extend(changed);
}

fn exposes_servers(gateway: &Service) -> bool {
    gateway.meta.get(EXPOSES_SERVERS_META).is_some_and(|value| value == "1")
}

impl Forwarding {
    /// Adds a cluster for each port of each mesh service and of its subsets.
    fn add_services(&mut self, view: &StateView<'_>, local: &Datacenter, trust_domain: &str) {
        let domain = Place::Datacenter(local.to_string()).domain(trust_domain);
        self.add_chain(&format!("*.{domain}"), SniChain::ByServerName);

        let resolvers = view.config_entries(Kind::ServiceResolver);
        let resolvers = resolvers.iter().filter_map(|entry| entry.value.document::<ServiceResolver>());
        let resolvers: BTreeMap<&str, _> = resolvers.map(|resolver| (resolver.name.as_str(), resolver)).collect();

        // A service with the name `_<port>.<service>` must not take the server name of that port.
        let (late, early): (Vec<_>, Vec<_>) =
            mesh_ports(view).into_iter().partition(|(name, _)| name.local().starts_with('_'));
        for (service, ports) in early.into_iter().chain(late) {
            let resolver = resolvers.get(service.as_str());
            let target = |subset: &str, port: &str| Target {
                service: service.clone(),
                subset: subset.to_owned(),
                datacenter: local.clone(),
                port: port.to_owned(),
                ..Target::default()
            };

            // A server name without a subset leads to the default subset.
            let default_subset = resolver.map_or("", |resolver| resolver.default_subset.as_str());
            for port in &ports {
                let server_name = target("", port).named_in(view).sni(trust_domain);
                self.add_hop(&server_name, NextHop::Target(target(default_subset, port)));
            }

            for subset in resolver.iter().flat_map(|resolver| resolver.subsets.keys()) {
                for port in &ports {
                    let server_name = target(subset, port).named_in(view).sni(trust_domain);
                    self.add_hop(&server_name, NextHop::Target(target(subset, port)));
                }
            }
        }
    }

    fn add_datacenters(&mut self, view: &StateView<'_>, trust_domain: &str) {
        for datacenter in view.datacenters().keys() {
            let name = Place::Datacenter(datacenter.to_string()).domain(trust_domain);
            let chain = self.add_hop(&name, NextHop::Gateways(Origin::Datacenter(datacenter.clone())));
            self.add_chain(&format!("*.{name}"), chain);
        }
    }

    /// Adds the services that are exported to cluster peers, and the gateways of the peers.
    fn add_peers(&mut self, view: &StateView<'_>, local: &Datacenter, trust_domain: &str) {
        if view.peers_through_gateways() {
            let name = server_name::peering(local.as_str(), trust_domain);
            let chain = self.add_hop(&name, NextHop::Servers(None));
            self.add_chain(&name, chain);
        }
        let peers = view.peers();
        if peers.is_empty() {
            return;
        }
        self.add_chain(&format!("*.{}", server_name::exports(trust_domain)), SniChain::ByServerName);
        let ports = mesh_ports(view);
        for (name, peer) in peers {
            for target in peers::served_targets(view, local, &name) {
                for port in ports.get(&target.service).into_iter().flatten() {
                    let to = NextHop::Target(peers::local_target(view, local, &target, port));
                    self.add_hop(&peers::server_name(&target, port, &name, trust_domain), to);
                }
            }
            let gateways = server_name::exports(&peer.trust_domain);
            let chain = self.add_hop(&gateways, NextHop::Gateways(Origin::Peer(name)));
            self.add_chain(&format!("*.{gateways}"), chain);
        }
    }

    fn add_servers(&mut self, view: &StateView<'_>, local: &Datacenter) {
        let local_name = server_name::servers(local.as_str());
        let chain = self.add_hop(&local_name, NextHop::Servers(None));
        self.add_chain(&local_name, chain);
        self.add_chain(&format!("*.{local_name}"), SniChain::ByServerName);
        for server in view.instances(&SERVERS.into()) {
            let node = &server.node.value.name;
            self.add_hop(&format!("{node}.{local_name}"), NextHop::Servers(Some(node.clone())));
        }
        for datacenter in view.datacenters().keys() {
            let name = server_name::servers(datacenter.as_str());
            let chain = self.add_hop(&name, NextHop::ServerGateways(Origin::Datacenter(datacenter.clone())));
            self.add_chain(&format!("*.{name}"), chain.clone());
            self.add_chain(&name, chain);
        }
    }

    /// Adds a chain for the paths into each domain of services.
    fn add_paths(&mut self) {
        for (server_name, chain) in self.chains.clone() {
            let Some(domain) = server_name.strip_prefix("*.") else { continue };
            let Some(ring) = ring_cluster(domain) else { continue };
            if chain == SniChain::ByServerName {
                self.chains.insert(format!("*.{ring}"), SniChain::ToInstance);
            } else if self.hops.contains_key(domain) {
                self.chains.insert(format!("*.{ring}"), SniChain::ToGateway(ring));
            }
        }
    }

    /// Adds a cluster, and returns a filter chain that leads to it.
    fn add_hop(&mut self, name: &str, to: NextHop) -> SniChain {
        let name = name.to_ascii_lowercase();
        match self.hops.entry(name.clone()) {
            Entry::Vacant(vacant) => drop(vacant.insert(to)),
            Entry::Occupied(known) => self.ambiguous.extend((*known.get() != to).then(|| name.clone())),
        }
        let in_tls = server_name::for_tls(&name);
        if in_tls != name {
            self.chains.entry(in_tls).or_insert_with(|| SniChain::Cluster(name.clone()));
        }
        SniChain::Cluster(name)
    }

    fn add_chain(&mut self, server_name: &str, chain: SniChain) {
        let name = server_name.to_ascii_lowercase();
        if let Some(domain) = name.strip_prefix("*.") {
            self.chains.entry(format!("*.{}", server_name::for_tls(domain))).or_insert_with(|| chain.clone());
        }
        self.chains.entry(name).or_insert(chain);
    }
}

/// The mesh services of this datacenter and those behind its terminating gateways, with the names of their ports. The
/// empty name is the default port.
fn mesh_ports(view: &StateView<'_>) -> BTreeMap<ServiceName, BTreeSet<String>> {
    let mut ports: BTreeMap<ServiceName, BTreeSet<String>> = BTreeMap::new();
    for service in view.registered_services() {
        let Some(destination) = service.mesh_destination() else { continue };
        let names = service.ports.iter().map(|port| port.name.to_ascii_lowercase());
        ports.entry(destination.clone()).or_default().extend(names.chain([String::new()]));
    }
    for entry in view.config_entries(Kind::TerminatingGateway) {
        let linked = entry.value.document::<TerminatingGateway>().map(|gateway| view.linked_services(gateway));
        for service in linked.into_iter().flat_map(BTreeMap::into_keys) {
            ports.entry(service).or_default().insert(String::new());
        }
    }
    ports
}
