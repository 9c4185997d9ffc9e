//! The pods in the input, with what Istio's selectors and policies see of them.

use serde_json::Value;
use weft_model::names::namespace::DEFAULT;

use super::ObjectName;
use super::injection::{ISTIO_PROXY, Injection, Proxy};
use super::input::text;
use crate::kubernetes::api::{PodSpec, PortRef, Service, ServicePort};
use crate::kubernetes::{Key, Labels, Object};
use crate::lenient;
use crate::names::GATEWAY_LABEL;
use crate::pod::PROXY_CONTAINER;

/// Pods with the same labels, account and ports.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Workload {
    pub(super) account: Key,
    pub(super) labels: Labels,
    pub(super) ports: Vec<Port>,
    /// Whether the pods run nothing but Istio's proxy.
    pub(super) is_gateway: bool,
    pub(super) proxy: Proxy,
    /// The object in which users define the pods; `None` if a controller derives them from one that is not in the input.
    pub(super) owner: Option<ObjectName>,
}

#[derive(Clone, PartialEq)]
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) name: String,
    /// `None` if no Service leads to the port.
    pub(super) protocol: Option<Protocol>,
}

/// What a Service declares about a port.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    /// HTTP, with weft's name for its variant.
    Http(&'static str),
    Tcp,
    /// Istio detects the protocol of each connection.
    Undeclared,
}

impl Protocol {
    pub(super) fn of(port: &ServicePort) -> Self {
        let declared = port.app_protocol.as_deref().or(port.name.split('-').next()).unwrap_or_default();
        match declared.to_lowercase().as_str() {
            "http" => Self::Http("http"),
            "http2" | "kubernetes.io/h2c" => Self::Http("http2"),
            "grpc" => Self::Http("grpc"),
            "tcp" | "tls" | "https" | "mongo" | "mysql" | "redis" => Self::Tcp,
            _ => Self::Undeclared,
        }
    }
}

impl Workload {
    /// Reads a pod, or the template of an object's pods; `None` if it has no containers, or is a gateway of weft.
    pub(super) fn read(kind: &str, object: &Object, pod: &Value, injection: Injection) -> Option<Self> {
        let spec: PodSpec = lenient::decode(&pod["spec"]);
        let labels: Labels = lenient::decode(&pod["metadata"]["labels"]);
        if spec.containers.is_empty() || labels.contains_key(GATEWAY_LABEL) {
            return None;
        }

        let mut ports = Vec::new();
        for container in spec.running_containers() {
            if [ISTIO_PROXY, PROXY_CONTAINER].contains(&container.name.as_str()) {
                continue;
            }
            for port in container.ports.iter().filter(|port| port.protocol.is_tcp()) {
                ports.push(Port { number: port.container_port, name: port.name.clone(), protocol: None });
            }
        }

        // Kubernetes still accepts the deprecated field.
        let names = [text(&pod["spec"]["serviceAccountName"]), text(&pod["spec"]["serviceAccount"])];
        let account = Key::new(object.namespace(), names.into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT));
        let is_derived = object.metadata.owner_references.as_ref().is_some_and(|owners| !owners.is_empty());
        Some(Self {
            account,
            ports,
            is_gateway: spec.containers.iter().all(|container| container.name == ISTIO_PROXY),
            proxy: injection.proxy(&spec, &labels, &lenient::decode(&pod["metadata"]["annotations"])),
            owner: if is_derived { None } else { Some(ObjectName::new(kind, &object.key())) },
            labels,
        })
    }

    /// Whether the pods run an application behind a proxy.
    pub(super) fn is_meshed(&self) -> bool {
        self.proxy == Proxy::Present && !self.is_gateway
    }

    /// A Job that opts out, such as a migration, often has the labels of the application that it belongs to.
    pub(super) fn is_opted_out_job(&self) -> bool {
        let is_job = self.owner.as_ref().is_some_and(|owner| ["Job", "CronJob"].contains(&owner.kind.as_str()));
        is_job && matches!(self.proxy, Proxy::OptedOut | Proxy::SkippedByBoth)
    }

    pub(super) fn has_labels(&self, selector: &Labels) -> bool {
        selector.iter().all(|(key, value)| self.labels.get(key) == Some(value))
    }

    pub(super) fn is_behind(&self, service: &Service) -> bool {
        self.account.namespace == service.namespace() && service.selects(&self.labels)
    }

    /// Adds the target of a Service's port.
    pub(super) fn add_target(&mut self, port: &ServicePort) {
        let number = match &port.target_port {
            Some(PortRef::Number(number)) => Some(*number),
            Some(PortRef::Name(name)) => self.ports.iter().find(|own| own.name == *name).map(|own| own.number),
            None => Some(port.number),
        };
        let Some(number) = number else { return };

        let protocol = Some(Protocol::of(port));
        match self.ports.iter_mut().find(|own| own.number == number) {
            Some(own) if own.protocol.is_none() || own.protocol == protocol => own.protocol = protocol,
            Some(own) => own.protocol = Some(Protocol::Undeclared),
            None => self.ports.push(Port { number, name: String::new(), protocol }),
        }
    }
}

/// Gives derived pods the owner of the most specific template that fits them, such as a Deployment's.
pub(super) fn find_owners(workloads: &mut [Workload]) {
    let mut templates = workloads.to_vec();
    templates.retain(|template| {
        template.owner.as_ref().is_some_and(|owner| owner.kind != "Pod") && !template.labels.is_empty()
    });

    for workload in workloads.iter_mut().filter(|workload| workload.owner.is_none()) {
        let fitting = templates
            .iter()
            .filter(|template| template.account == workload.account && workload.has_labels(&template.labels));
        workload.owner =
            fitting.max_by_key(|template| template.labels.len()).and_then(|template| template.owner.clone());
    }
}

/// The port of the pods to which a port of a Service leads.
pub(super) fn target_port(port: &ServicePort) -> PortRef {
    port.target_port.clone().unwrap_or(PortRef::Number(port.number))
}
