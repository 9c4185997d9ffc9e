//! Which Services select a pod, and to which of its ports they lead.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::Workload;
use super::ports::Ports;
use super::workload::port_number;
use crate::kubernetes::{Labels, Object, items, text};
use crate::names;

/// The Services by their namespace and the first pair of their selector, so that the Services of a pod are found
/// without a look at all.
#[derive(Default)]
pub(crate) struct ServiceIndex(BTreeMap<[String; 3], Vec<Arc<Object>>>);

impl ServiceIndex {
    pub(crate) fn of<'a>(services: impl Iterator<Item = &'a Arc<Object>>) -> Self {
        let mut index = Self::default();
        for service in services {
            if let Some((key, value)) = selector(service).next() {
                index
                    .0
                    .entry([service.namespace(), key, value].map(str::to_owned))
                    .or_default()
                    .push(Arc::clone(service));
            }
        }
        index
    }

    /// The Services that select a pod, from the oldest to the newest.
    pub(crate) fn selecting(&self, namespace: &str, labels: &Labels) -> Vec<&Object> {
        let candidates =
            labels.iter().filter_map(|(key, value)| self.0.get(&[namespace, key, value].map(str::to_owned)));
        let mut found: Vec<_> =
            candidates.flatten().map(|service| &**service).filter(|it| selects(it, labels)).collect();
        found.sort_by_cached_key(|service| service.age());
        found
    }
}

fn selector(service: &Object) -> impl Iterator<Item = (&str, &str)> {
    // Kubernetes ignores the selector of an ExternalName.
    let pairs = service.spec["selector"].as_object().filter(|_| service.spec["type"] != "ExternalName");
    pairs.into_iter().flatten().map(|(key, value)| (key.as_str(), text(value)))
}

/// Whether a Service selects the pods of its namespace with these labels.
pub(crate) fn selects(service: &Object, labels: &Labels) -> bool {
    selector(service).next().is_some()
        && selector(service).all(|(key, value)| labels.get(key).is_some_and(|it| it == value))
}

/// The TCP ports of a Service, each with its number.
pub(crate) fn tcp_ports(service: &Object) -> impl Iterator<Item = (u16, &Value)> {
    let ports = items(&service.spec["ports"]).iter().filter(|port| matches!(text(&port["protocol"]), "" | "TCP"));
    ports.filter_map(|port| Some((port_number(&port["port"])?, port)))
}

/// The first cluster IP of a Service; `None` if it is headless.
pub(crate) fn cluster_ip(service: &Object) -> Option<&str> {
    service.spec["clusterIP"].as_str().filter(|address| !matches!(*address, "" | "None"))
}

/// The cluster IPs of a Service, one for each of its address families.
pub(crate) fn cluster_ips(service: &Object) -> impl Iterator<Item = &str> {
    let further = items(&service.spec["clusterIPs"]).iter().skip(1).map(text);
    cluster_ip(service).into_iter().chain(further)
}

/// The addresses and host names of a Service's load balancer.
pub(crate) fn load_balancer(service: &Object) -> impl Iterator<Item = &str> {
    let ingress = items(&service.status["loadBalancer"]["ingress"]).iter();
    ingress.filter_map(|ingress| ingress["ip"].as_str().or_else(|| ingress["hostname"].as_str()))
}

pub(super) fn target(workload: &Workload, number: u16, port: &Value) -> Option<u16> {
    if port["targetPort"].is_null() { Some(number) } else { workload.declared_ports.resolve(&port["targetPort"]) }
}

/// How the ports of a Service lead to a pod that it selects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Selection {
    /// The name of the Service.
    pub(crate) service: String,
    /// For each port of the Service, its target and the tags of all sidecars that have this target.
    pub(crate) targets: BTreeMap<u16, (u16, Vec<String>)>,
    /// The Service's ports for whose targets the sidecar has no listener.
    pub(crate) closed_ports: Vec<u16>,
}

impl Selection {
    pub(crate) fn of(cluster: &str, service: &Object, workload: &Workload, ports: &Ports) -> Self {
        let mut selection =
            Self { service: service.name().to_owned(), targets: BTreeMap::new(), closed_ports: Vec::new() };
        let place = (cluster, service.namespace());
        for (number, port) in tcp_ports(service) {
            let Some(target) = target(workload, number, port) else { continue };
            if ports.has(target) {
                let of_name = port["targetPort"].as_str().map(|name| names::port_tag(place, name, target));
                let tags = selector(service).map(|(key, value)| names::label_tag(place, key, value)).chain(of_name);
                selection.targets.insert(number, (target, tags.collect()));
            } else if !workload.accepts_plain_text(target) {
                selection.closed_ports.push(number);
            }
        }
        selection
    }
}
