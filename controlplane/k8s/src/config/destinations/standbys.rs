//! The Services of linked clusters to which a Service fails over.

use weft_model::config_entry::{Backend, VirtualPort};

use super::Destinations;
use crate::config::entries::Entries;
use crate::kubernetes::Key;
use crate::kubernetes::api::Service;
use crate::names::{FAILOVER_ANNOTATION, REMOTE_LABEL};
use crate::pod::annotations::Annotations;

/// The items of the annotation, each `DATACENTER` or `DATACENTER/SERVICE`.
fn targets(service: &Service) -> impl Iterator<Item = (String, Key)> {
    Annotations(service.annotations()).list(FAILOVER_ANNOTATION).map(|item| {
        let (datacenter, name) = item.split_once('/').unwrap_or((item, service.name()));
        (datacenter.to_lowercase(), Key::new(service.namespace(), name))
    })
}

/// The ports with this number in the other clusters, each with its datacenter.
pub(super) fn remote_ports<'a>(
    entries: &'a Entries<'_>,
    service: &Service,
    number: u16,
) -> Vec<(String, &'a VirtualPort)> {
    let found = targets(service).filter_map(|target| {
        let port = entries.remote.get(&target)?.ports.iter().find(|port| port.port == number)?;
        Some((target.0, port))
    });
    found.collect()
}

/// The standbys of a port, whose calls start at the router only if `start_at` says so.
pub(super) fn backends(entries: &Entries<'_>, service: &Service, number: u16, start_at: &str) -> Vec<Backend> {
    let mut standbys = Vec::new();
    for (datacenter, port) in remote_ports(entries, service, number) {
        for backend in &port.backends {
            let standby = Backend {
                standby: true,
                datacenter: datacenter.clone(),
                start_at: if backend.start_at == Backend::ROUTER { start_at } else { &backend.start_at }.to_owned(),
                // Mesh gateways call only healthy instances, and none is on the caller's node.
                include_unhealthy: false,
                node_local: false,
                ..backend.clone()
            };
            if !standbys.contains(&standby) {
                standbys.push(standby);
            }
        }
    }
    standbys
}

impl Destinations<'_> {
    /// Whether linked clusters may call a Service.
    pub(super) fn is_offered(&self, service: &Service) -> bool {
        self.settings.is_linked
            && service.namespace() != self.settings.namespace
            && service.label(REMOTE_LABEL).is_none()
    }

    /// Why the annotation has no effect. It may name the own datacenter, so that all clusters can have the same manifest.
    pub(super) fn failover_fault(&self, entries: &Entries<'_>, service: &Service) -> Option<String> {
        if service.label(REMOTE_LABEL).is_some() {
            return None;
        }

        let mut remote = targets(service).filter(|(datacenter, _)| *datacenter != self.settings.datacenter);
        let why = remote.find_map(|target| {
            let (datacenter, key) = &target;
            if !self.settings.is_linked {
                return Some("this cluster is not linked to another: see \"weft k8s link\"".to_owned());
            }
            if service.cluster_ip().is_none() {
                return Some("a Service needs a cluster IP to fail over".to_owned());
            }

            let Some(found) = entries.remote.get(&target) else {
                let with_it = Vec::from_iter(
                    entries.remote.keys().filter(|(_, other)| other == key).map(|(name, _)| name.as_str()),
                );
                let hint =
                    if with_it.is_empty() { String::new() } else { format!("; it is in {}", with_it.join(" and ")) };
                return Some(format!(
                    "no linked datacenter named {datacenter:?} has the Service {key} in its mesh{hint}"
                ));
            };
            let missing =
                service.tcp_port_numbers().find(|number| found.ports.iter().all(|port| port.port != *number))?;
            Some(format!("the Service {key} in {datacenter} has no port {missing}"))
        })?;
        Some(format!("annotation {FAILOVER_ANNOTATION}: {why}"))
    }
}
