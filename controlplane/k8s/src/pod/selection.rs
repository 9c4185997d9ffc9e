//! Which Services select a pod, and to which of its ports they lead.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::Workload;
use super::workload::port_number;
use crate::kubernetes::watch::Table;
use crate::kubernetes::{Labels, Object, items, text};

/// The Services by their namespace and the first pair of their selector, so that the Services of a pod are found
/// without a look at all.
#[derive(Default)]
pub(crate) struct ServiceIndex(BTreeMap<[String; 3], Vec<Arc<Object>>>);

impl ServiceIndex {
    pub(crate) fn of(services: &Table<Object>) -> Self {
        let mut index = Self::default();
        for service in services.values() {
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
        found.sort_by_key(|service| service.age());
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

/// The cluster IP of a Service; `None` if it is headless.
pub(crate) fn cluster_ip(service: &Object) -> Option<&str> {
    service.spec["clusterIP"].as_str().filter(|address| !matches!(*address, "" | "None"))
}

/// The addresses and host names of a Service's load balancer.
pub(crate) fn load_balancer(service: &Object) -> impl Iterator<Item = &str> {
    let ingress = items(&service.status["loadBalancer"]["ingress"]).iter();
    ingress.filter_map(|ingress| ingress["ip"].as_str().or_else(|| ingress["hostname"].as_str()))
}

/// The ports of a pod's instance.
pub(crate) struct Ports {
    /// Names and numbers, in the order of the sidecar's ports. Empty for a pod that only calls others.
    pub(crate) all: Vec<(String, u16)>,
    /// The port that callers reach unless they ask for another one; 0 if there is none.
    pub(crate) default: u16,
}

impl Ports {
    /// The default port is the one that the annotation has chosen, else the first target of the Service with the name
    /// of the pod's service or of the oldest one, else the first port of the containers.
    pub(crate) fn of(workload: &Workload, name: &str, services: &[&Object]) -> Self {
        let service = services.iter().find(|service| service.name() == name).or(services.first());
        let first = service.and_then(|service| tcp_ports(service).next()).filter(|_| !workload.has_chosen_ports);
        let target = first.and_then(|(number, port)| target(workload, number, port));
        let all = match target {
            // Containers need not declare the ports that they listen on.
            Some(target) if workload.ports.len() <= 1 => vec![(target.to_string(), target)],
            Some(_) | None => workload.ports.clone(),
        };
        let numbers = || all.iter().map(|(_, number)| *number);
        let default = numbers().find(|number| Some(*number) == target).or_else(|| numbers().next()).unwrap_or_default();
        Self { all, default }
    }

    /// The names of the ports besides the default one.
    pub(crate) fn others(&self) -> Vec<String> {
        self.all.iter().filter(|(_, number)| *number != self.default).map(|(name, _)| name.clone()).collect()
    }
}

fn target(workload: &Workload, number: u16, port: &Value) -> Option<u16> {
    if port["targetPort"].is_null() { Some(number) } else { workload.declared_ports.resolve(&port["targetPort"]) }
}

/// How the ports of a Service lead to a pod that it selects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Selection {
    /// The name of the Service.
    pub(crate) service: String,
    /// The Service's ports whose target is the pod's default port.
    pub(crate) default_ports: Vec<u16>,
    /// The Service's ports that do not lead to their targets. A proxy sends a call to the pod's port with the called number,
    /// or else to its default port.
    pub(crate) misdirected_ports: Vec<u16>,
}

impl Selection {
    pub(crate) fn of(service: &Object, workload: &Workload, ports: &Ports) -> Self {
        let mut selection =
            Self { service: service.name().to_owned(), default_ports: Vec::new(), misdirected_ports: Vec::new() };
        for (number, port) in tcp_ports(service) {
            let Some(target) = target(workload, number, port) else { continue };
            let reached = if ports.all.iter().any(|port| port.1 == number) { number } else { ports.default };
            if target == ports.default {
                selection.default_ports.push(number);
            }
            if target != reached && cluster_ip(service).is_some() {
                selection.misdirected_ports.push(number);
            }
        }
        selection
    }
}
