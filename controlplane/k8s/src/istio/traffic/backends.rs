//! Converts the destinations of a VirtualService into backends. A subset becomes a Service with a narrower selector.

use serde_json::{Value, json};

use super::destination_rule::subset_labels;
use super::static_backend;
use super::virtual_service::Route;
use crate::istio::field::Field;
use crate::istio::input::service_key;
use crate::istio::output::{Output, label};
use crate::kubernetes::Key;
use crate::kubernetes::api::{PortRef, Service};
use crate::kubernetes::resource::SERVICE;

/// The limit of the Gateway API.
const BACKENDS_MAX: usize = 16;

impl Route<'_> {
    /// One backend for each item of `route`.
    pub(super) fn backends(&self, route: &Field<'_>, output: &mut Output) -> Vec<Value> {
        let items = route.items();
        if !(1..=BACKENDS_MAX).contains(&items.len()) {
            route.report(&format!("expected 1 to {BACKENDS_MAX} destinations"));
        }

        let mut backends = Vec::new();
        for item in &items {
            let mut backend = self.backend(&item.get("destination"), output).unwrap_or_default();
            let weight = item.get("weight").number().unwrap_or(0);
            if items.len() > 1 {
                backend["weight"] = weight.into();
            }
            backends.push(backend);
        }
        backends
    }

    /// `None` if the destination was refused.
    pub(super) fn backend(&self, destination: &Field<'_>, output: &mut Output) -> Option<Value> {
        let subset = destination.get("subset");
        let subset_name = subset.text().unwrap_or_default();
        let chosen = destination.get("port").get("number").port();
        let host = destination.get("host");
        if self.input.host(&host).is_none()
            && let Some(key) = service_key(&host)
        {
            if let Some(port) = chosen
                && subset_name.is_empty()
            {
                host.note(&format!("the Service {key} is not in the input"));
                return Some(self.reference(&key, port, output));
            }

            host.report(&format!("the port or the subset depends on the Service {key}: add it to the input"));
            return None;
        }

        if self.gateway.is_some()
            && subset_name.is_empty()
            && self.input.host(&host).is_none()
            && let Some(entry) = static_backend::find(self.input, host.text().unwrap_or_default())
            && let Some((key, port)) = static_backend::print(self.input, &entry, &self.key.namespace, chosen, output)
        {
            return Some(self.reference(&key, port, output));
        }

        let service = self.input.require_host(&host)?;
        if service.spec.external_name.is_some() {
            destination.report("an ExternalName Service cannot be a backend");
            return None;
        }

        let ports: Vec<_> = service.tcp_port_numbers().collect();
        let port = chosen.or(if let [only] = ports[..] { Some(only) } else { self.port });
        let Some(port) = port.filter(|port| ports.contains(port)) else {
            destination.report(&format!("expected one of the ports {ports:?} of the Service {}", service.key()));
            return None;
        };

        let mut key = service.key();
        if !subset_name.is_empty() {
            let Some(name) = self.subset(service, subset_name, output) else {
                subset.refuse(&format!(
                    "expected one definition of {subset_name} as a part of {key} in the DestinationRules"
                ));
                return None;
            };
            key.name = name;
        }
        Some(self.reference(&key, port, output))
    }

    fn reference(&self, key: &Key, port: u16, output: &mut Output) -> Value {
        if self.gateway.is_some() {
            output.grant(&self.resource, &self.key.namespace, &SERVICE, key);
        }

        let mut backend = json!({"name": key.name, "port": port});
        if key.namespace != self.key.namespace {
            backend["namespace"] = json!(key.namespace);
        }
        backend
    }

    /// The name of the Service for a subset, which is added unless the input has it.
    fn subset(&self, service: &Service, subset: &str, output: &mut Output) -> Option<String> {
        let mut selector = service.pod_selector()?.clone();
        for (key, value) in subset_labels(self.input, service, subset)? {
            if *selector.entry(key).or_insert_with(|| value.clone()) != value {
                return None;
            }
        }

        let mut name = label(&format!("{}-{subset}", service.name()));
        while let Some(existing) = self.input.service(service.namespace(), &name) {
            if existing.pod_selector() == Some(&selector) && ports(existing) == ports(service) {
                return Some(name);
            }
            name = label(&format!("{name}-subset"));
        }

        let mut spec = json!({"selector": selector, "ports": ports(service)});
        if service.spec.publish_not_ready_addresses {
            spec["publishNotReadyAddresses"] = true.into();
        }
        Some(output.add(&SERVICE, &Key::new(service.namespace(), &name), spec))
    }
}

fn ports(service: &Service) -> Vec<Value> {
    let mut ports = Vec::new();
    for port in service.tcp_ports() {
        let target = match &port.target_port {
            Some(PortRef::Name(name)) => json!(name),
            Some(PortRef::Number(number)) => json!(number),
            None => json!(port.number),
        };
        ports.push(
            json!({"name": port.name, "port": port.number, "targetPort": target, "appProtocol": port.app_protocol}),
        );
    }
    ports
}
