//! Which Services select a pod, and to which of its ports they lead.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Workload;
use super::ports::Ports;
use crate::kubernetes::Labels;
use crate::kubernetes::api::{PortRef, Service, ServicePort};
use crate::names;

/// The Services by their namespace and the first pair of their selector, so that the Services of a pod are found
/// without a look at all.
#[derive(Default)]
pub(crate) struct ServiceIndex(BTreeMap<[String; 3], Vec<Arc<Service>>>);

impl ServiceIndex {
    pub(crate) fn of<'a>(services: impl Iterator<Item = &'a Arc<Service>>) -> Self {
        let mut index = Self::default();
        for service in services {
            if let Some((key, value)) = service.pod_selector().and_then(Labels::first_key_value) {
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
    pub(crate) fn selecting(&self, namespace: &str, labels: &Labels) -> Vec<&Service> {
        let candidates =
            labels.iter().filter_map(|(key, value)| self.0.get(&[namespace, key, value].map(str::to_owned)));
        let mut found: Vec<_> =
            candidates.flatten().map(|service| &**service).filter(|service| service.selects(labels)).collect();
        found.sort_by_cached_key(|service| service.age());
        found
    }
}

/// The port of a pod to which a port of a Service leads; `None` if the pod has no port with the target's name.
pub(crate) fn target(workload: &Workload, port: &ServicePort) -> Option<u16> {
    match &port.target_port {
        Some(target) => workload.declared_ports.resolve(target),
        None => Some(port.number),
    }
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
    pub(crate) fn of(cluster: &str, service: &Service, workload: &Workload, ports: &Ports) -> Self {
        let mut selection =
            Self { service: service.name().to_owned(), targets: BTreeMap::new(), closed_ports: Vec::new() };
        let place = (cluster, service.namespace());
        for port in service.tcp_ports() {
            let Some(target) = target(workload, port) else { continue };
            if ports.has(target) {
                let labels = service.pod_selector().into_iter().flatten();
                let mut tags: Vec<_> = labels.map(|(key, value)| names::label_tag(place, key, value)).collect();
                if let Some(PortRef::Name(name)) = &port.target_port {
                    tags.push(names::port_tag(place, name, target));
                }
                selection.targets.insert(port.number, (target, tags));
            } else if !workload.accepts_plain_text(target) {
                selection.closed_ports.push(port.number);
            }
        }
        selection
    }
}
