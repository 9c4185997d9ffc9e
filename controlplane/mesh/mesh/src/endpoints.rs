//! The endpoints of a discovery chain target, in this datacenter or elsewhere: the healthy ones, or else its last resort.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use weft_model::Datacenter;
use weft_model::catalog::{ContainerPlaces, Locality, Node, Service, ServiceKind, ServicePort};
use weft_model::config_entry::{Kind, ServiceResolver};
use weft_model::discovery_chain::{Selection, Target};
use weft_model::filter::{Filter, HEALTH_ROW};
use weft_model::health::{self, CheckStatus};
use weft_model::peering::ADDRESS_CHECK;
pub use weft_model::registration::OUTBOUND_ONLY;
use weft_model::replication::{Listing, Origin};
use weft_names::gateway_path::RingKey;
use weft_state::wire::health::health_value;
use weft_state::{Instance, StateView};

use crate::bridges::ContainerEndpoint;
use crate::gateway_paths::ring_key;
use crate::mesh_gateways::{GatewayMode, described, origin};
use crate::{Mesh, Notice, destinations, last_resort, queries};

/// The key in the metadata of a sidecar whose instance is being removed, but still serves.
pub const TERMINATING: &str = "weft-terminating";

/// The endpoints of a discovery chain target, sorted by address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    pub list: Vec<Endpoint>,
    /// The endpoints of the target whose address is a host name, which proxies resolve.
    pub names: Vec<Named>,
    /// The containers, with or without a published port; see [`Self::seen_from`].
    pub containers: Vec<ContainerEndpoint>,
    /// Notices about healthy instances of the target that have no usable address.
    pub notices: Vec<Notice>,
    /// Whether the calls depend on instances or gateways whose agent is silent. Healthy failover targets then come first.
    pub is_last_resort: bool,
}

/// One endpoint: the proxy of an instance, the instance itself if it is Connect-native, or a mesh gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub ip: IpAddr,
    pub port: u16,
    /// The load balancing weight of the endpoint, at least 1.
    pub weight: u32,
    pub locality: Option<Locality>,
    pub key: RingKey,
}

/// An endpoint whose address is a host name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Named {
    pub host: String,
    pub port: u16,
    /// The load balancing weight of the endpoint, at least 1.
    pub weight: u32,
    pub locality: Option<Locality>,
    pub key: RingKey,
}

/// The address at which proxies call a service instance.
pub(crate) enum Place {
    Ip(IpAddr, u16),
    Name(String, u16),
}

/// The network over which a proxy reaches an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Network {
    /// The instance is in this datacenter.
    Lan,
    /// The instance is elsewhere: its tagged address `wan` applies, if it has one.
    Wan,
}

/// The number of instances of a discovery chain target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct InstanceCount {
    /// The healthy instances, which proxies call.
    pub healthy: usize,
    /// The number of all instances.
    pub all: usize,
    /// While none is healthy: the instances that proxies can call although their agent is silent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_resort: Option<usize>,
}

/// The instances that get a weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tier {
    Healthy,
    /// Also those to which the [`last_resort`] applies.
    LastResort,
}

impl InstanceCount {
    /// Whether proxies have an instance to call.
    #[must_use]
    pub const fn takes_calls(self) -> bool {
        self.healthy > 0 || self.last_resort.is_some()
    }

    fn without_healthy(last_resort: usize, all: usize) -> Self {
        Self { healthy: 0, all, last_resort: (last_resort > 0).then_some(last_resort) }
    }
}

impl Network {
    /// The network that leads to the instances of an origin; `None` is this datacenter.
    pub(crate) const fn to(origin: Option<&Origin>) -> Self {
        if origin.is_some() { Self::Wan } else { Self::Lan }
    }
}

impl Endpoint {
    /// An endpoint that is only an address, and no instance of the catalog.
    pub(crate) fn at(ip: IpAddr, port: u16) -> Self {
        Self { ip, port, weight: 1, locality: None, key: RingKey::default() }
    }
}

impl Endpoints {
    /// Whether there is no endpoint to call.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty() && self.names.is_empty()
    }

    /// These endpoints, or the last resort if no caller can reach any of them.
    pub(crate) fn or_last_resort(self, last_resort: impl FnOnce() -> Self) -> Self {
        let has_any = |endpoints: &Self| !endpoints.is_empty() || !endpoints.containers.is_empty();
        if has_any(&self) {
            return self;
        }

        let last_resort = last_resort();
        if has_any(&last_resort) { Self { is_last_resort: true, ..last_resort } } else { self }
    }

    /// The default ports of those instances that have no critical check.
    pub(crate) fn of_healthy(instances: impl IntoIterator<Item = Instance>, network: Network) -> Self {
        Self::of(weighted(instances, false), "", network)
    }

    /// Turns the callable instances, which are those with a weight, into sorted endpoints. Of several instances at one
    /// address, the first counts.
    fn of(instances: Vec<(Instance, Option<u32>)>, port: &str, network: Network) -> Self {
        let mut by_address = BTreeMap::new();
        let mut by_name = BTreeMap::new();
        let mut containers = Vec::new();
        let mut notices = Vec::new();

        for (instance, weight) in instances {
            notices.extend(refused_address(&instance));
            let Some(weight) = weight else { continue };
            let service = &instance.service.value;
            let node = &instance.node.value;
            let place = place_in(network, service, node, port);

            if network == Network::Lan
                && let Some(places) = ContainerPlaces::of(service)
                && let Some(listener) = service.port_named(port)
            {
                let published =
                    if let Ok(Place::Ip(ip, port)) = &place { Some(SocketAddr::new(*ip, *port)) } else { None };
                let locality = locality(service, node);
                containers.push(ContainerEndpoint {
                    node: node.name.clone(),
                    places,
                    listener,
                    published,
                    weight,
                    locality,
                });
            }

            match place {
                Ok(Place::Ip(ip, port)) => {
                    by_address.entry((ip, port)).or_insert((weight, locality(service, node), ring_key(&instance)));
                }
                Ok(Place::Name(host, port)) => {
                    by_name.entry((host, port)).or_insert((weight, locality(service, node), ring_key(&instance)));
                }
                // Most containers publish no port, on purpose.
                Err(_) if service.is_container() => {}
                Err(notice) => notices.push(notice),
            }
        }

        let endpoint = |((ip, port), (weight, locality, key))| Endpoint { ip, port, weight, locality, key };
        let named = |((host, port), (weight, locality, key))| Named { host, port, weight, locality, key };
        let list = by_address.into_iter().map(endpoint).collect();
        Self { list, names: by_name.into_iter().map(named).collect(), containers, notices, is_last_resort: false }
    }
}

/// The notice about a mesh gateway of a peer whose address this cluster has refused.
fn refused_address(instance: &Instance) -> Option<Notice> {
    let check = instance.checks.iter().find(|check| check.value.id == ADDRESS_CHECK)?;
    let about = format!("instance {} on {}", instance.service.value.id, instance.node.value.name);
    Some(Notice::new(about, check.value.output.clone()))
}

/// Counts the instances of `target` for callers in the datacenter `local`.
#[must_use]
pub fn count(view: &StateView<'_>, local: &Datacenter, target: &Target) -> InstanceCount {
    if let Some(Endpoints { list, .. }) = plain(local, target) {
        return InstanceCount { healthy: list.len(), all: list.len(), last_resort: None };
    }
    let origin = origin(target, local);
    let instances = instances(view, origin.as_ref(), target);
    let network = Network::to(origin.as_ref());
    if origin.is_none() && instances.is_empty() && view.is_direct_destination(&target.service) {
        return count_outside_mesh(view, target);
    }
    let is_called = |(instance, weight): &&(Instance, Option<u32>)| {
        let service = &instance.service.value;
        let has_neighbours = network == Network::Lan && service.is_container();
        weight.is_some() && (has_neighbours || place_in(network, service, &instance.node.value, &target.port).is_ok())
    };

    let healthy = instances.iter().filter(is_called).count();
    if healthy > 0 {
        return InstanceCount { healthy, all: instances.len(), last_resort: None };
    }

    let last_resort = instances_in(Tier::LastResort, view, origin.as_ref(), target);
    InstanceCount::without_healthy(last_resort.iter().filter(is_called).count(), instances.len())
}

/// Whether a sidecar of the datacenter `local` belongs to a target, whatever its health.
pub(crate) fn contains(view: &StateView<'_>, local: &Datacenter, target: &Target, sidecar: &Instance) -> bool {
    let is_of_service = sidecar.service.value.mesh_destination() == Some(&target.service);
    if !is_of_service || origin(target, local).is_some() || target.is_plain() {
        return false;
    }

    // Only a backend depends on the other instances.
    let members = if target.selection.is_some() {
        instances(view, None, target)
    } else {
        select(view, target, vec![sidecar.clone()])
    };
    members.iter().any(|(member, _)| ring_key(member) == ring_key(sidecar))
}

/// The endpoints that a terminating gateway calls for `target`: the healthy instances without a sidecar, if there are any.
#[must_use]
pub fn outside_mesh(view: &StateView<'_>, target: &Target) -> Endpoints {
    if let Some(addresses) = destinations::endpoints(view, target) {
        return addresses;
    }

    let of_tier = |tier| {
        let (with_sidecar, without) = applications(tier, view, target);
        // Callers of other datacenters cannot know that the gateway has no such instance.
        Endpoints::of(if without.is_empty() { with_sidecar } else { without }, &target.port, Network::Lan)
    };
    of_tier(Tier::Healthy).or_last_resort(|| of_tier(Tier::LastResort))
}

/// The instances behind the terminating gateways of a target in this datacenter; `None` unless all its calls pass one.
pub fn terminated(view: &StateView<'_>, target: &Target) -> Option<InstanceCount> {
    (view.is_linked(&target.service) && view.connect_instances(&target.service).iter().all(is_terminating_gateway))
        .then(|| count_outside_mesh(view, target))
}

/// Counts the instances that a terminating gateway has for `target`.
pub(crate) fn count_outside_mesh(view: &StateView<'_>, target: &Target) -> InstanceCount {
    let destination = view.service_defaults(target.service.as_str()).and_then(|defaults| defaults.destination);
    let Endpoints { list, names, is_last_resort, .. } = outside_mesh(view, target);
    let called = destination.map_or(list.len() + names.len(), |destination| destination.sockets().count());
    let all = select(view, target, view.instances(&target.service)).len().max(called);

    if is_last_resort {
        return InstanceCount::without_healthy(called, all);
    }
    InstanceCount { healthy: called, all, last_resort: None }
}

type Weighted = Vec<(Instance, Option<u32>)>;

/// The callable instances of a target's service: those with a sidecar, and those without one.
fn applications(tier: Tier, view: &StateView<'_>, target: &Target) -> (Weighted, Weighted) {
    let proxies = view.connect_instances(&target.service);
    let with_sidecar: BTreeSet<_> = proxies
        .iter()
        .filter_map(|proxy| {
            Some((&proxy.node.value.name, proxy.service.value.proxy.as_ref()?.destination_service_id.as_str()))
        })
        .collect();

    let mut instances = view.instances(&target.service);
    instances
        .retain(|instance| instance.service.value.kind == ServiceKind::Typical && is_in(instance, &target.datacenter));
    if tier == Tier::LastResort {
        for instance in &mut instances {
            last_resort::admit(view, None, &target.service, instance);
        }
    }
    let callable = select(view, target, instances).into_iter().filter(|(_, weight)| weight.is_some());

    callable.partition(|(instance, _)| {
        with_sidecar.contains(&(&instance.node.value.name, instance.service.value.id.as_str()))
    })
}

pub(crate) fn is_terminating_gateway(instance: &Instance) -> bool {
    instance.service.value.kind == ServiceKind::TerminatingGateway
}

/// The endpoints to which proxies connect to call `target`: its sidecars, Connect-native instances and terminating
/// gateways that have no critical check, or the healthy mesh gateways on the way to them. There are none if a call could
/// not arrive, so that proxies use the next failover target.
pub(crate) fn endpoints(mesh: &Mesh, view: &StateView<'_>, target: &Target, mode: GatewayMode) -> Endpoints {
    let local = &mesh.scope().datacenter;

    // A backend without sidecars lists its addresses in the resolver, so the catalog is not read.
    if let Some(endpoints) = plain(local, target) {
        return endpoints;
    }

    // `origin` is `None` for the local datacenter. An instance without a weight must not be called.
    let origin = origin(target, local);
    let instances = instances_or_terminating(view, origin.as_ref(), target);

    let lacks_port = instances.is_empty() && !target.port.is_empty() && target.selection.is_none();
    let of_instances = |instances| Endpoints::of(instances, &target.port, Network::to(origin.as_ref()));
    let mut direct = of_instances(instances)
        .or_last_resort(|| of_instances(instances_in(Tier::LastResort, view, origin.as_ref(), target)));
    if lacks_port {
        direct.notices.extend(unknown_port(view, origin.as_ref(), target));
    }
    if mode == GatewayMode::None || origin.is_none() || direct.is_empty() {
        return direct;
    }

    // The target is remote and has instances to call, and its calls pass mesh gateways.
    if target.selection.as_ref().is_some_and(|selection| !selection.backend.is_known_to_gateways()) {
        let reason = "mesh gateways cannot choose the instances of a backend without a ServiceSubset";
        let notices = vec![Notice::new(format!("calls to {}", described(target)), reason)];
        return Endpoints { notices, ..Endpoints::default() };
    }
    if let Some(datacenter) = lacks_gateway(mesh, view, target, mode) {
        let about = format!("calls to {}", described(target));
        let reason = format!(
            "the mesh gateway mode is {}, but datacenter {datacenter} has no healthy mesh gateway",
            mode.as_str()
        );
        return Endpoints { notices: vec![Notice::new(about, reason)], ..Endpoints::default() };
    }

    let remote = mesh.gateways(view, origin.as_ref());
    let mut first_hop =
        if mode == GatewayMode::Remote { remote.value.clone() } else { mesh.gateways(view, None).value.clone() };
    first_hop.is_last_resort |= direct.is_last_resort || remote.value.is_last_resort;
    first_hop
}

/// Like [`instances`], but the terminating ones have a weight too if a backend has no healthy instance and no failover.
/// As with kube-proxy, they serve until their successors are known.
pub(crate) fn instances_or_terminating(view: &StateView<'_>, origin: Option<&Origin>, target: &Target) -> Weighted {
    let mut instances = instances(view, origin, target);
    let has_healthy = instances.iter().any(|(_, weight)| weight.is_some());

    if target.selection.is_some() && !has_healthy && !has_failover(view, target) {
        for (instance, weight) in &mut instances {
            *weight = instance.service.value.meta.contains_key(TERMINATING).then_some(1);
        }
    }
    instances
}

/// The endpoints of a target in another datacenter, as the gateways there see them.
pub(crate) fn behind_gateways(view: &StateView<'_>, origin: &Origin, target: &Target) -> Endpoints {
    let of_tier = |tier| Endpoints::of(instances_in(tier, view, Some(origin), target), &target.port, Network::Lan);
    of_tier(Tier::Healthy).or_last_resort(|| of_tier(Tier::LastResort))
}

fn has_failover(view: &StateView<'_>, target: &Target) -> bool {
    target.selection.as_ref().is_some_and(|selection| selection.has_standby)
        || view
            .document::<ServiceResolver>(target.service.as_str())
            .is_some_and(|resolver| !resolver.failover.is_empty())
}

/// The first datacenter on the way to `target` that needs a healthy mesh gateway and has none.
pub fn lacks_gateway(mesh: &Mesh, view: &StateView<'_>, target: &Target, mode: GatewayMode) -> Option<Datacenter> {
    let local = &mesh.scope().datacenter;
    if mode == GatewayMode::None {
        return None;
    }
    let origin = origin(target, local)?;
    if mode == GatewayMode::Local && mesh.gateways(view, None).value.is_empty() {
        return Some(local.clone());
    }
    mesh.gateways(view, Some(&origin)).value.is_empty().then(|| target.datacenter.clone())
}

/// The sidecars, Connect-native instances and terminating gateways of the target's service.
fn connect_instances(view: &StateView<'_>, origin: Option<&Origin>, target: &Target) -> Vec<Instance> {
    if let Some(origin) = origin {
        return view.imported(origin, &Listing::Connect(target.service.clone()));
    }
    let mut instances = view.connect_instances(&target.service);
    instances.retain(|instance| is_in(instance, &target.datacenter));
    instances
}

fn is_in(instance: &Instance, datacenter: &Datacenter) -> bool {
    let own = &instance.node.value.datacenter;
    own == datacenter || own.is_empty()
}

/// A notice if the service has instances, but none with the port of the target.
fn unknown_port(view: &StateView<'_>, origin: Option<&Origin>, target: &Target) -> Option<Notice> {
    let instances = connect_instances(view, origin, target);
    let services = instances.iter().map(|instance| &instance.service.value);
    let port_names: BTreeSet<&str> = services
        .flat_map(|service| &service.ports)
        .map(|port| port.name.as_str())
        .filter(|name| !name.is_empty())
        .collect();
    if instances.is_empty() || port_names.contains(target.port.as_str()) {
        return None;
    }

    let known = if port_names.is_empty() {
        "it has no named ports".to_owned()
    } else {
        format!("its ports are {}", port_names.into_iter().collect::<Vec<_>>().join(", "))
    };
    Some(Notice::new(format!("port {} of {}", target.port, target.service), format!("no instance has it; {known}")))
}

/// The locality of a service instance: its own, else that of its node.
pub(crate) fn locality(service: &Service, node: &Node) -> Option<Locality> {
    Locality::read(&service.meta).or_else(|| Locality::read(&node.meta))
}

/// The mesh instances of a discovery chain target, each with its load balancing weight; `None` unless it is
/// healthy. A subset that the service's resolver does not define, or whose filter is invalid, has no instances.
#[must_use]
pub fn instances(view: &StateView<'_>, origin: Option<&Origin>, target: &Target) -> Vec<(Instance, Option<u32>)> {
    instances_in(Tier::Healthy, view, origin, target)
}

fn instances_in(tier: Tier, view: &StateView<'_>, origin: Option<&Origin>, target: &Target) -> Weighted {
    let mut candidates = connect_instances(view, origin, target);
    if tier == Tier::LastResort {
        for instance in &mut candidates {
            last_resort::admit(view, origin, &target.service, instance);
        }
    }

    let mut target = target.clone();
    if let Some(selection) = target.selection.take() {
        candidates.retain_mut(|instance| admit(view, &selection, origin, &target.port, instance));
        // The subset only repeats the selection, and may change at another moment.
        if target.subset == selection.backend.service_subset && !selection.backend.tags.is_empty() {
            target.subset.clear();
        }
    }
    let target = &target;

    let mut selected = select(view, target, candidates);
    // Beside sidecars, a terminating gateway gets calls only if the target has instances behind it.
    let gateways = selected.iter().filter(|(instance, _)| is_terminating_gateway(instance)).count();
    let is_mixed = gateways > 0 && gateways < selected.len();
    if origin.is_none() && is_mixed {
        let (_, without_sidecar) = applications(tier, view, target);
        if without_sidecar.is_empty() {
            selected.retain(|(instance, _)| !is_terminating_gateway(instance));
        }
    }
    selected
}

/// The endpoints of a backend without sidecars; `None` for other targets.
fn plain(local: &Datacenter, target: &Target) -> Option<Endpoints> {
    if !target.is_plain() {
        return None;
    }
    let selection @ Selection { backend, .. } = target.selection.as_deref()?;
    let is_reachable = backend.port != 0 && (backend.datacenter.is_empty() || backend.datacenter == local.as_str());
    let called = backend.endpoints.iter().filter(|endpoint| is_reachable && is_near(selection, &endpoint.node));
    let addresses: BTreeSet<IpAddr> = called.filter_map(|endpoint| endpoint.address.parse().ok()).collect();
    let list = addresses.into_iter().map(|ip| Endpoint::at(ip, backend.port)).collect();
    Some(Endpoints { list, ..Endpoints::default() })
}

fn is_near(selection: &Selection, node: &str) -> bool {
    !selection.backend.node_local || selection.client.as_ref().is_none_or(|client| client.node.as_str() == node)
}

/// Whether an instance belongs to a resolver's backend. May also change `instance`: its port named `port` becomes the
/// public listener for the backend's port number, because instances may have different names for one number. Its checks
/// are removed if the backend includes unhealthy instances.
fn admit(
    view: &StateView<'_>,
    selection @ Selection { backend, .. }: &Selection,
    origin: Option<&Origin>,
    port: &str,
    instance: &mut Instance,
) -> bool {
    let service = &instance.service.value;
    let node = &instance.node.value;

    // A node-local backend has only the instances on the caller's node.
    if !is_near(selection, node.name.as_str()) {
        return false;
    }

    // The remaining conditions apply only to instances with the backend's scope tag, if it has one.
    if !backend.scope_tag.is_empty() && !service.tags.contains(&backend.scope_tag) {
        return true;
    }
    let address = if service.address.is_empty() { &node.address } else { &service.address };
    let is_listed =
        backend.endpoints.is_empty() || backend.endpoints.iter().any(|endpoint| endpoint.address == *address);
    if !is_listed || !backend.tags.iter().all(|tag| service.tags.contains(tag)) {
        return false;
    }

    // Callers connect to the public listener in front of the backend's port.
    if backend.port != 0 && origin.is_none() {
        let Some(public) = view.sidecar_ports(&node.name, service).get(&backend.port).copied() else { return false };
        if service.port_named(port) != Some(public) {
            let ports = vec![ServicePort { name: port.to_owned(), port: public, default: true }];
            instance.service.value = Service { port: public, ports, ..Service::clone(service) }.into();
        }
    }

    if backend.include_unhealthy {
        instance.checks.clear();
    }
    true
}

/// Keeps the instances that have the target's port and pass its prepared query and its subset, and adds their weights.
///
/// An unhealthy instance stays in the list, without a weight. Only a subset can set `only_passing`, the second argument
/// of `weighted`. An unknown query or an invalid filter selects no instances.
fn select(view: &StateView<'_>, target: &Target, mut instances: Vec<Instance>) -> Vec<(Instance, Option<u32>)> {
    if let Some(key) = target.instance {
        instances.retain(|instance| ring_key(instance) == key);
    }
    if !target.port.is_empty() {
        instances.retain(|instance| instance.service.value.port_named(&target.port).is_some());
    }
    if !target.query.is_empty() {
        let Ok(query) = queries::find(view, &target.query) else { return Vec::new() };
        instances.retain(|instance| instance.matches(&query));
        for instance in &mut instances {
            instance.checks.retain(|check| !query.ignore_check_ids.contains(&check.value.id));
        }
    }

    // The gateways of a peer choose the instances of its subsets.
    if target.subset.is_empty() || !target.peer.is_empty() {
        return weighted(instances, false);
    }

    let entry = view.config_entry(Kind::ServiceResolver, target.service.as_str());
    let resolver = entry.as_ref().and_then(|entry| entry.value.document::<ServiceResolver>());
    let Some(subset) = resolver.and_then(|resolver| resolver.subsets.get(&target.subset)) else {
        // An undefined subset may stand for an address of a `Destination`, which only terminating gateways serve.
        if destinations::endpoints(view, target).is_none() {
            return Vec::new();
        }
        return weighted(instances.into_iter().filter(is_terminating_gateway), false);
    };

    if !subset.filter.is_empty() {
        let Ok(filter) = Filter::parse(&subset.filter, &HEALTH_ROW) else { return Vec::new() };
        // A terminating gateway applies the filter to the instances behind it.
        instances.retain(|instance| {
            is_terminating_gateway(instance) || health_value(instance).is_ok_and(|row| filter.keep(&row))
        });
    }
    weighted(instances, subset.only_passing)
}

fn weighted(instances: impl IntoIterator<Item = Instance>, only_passing: bool) -> Vec<(Instance, Option<u32>)> {
    let weighted = |instance: Instance| {
        let weight = weight(&instance, only_passing);
        (instance, weight)
    };
    instances.into_iter().map(weighted).collect()
}

fn health_of(instance: &Instance) -> CheckStatus {
    health::aggregate(instance.checks.iter().map(|check| &*check.value))
}

/// The load balancing weight of an instance for its health status; `None` if proxies must not call the instance. With
/// `only_passing`, they call no instance in the state warning.
pub(crate) fn weight(instance: &Instance, only_passing: bool) -> Option<u32> {
    if instance.service.value.is_outbound_only() {
        return None;
    }
    let weights = instance.service.value.weights;
    let weight = match health_of(instance) {
        CheckStatus::Passing => weights.passing,
        CheckStatus::Warning if only_passing => 0,
        CheckStatus::Warning => weights.warning,
        CheckStatus::Critical => 0,
    };
    // Limit the load balancing weight of each endpoint, because Envoy requires that the sum of all weights fits into 32
    // bits.
    u32::try_from(weight.clamp(0, 65_535)).ok().filter(|weight| *weight > 0)
}

/// The address at which callers reach the port of a service instance with this name; empty: the default port.
///
/// # Errors
/// The instance has no usable address; the returned notice gives the reason.
pub(crate) fn place(service: &Service, node: &Node, port: &str) -> Result<Place, Notice> {
    place_in(Network::Lan, service, node, port)
}

pub(crate) fn place_in(network: Network, service: &Service, node: &Node, port: &str) -> Result<Place, Notice> {
    let refuse = |reason: String| Notice::new(format!("instance {} on {}", service.id, node.name), reason);
    let port = service.port_named(port);
    let port = port.ok_or_else(|| refuse("the instance has no port, so proxies do not call it".into()))?;
    let port = match ContainerPlaces::of(service).map(|places| places.published_for(port)) {
        None => port,
        Some(None) => return Err(refuse("the container does not publish the port".into())),
        Some(Some(published)) => match published.address {
            Some(ip) => return Ok(Place::Ip(ip, published.host_port)),
            None => published.host_port,
        },
    };

    let own = if service.address.is_empty() { &node.address } else { &service.address };
    let (address, port) = match network {
        Network::Lan => (own.as_str(), port),
        // The port of a tagged address stands for the default port; other ports keep their numbers.
        Network::Wan if port == service.port => service.wan_address(node),
        Network::Wan => (service.wan_address(node).0, port),
    };
    match address.parse() {
        Ok(ip) => Ok(Place::Ip(ip, port)),
        Err(_) if is_host_name(address) => Ok(Place::Name(address.to_owned(), port)),
        Err(_) => Err(refuse(format!(
            "the address {address:?} is neither an IP address nor a host name, so proxies do not call the instance"
        ))),
    }
}

fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        (1..=63).contains(&label.len()) && label.bytes().all(is_plain)
    };
    text.len() <= 253 && text.trim_end_matches('.').split('.').all(is_label)
}
