//! The healthy endpoints of a discovery chain target.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use weft_model::catalog::{Locality, Node, Service, ServiceKind};
use weft_model::config_entry::{Kind, ServiceResolver};
use weft_model::discovery_chain::Target;
use weft_model::filter::{Filter, HEALTH_ROW};
use weft_model::health::{self, CheckStatus};
use weft_state::wire::health::health_value;
use weft_state::{Instance, StateView};

use crate::Notice;

/// The endpoints of a discovery chain target, sorted by address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    pub list: Vec<Endpoint>,
    /// The endpoints of the target whose address is a host name, which proxies resolve.
    pub names: Vec<Named>,
    /// Notices about healthy instances of the target that have no usable address.
    pub notices: Vec<Notice>,
}

/// One endpoint: the proxy of an instance, or the instance itself if it is Connect-native.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub ip: IpAddr,
    pub port: u16,
    /// The load balancing weight of the endpoint, at least 1.
    pub weight: u32,
    pub locality: Option<Locality>,
}

/// An endpoint whose address is a host name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Named {
    pub host: String,
    pub port: u16,
    /// The load balancing weight of the endpoint, at least 1.
    pub weight: u32,
    pub locality: Option<Locality>,
}

/// The address at which proxies call a service instance.
pub(crate) enum Place {
    Ip(IpAddr, u16),
    Name(String, u16),
}

/// The number of instances of a discovery chain target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InstanceCount {
    /// The instances that proxies call.
    pub healthy: usize,
    pub all: usize,
}

/// Counts the instances of `target`.
#[must_use]
pub fn count(view: &StateView<'_>, target: &Target) -> InstanceCount {
    let instances = instances(view, target);
    let is_called = |(instance, weight): &&(Instance, Option<u32>)| {
        weight.is_some() && place(&instance.service.value, &instance.node.value, &target.port).is_ok()
    };
    InstanceCount { healthy: instances.iter().filter(is_called).count(), all: instances.len() }
}

/// The endpoints of `target`: sidecars, Connect-native instances and terminating gateways that have no critical check.
#[must_use]
pub fn endpoints(view: &StateView<'_>, target: &Target) -> Endpoints {
    let mut notices = Vec::new();
    let instances = instances(view, target);
    if instances.is_empty() && !target.port.is_empty() {
        notices.extend(unknown_port(view, target));
    }
    collect(instances, target, notices)
}

/// The endpoints that a terminating gateway calls for `target`: the healthy instances of the service itself.
#[must_use]
pub fn outside_mesh(view: &StateView<'_>, target: &Target) -> Endpoints {
    let mut found = view.instances(&target.service);
    found.retain(|instance| instance.service.value.kind == ServiceKind::Typical);
    collect(select(view, target, found), target, Vec::new())
}

fn collect(instances: Vec<(Instance, Option<u32>)>, target: &Target, mut notices: Vec<Notice>) -> Endpoints {
    let mut by_address = BTreeMap::new();
    let mut by_name = BTreeMap::new();
    for (instance, weight) in instances {
        let Some(weight) = weight else { continue };
        let (service, node) = (&instance.service.value, &instance.node.value);
        match place(service, node, &target.port) {
            Ok(Place::Ip(ip, port)) => {
                by_address.entry((ip, port)).or_insert((weight, locality(service, node)));
            }
            Ok(Place::Name(host, port)) => {
                by_name.entry((host, port)).or_insert((weight, locality(service, node)));
            }
            Err(notice) => notices.push(notice),
        }
    }
    let endpoint = |((ip, port), (weight, locality))| Endpoint { ip, port, weight, locality };
    let named = |((host, port), (weight, locality))| Named { host, port, weight, locality };
    let list = by_address.into_iter().map(endpoint).collect();
    Endpoints { list, names: by_name.into_iter().map(named).collect(), notices }
}

/// A notice if the service has instances, but none with the port of the target.
fn unknown_port(view: &StateView<'_>, target: &Target) -> Option<Notice> {
    let instances = view.connect_instances(&target.service);
    let services = instances.iter().map(|instance| &instance.service.value);
    let names: BTreeSet<&str> = services
        .flat_map(|service| &service.ports)
        .map(|port| port.name.as_str())
        .filter(|name| !name.is_empty())
        .collect();
    if instances.is_empty() || names.contains(target.port.as_str()) {
        return None;
    }
    let known = match names.is_empty() {
        true => "it has no named ports".to_owned(),
        false => format!("its ports are {}", names.into_iter().collect::<Vec<_>>().join(", ")),
    };
    Some(Notice::new(format!("port {} of {}", target.port, target.service), format!("no instance has it; {known}")))
}

/// The locality of a service instance: its own, else that of its node.
pub(crate) fn locality(service: &Service, node: &Node) -> Option<Locality> {
    Locality::read(&service.meta).or_else(|| Locality::read(&node.meta))
}

/// The mesh instances of a discovery chain target, each with its load balancing weight; `None` if proxies must not call
/// it. A subset that the service's resolver does not define, or whose filter is invalid, has no instances.
fn instances(view: &StateView<'_>, target: &Target) -> Vec<(Instance, Option<u32>)> {
    select(view, target, view.connect_instances(&target.service))
}

/// Those of the instances `found` that belong to the target, with their weights.
fn select(view: &StateView<'_>, target: &Target, mut found: Vec<Instance>) -> Vec<(Instance, Option<u32>)> {
    found.retain(|instance| {
        let datacenter = &instance.node.value.datacenter;
        *datacenter == target.datacenter || datacenter.is_empty()
    });
    if !target.port.is_empty() {
        found.retain(|instance| instance.service.value.port_named(&target.port).is_some());
    }
    let mut only_passing = false;
    if !target.subset.is_empty() {
        let entry = view.config_entry(Kind::ServiceResolver, target.service.as_str());
        let resolver = entry.as_ref().and_then(|entry| entry.value.document::<ServiceResolver>());
        let subset = resolver.and_then(|resolver| resolver.subsets.get(&target.subset));
        let Some(subset) = subset else { return Vec::new() };
        if !subset.filter.is_empty() {
            let Ok(filter) = Filter::parse(&subset.filter, &HEALTH_ROW) else { return Vec::new() };
            // A terminating gateway applies the filter to the instances behind it.
            let is_gateway = |instance: &Instance| instance.service.value.kind == ServiceKind::TerminatingGateway;
            found.retain(|instance| is_gateway(instance) || health_value(instance).is_ok_and(|row| filter.keep(&row)));
        }
        only_passing = subset.only_passing;
    }
    let weighted = |instance: Instance| {
        let weight = weight(&instance, only_passing);
        (instance, weight)
    };
    found.into_iter().map(weighted).collect()
}

fn health_of(instance: &Instance) -> CheckStatus {
    health::aggregate(instance.checks.iter().map(|check| &*check.value))
}

/// The load balancing weight of an instance for its health status; `None` if proxies must not call the instance. With
/// `only_passing`, they call no instance in the state warning.
fn weight(instance: &Instance, only_passing: bool) -> Option<u32> {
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
    let refuse = |reason: String| Notice::new(format!("instance {} on {}", service.id, node.name), reason);
    let address = if service.address.is_empty() { &node.address } else { &service.address };
    let port = service.port_named(port);
    let port = port.ok_or_else(|| refuse("the instance has no port, so proxies do not call it".into()))?;
    match address.parse() {
        Ok(ip) => Ok(Place::Ip(ip, port)),
        Err(_) if is_host_name(address) => Ok(Place::Name(address.clone(), port)),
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
