//! The input of a conversion: Istio's objects, and the Services and workloads that their hosts and selectors name.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weft_model::names::namespace::DEFAULT;

use super::field::{Field, Source};
use super::output::CONVERTED_LABEL;
use super::{ConvertError, Options, Remark, Severity};
use crate::kubernetes::api::{PodSpec, PortRef, Service, ServicePort};
use crate::kubernetes::resource::GATEWAY_API;
use crate::kubernetes::{Key, Labels, Object};
use crate::lenient;
use crate::names::{GATEWAY_LABEL, INJECT_LABEL, NAMESPACE_KEY};
use crate::pod::annotations::SERVICE_NAME;
use crate::pod::{PROXY_CONTAINER, from_istio};

pub(super) const NETWORKING: &str = "networking.istio.io";
pub(super) const SECURITY: &str = "security.istio.io";

const ISTIO_PROXY: &str = "istio-proxy";
const CONVERTED_KINDS: [&str; 7] = [
    "VirtualService",
    "DestinationRule",
    "ServiceEntry",
    "Gateway",
    "AuthorizationPolicy",
    "PeerAuthentication",
    "RequestAuthentication",
];

pub(super) struct Input<'a> {
    pub(super) options: &'a Options,
    /// Istio's objects, the oldest first.
    pub(super) sources: Vec<Source>,
    pub(super) services: Vec<Service>,
    pub(super) workloads: Vec<Workload>,
    /// The Gateways of the Gateway API, which need no conversion, but can have Istio's policies.
    pub(super) api_gateways: Vec<Object>,
    /// The remarks about objects that are not Istio's.
    pub(super) remarks: Vec<Remark>,
    /// The namespaces that are known to be in neither mesh.
    unmeshed: BTreeSet<String>,
}

/// Pods with the same labels, account and ports.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Workload {
    pub(super) account: Key,
    pub(super) labels: Labels,
    pub(super) ports: Vec<Port>,
    /// Whether the pods run nothing but Istio's proxy.
    pub(super) is_gateway: bool,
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
    pub(super) fn has_labels(&self, selector: &Labels) -> bool {
        selector.iter().all(|(key, value)| self.labels.get(key) == Some(value))
    }

    pub(super) fn is_behind(&self, service: &Service) -> bool {
        self.account.namespace == service.namespace() && service.selects(&self.labels)
    }

    /// Adds the target of a Service's port.
    fn add_target(&mut self, port: &ServicePort) {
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

impl<'a> Input<'a> {
    pub(super) fn read(objects: Vec<Value>, options: &'a Options) -> Result<Self, ConvertError> {
        let mut input = Self {
            options,
            sources: Vec::new(),
            services: Vec::new(),
            workloads: Vec::new(),
            api_gateways: Vec::new(),
            remarks: Vec::new(),
            unmeshed: BTreeSet::new(),
        };
        for document in in_order(objects, &options.namespace)? {
            input.add(&document)?;
        }

        for workload in &mut input.workloads {
            for service in &input.services {
                if workload.is_behind(service) {
                    service.tcp_ports().for_each(|port| workload.add_target(port));
                }
            }
        }
        Ok(input)
    }

    fn add(&mut self, document: &Value) -> Result<(), ConvertError> {
        let title = title(document);
        let kind = text(&document["kind"]);
        let object: Object = weft_codec::json::from_value(document)
            .map_err(|error| ConvertError::Invalid { object: title.clone(), reason: format!("metadata: {error}") })?;

        match (group(document), kind) {
            (group, _) if group.ends_with(".istio.io") => {
                if object.namespace() != self.options.root_namespace {
                    self.unmeshed.remove(object.namespace());
                }
                let source = Source::new(kind, object.key(), document.clone());
                if !CONVERTED_KINDS.contains(&kind) {
                    source.root().skip();
                    source.root().get("kind").refuse("weft enforces nothing that objects of this kind restrict");
                }
                self.sources.push(source);
            }
            ("", "Namespace") => {
                if object.name() != DEFAULT && object.label(NAMESPACE_KEY) == Some(DEFAULT) {
                    return Err(ConvertError::Renamed { object: title, key: NAMESPACE_KEY });
                }
                if !asks_for_proxy(object.labels()) || object.name() == self.options.weft_namespace {
                    self.unmeshed.insert(object.name().to_owned());
                }
            }
            ("", "ServiceAccount") if object.namespace() != self.options.weft_namespace => {
                if object.annotation(SERVICE_NAME).is_some_and(|name| name != object.name()) {
                    return Err(ConvertError::Renamed { object: title, key: SERVICE_NAME });
                }
            }
            ("", "ConfigMap") if object.config_value("mesh").contains("REGISTRY_ONLY") => {
                let message = "to block unknown hosts as REGISTRY_ONLY does, set outside: deny in the resource Mesh";
                self.remark(Severity::NotConverted, &title, "data.mesh", message);
            }
            // The results of an earlier conversion are printed again.
            _ if object.label(CONVERTED_LABEL).is_some() => {}
            ("", "Service") => self.services.push(object.into_typed()),
            (GATEWAY_API, "Gateway") => self.api_gateways.push(object),
            ("", "Pod") => self.add_workload(&title, &object, document),
            (_, "CronJob") => self.add_workload(&title, &object, &object.spec["jobTemplate"]["spec"]["template"]),
            _ if CONVERTED_KINDS.contains(&kind) => {
                self.remark(Severity::NotConverted, &title, "apiVersion", "expected an API group of istio.io");
            }
            _ => self.add_workload(&title, &object, &object.spec["template"]),
        }
        Ok(())
    }

    /// Adds a pod, or the template of the pods of any kind of object.
    fn add_workload(&mut self, title: &str, object: &Object, pod: &Value) {
        let spec: PodSpec = lenient::decode(&pod["spec"]);
        let labels: Labels = lenient::decode(&pod["metadata"]["labels"]);
        if spec.containers.is_empty() || labels.contains_key(GATEWAY_LABEL) {
            return;
        }

        let is_gateway = spec.containers.iter().all(|container| container.name == ISTIO_PROXY);
        let mut has_proxy =
            asks_for_proxy(&labels) || labels.get(from_istio::INJECT).is_some_and(|value| value == "true");
        let mut ports = Vec::new();
        for container in spec.running_containers() {
            if [ISTIO_PROXY, PROXY_CONTAINER].contains(&container.name.as_str()) {
                has_proxy = true;
                continue;
            }
            for port in container.ports.iter().filter(|port| port.protocol.is_tcp()) {
                ports.push(Port { number: port.container_port, name: port.name.clone(), protocol: None });
            }
        }
        if has_proxy && !is_gateway {
            self.unmeshed.remove(object.namespace());
        }

        // Nobody sees the webhook's warnings about the pods that a controller creates.
        if !is_gateway && object.metadata.owner_references.is_none() && self.is_meshed(object.namespace()) {
            for warning in from_istio::warnings(&labels, &lenient::decode(&pod["metadata"]["annotations"])) {
                self.remark(Severity::Note, title, "metadata of the pods", &warning);
            }
        }

        // Kubernetes still accepts the deprecated field.
        let names = [text(&pod["spec"]["serviceAccountName"]), text(&pod["spec"]["serviceAccount"])];
        let account = Key::new(object.namespace(), names.into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT));
        let workload = Workload { account, labels, ports, is_gateway };
        if !self.workloads.contains(&workload) {
            self.workloads.push(workload);
        }
    }

    fn remark(&mut self, severity: Severity, object: &str, field: &str, message: &str) {
        self.remarks.push(Remark { severity, object: object.into(), field: field.into(), message: message.into() });
    }

    /// The specs of Istio's objects of a kind.
    pub(super) fn specs(&self, kind: &str) -> Vec<Field<'_>> {
        self.sources.iter().filter(|source| source.kind == kind).map(Source::spec).collect()
    }

    pub(super) fn is_meshed(&self, namespace: &str) -> bool {
        !self.unmeshed.contains(namespace)
    }

    /// The workloads that will have a proxy of weft, by their accounts.
    pub(super) fn accounts(&self) -> BTreeMap<&Key, Vec<&Workload>> {
        let mut accounts = BTreeMap::<_, Vec<_>>::new();
        for workload in &self.workloads {
            if !workload.is_gateway && self.is_meshed(&workload.account.namespace) {
                accounts.entry(&workload.account).or_default().push(workload);
            }
        }
        accounts
    }

    pub(super) fn service(&self, namespace: &str, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.namespace() == namespace && service.name() == name)
    }

    /// The Service that a host names. Istio completes only names without a dot.
    pub(super) fn host(&self, host: &Field<'_>) -> Option<&Service> {
        match host.text()?.split('.').collect::<Vec<_>>()[..] {
            [name] => self.service(host.namespace(), name),
            [name, namespace, "svc", _, ..] => self.service(namespace, name),
            _ => None,
        }
    }

    /// Like [`Self::host`], and refuses any other host.
    pub(super) fn require_host(&self, host: &Field<'_>) -> Option<&Service> {
        let service = self.host(host);
        if service.is_none() {
            let name = host.text().unwrap_or_default();
            host.refuse(&format!(
                "{name:?} is not a Service in the input; wildcards and outside hosts are not supported"
            ));
        }
        service
    }
}

/// Keeps the last of the objects with the same name. Namespaces come first, and the rest by age, with new objects last.
fn in_order(objects: Vec<Value>, namespace: &str) -> Result<Vec<Value>, ConvertError> {
    let mut by_name = BTreeMap::<String, Value>::new();
    for (position, mut document) in objects.into_iter().enumerate() {
        if text(&document["metadata"]["name"]).is_empty() {
            // A Kustomization has no name, and that of a Job can be generated.
            if group(&document).ends_with(".istio.io") {
                return Err(ConvertError::Invalid {
                    object: title(&document),
                    reason: "metadata.name is missing".into(),
                });
            }
            if !document["metadata"].is_object() {
                continue;
            }
            document["metadata"]["name"] = format!("{}{position}", text(&document["metadata"]["generateName"])).into();
        }
        if text(&document["metadata"]["namespace"]).is_empty() && document["kind"] != "Namespace" {
            document["metadata"]["namespace"] = namespace.into();
        }
        by_name.insert(format!("{} {}", group(&document), title(&document)), document);
    }

    let mut by_age = BTreeMap::<String, Value>::new();
    for (name, document) in by_name {
        let created = document["metadata"]["creationTimestamp"].as_str().unwrap_or("new");
        let age = if document["kind"] == "Namespace" { "" } else { created };
        by_age.insert(format!("{age} {name}"), document);
    }
    Ok(by_age.into_values().collect())
}

/// Whether the labels of a namespace or a pod put it into either mesh.
fn asks_for_proxy(labels: &Labels) -> bool {
    let keys = ["istio-injection", "istio.io/rev", "istio.io/dataplane-mode", INJECT_LABEL];
    keys.iter().filter_map(|key| labels.get(*key)).any(|value| value != "disabled" && value != "none")
}

fn title(document: &Value) -> String {
    let metadata = &document["metadata"];
    format!("{} {}", text(&document["kind"]), Key::new(text(&metadata["namespace"]), text(&metadata["name"])))
}

fn group(document: &Value) -> &str {
    text(&document["apiVersion"]).split_once('/').map_or("", |(group, _)| group)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
