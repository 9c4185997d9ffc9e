//! The input of a conversion: Istio's objects, and the Services and workloads that their hosts and selectors name.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::names::namespace::DEFAULT;

use super::field::{Field, Source};
use super::injection::{Injection, Proxy, patch_command};
use super::mesh_config::{MeshConfig, installed_gateways};
use super::output::CONVERTED_LABEL;
use super::workload::{Workload, find_owners};
use super::{ConvertError, ObjectName, Options, Remark, Severity};
use crate::kubernetes::api::Service;
use crate::kubernetes::resource::GATEWAY_API;
use crate::kubernetes::{Key, Labels, Object};
use crate::lenient;
use crate::names::NAMESPACE_KEY;
use crate::pod::annotations::{INJECT, SERVICE_NAME};
use crate::pod::from_istio;

pub(super) const NETWORKING: &str = "networking.istio.io";
/// The class of Istio's Gateways and Ingresses.
pub(super) const ISTIO_CLASS: &str = "istio";
pub(super) const SECURITY: &str = "security.istio.io";

const SECURITY_KINDS: [&str; 3] = ["AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication"];
const TRAFFIC_KINDS: [&str; 5] = ["VirtualService", "DestinationRule", "ServiceEntry", "Gateway", "Sidecar"];
/// The kinds that change no call, each with what replaces it.
const NEEDLESS_KINDS: [(&str, &str); 3] = [
    ("Telemetry", "weft always has metrics; for access logs and traces, set accessLogs and tracing in ProxyDefaults"),
    ("ProxyConfig", "it tunes Istio's Envoy; weft's chart and pod annotations size the proxies"),
    ("IstioOperator", "it installs Istio; the converter reads its mesh configuration and its ingress gateways"),
];

pub(super) struct Input<'a> {
    pub(super) options: &'a Options,
    pub(super) mesh: MeshConfig,
    /// The namespace whose policies apply to the whole mesh.
    pub(super) root_namespace: String,
    /// Istio's objects, the oldest first.
    pub(super) sources: Vec<Source>,
    pub(super) services: Vec<Service>,
    /// The ServiceAccounts that no conversion has printed.
    pub(super) service_accounts: BTreeMap<Key, Value>,
    pub(super) workloads: Vec<Workload>,
    /// The Gateways of the Gateway API, which need no conversion, but can have Istio's policies.
    pub(super) api_gateways: Vec<Object>,
    /// The remarks about objects that are not Istio's.
    pub(super) remarks: Vec<Remark>,
    namespaces: BTreeMap<String, Injection>,
}

impl<'a> Input<'a> {
    pub(super) fn read(objects: Vec<Value>, options: &'a Options) -> Result<Self, ConvertError> {
        let mut documents = in_order(objects, options)?;
        let mut mesh = MeshConfig::default();
        for document in &documents {
            mesh.add(document).map_err(|reason| ConvertError::Invalid { object: title(document), reason })?;
        }
        for document in &mut documents {
            mesh.add_default_export(document);
        }

        let mut input = Self {
            options,
            root_namespace: mesh.root_namespace.clone().unwrap_or_else(|| options.root_namespace.clone()),
            mesh,
            sources: Vec::new(),
            services: Vec::new(),
            service_accounts: BTreeMap::new(),
            workloads: Vec::new(),
            api_gateways: Vec::new(),
            remarks: Vec::new(),
            namespaces: BTreeMap::new(),
        };
        for document in &documents {
            input.add(document)?;
        }

        find_owners(&mut input.workloads);
        for workload in &mut input.workloads {
            for service in &input.services {
                if workload.is_behind(service) {
                    service.tcp_ports().for_each(|port| workload.add_target(port));
                }
            }
        }
        input.remark_on_api_gateways();
        input.presume_labels();
        input.remark_on_opt_outs();
        Ok(input)
    }

    fn add(&mut self, document: &Value) -> Result<(), ConvertError> {
        let title = title(document);
        let kind = text(&document["kind"]);
        let object: Object = weft_codec::json::from_value(document)
            .map_err(|error| ConvertError::Invalid { object: title.clone(), reason: format!("metadata: {error}") })?;

        let is_converted_kind = SECURITY_KINDS.contains(&kind) || TRAFFIC_KINDS.contains(&kind);
        match (group(document), kind) {
            (group, _) if group.ends_with(".istio.io") => {
                let source = Source::new(kind, object.key(), document.clone());
                if let Some((_, why)) = NEEDLESS_KINDS.iter().find(|(needless, _)| *needless == kind) {
                    source.skip_as_needless(why);
                } else if !is_converted_kind {
                    source.root().skip();
                    source.root().get("kind").refuse("weft enforces nothing that objects of this kind restrict");
                }
                self.sources.push(source);
            }
            ("", "Namespace") => {
                if object.name() != DEFAULT && object.label(NAMESPACE_KEY) == Some(DEFAULT) {
                    return Err(ConvertError::Renamed { object: title, key: NAMESPACE_KEY });
                }
                self.namespaces.insert(object.name().to_owned(), Injection::of(&object));
            }
            ("", "ServiceAccount") if object.namespace() != self.options.weft_namespace => {
                if object.annotation(SERVICE_NAME).is_some_and(|name| name != object.name()) {
                    return Err(ConvertError::Renamed { object: title, key: SERVICE_NAME });
                }
                if object.label(CONVERTED_LABEL).is_none() {
                    self.service_accounts.insert(object.key(), document.clone());
                }
            }
            // The results of an earlier conversion are printed again.
            _ if object.label(CONVERTED_LABEL).is_some() => {}
            ("", "Service") => self.services.push(object.into_typed()),
            (GATEWAY_API, "Gateway") => {
                if matches!(object.spec["gatewayClassName"].as_str(), Some("istio" | "weft")) {
                    self.api_gateways.push(object);
                }
            }
            ("networking.k8s.io", "Ingress") if has_class(document, ISTIO_CLASS) => {
                let message = "give it the class weft; the policies of Istio's gateway will not apply to it";
                self.remark(Severity::NotConverted, &title, "spec.ingressClassName", message);
            }
            ("", "Pod") => self.add_workload(kind, &object, document),
            (_, "CronJob") => self.add_workload(kind, &object, &object.spec["jobTemplate"]["spec"]["template"]),
            _ if is_converted_kind => {
                self.remark(Severity::NotConverted, &title, "apiVersion", "expected an API group of istio.io");
            }
            _ => self.add_workload(kind, &object, &object.spec["template"]),
        }
        Ok(())
    }

    /// Adds a pod, or the template of the pods of any kind of object.
    fn add_workload(&mut self, kind: &str, object: &Object, pod: &Value) {
        let Some(workload) = Workload::read(kind, object, pod, self.injection(object.namespace())) else { return };

        // Nobody sees the webhook's warnings about the pods that a controller creates.
        if let Some(owner) = &workload.owner
            && workload.is_meshed()
        {
            let mut labels = workload.labels.clone();
            let mut annotations: Labels = lenient::decode(&pod["metadata"]["annotations"]);
            // The label of the namespace replaces a pod's request for a proxy.
            labels.remove(from_istio::INJECT);
            annotations.remove(from_istio::INJECT);
            for warning in from_istio::warnings(&labels, &annotations) {
                self.remark(Severity::Note, &owner.to_string(), "metadata of the pods", &warning);
            }
        }

        if !self.workloads.contains(&workload) {
            self.workloads.push(workload);
        }
    }

    fn injection(&self, namespace: &str) -> Injection {
        if namespace == self.options.weft_namespace {
            return Injection::OFF;
        }
        let known = self.namespaces.get(namespace).copied();
        let mut injection = known.unwrap_or_else(|| Injection::presumed(namespace, &self.root_namespace));
        if self.mesh.injects_by_default {
            injection.sidecars.get_or_insert(true);
        }
        injection
    }

    /// Takes a namespace in a file for labelled if its own policies select its pods and none of them asks for a proxy.
    /// Many installations add the label with `kubectl label`, and dropping their policies would open the namespace.
    fn presume_labels(&mut self) {
        let mut presumed = BTreeSet::new();
        for spec in SECURITY_KINDS.into_iter().flat_map(|kind| self.specs(kind)) {
            let namespace = spec.namespace();
            let selector = spec.get("selector").get("matchLabels").labels();
            let is_mesh_wide = namespace == self.root_namespace && selector.is_empty();
            if is_mesh_wide
                || self.injection(namespace).is_certain
                || self.accounts().keys().any(|account| account.namespace == namespace)
            {
                continue;
            }

            let mut own = self.workloads.iter().filter(|workload| workload.account.namespace == namespace);
            if own.any(|workload| workload.proxy == Proxy::NoLabel && workload.has_labels(&selector)) {
                presumed.insert(namespace.to_owned());
            }
        }

        for workload in &mut self.workloads {
            if workload.proxy == Proxy::NoLabel && presumed.contains(&workload.account.namespace) {
                workload.proxy = Proxy::Present;
            }
        }
        for namespace in presumed {
            let message = "the namespace has policies but no label for injection, so the converter assumes that a command \
                           adds it; if the pods have no proxy, do not label the namespace for weft either";
            self.remark(Severity::Note, &format!("Namespace {namespace}"), "metadata.labels", message);
        }
    }

    fn remark_on_api_gateways(&mut self) {
        for key in self.api_gateways.iter().map(Object::key).collect::<Vec<_>>() {
            if !self.injection(&key.namespace).is_on() && key.namespace != self.options.weft_namespace {
                let message = "weft serves only the Gateways of meshed namespaces, so label this one too";
                self.remark(Severity::Note, &format!("Gateway {key}"), "metadata.namespace", message);
            }
        }
    }

    fn remark_on_opt_outs(&mut self) {
        let derived = self.workloads_to_keep_out().into_iter().filter(|workload| workload.owner.is_none());
        for account in derived.map(|workload| workload.account.clone()).collect::<BTreeSet<_>>() {
            let message = format!(
                "an operator's pods with this account have no proxy of Istio: let it annotate them with {INJECT}=false"
            );
            self.remark(Severity::Note, &format!("ServiceAccount {account}"), "metadata of the pods", &message);
        }

        let patch = json!({"metadata": {"annotations": {INJECT: "false"}}});
        for owner in self.opt_outs().into_iter().cloned().collect::<Vec<_>>() {
            let step = patch_command(&owner, &patch).unwrap_or_else(|| format!("annotate them with {INJECT}=false"));
            let message = format!(
                "no policy applies to these pods, because they have no proxy of Istio. weft would give them a proxy, an \
                 identity and the policies of their account, so keep them out before you label the namespace: {step}"
            );
            self.remark(Severity::Note, &owner.to_string(), "metadata of the pods", &message);
        }
    }

    fn remark(&mut self, severity: Severity, object: &str, field: &str, message: &str) {
        self.remarks.push(Remark { severity, object: object.into(), field: field.into(), message: message.into() });
    }

    /// The specs of Istio's objects of a kind.
    pub(super) fn specs(&self, kind: &str) -> Vec<Field<'_>> {
        self.sources.iter().filter(|source| source.kind == kind).map(Source::spec).collect()
    }

    /// Whether pods of the namespace have a proxy, or may have one.
    pub(super) fn is_meshed(&self, namespace: &str) -> bool {
        self.injection(namespace).is_on() || self.meshed_namespaces().contains(namespace)
    }

    /// The namespaces that certainly need weft's label.
    pub(super) fn meshed_namespaces(&self) -> BTreeSet<&str> {
        let labelled = self.namespaces.keys().filter(|name| self.injection(name).is_on());
        let mut names: BTreeSet<_> = labelled.map(String::as_str).collect();
        names.extend(self.accounts().into_keys().map(|account| account.namespace.as_str()));
        names.extend(self.api_gateways.iter().map(Object::namespace));
        names.remove(self.options.weft_namespace.as_str());
        names
    }

    pub(super) fn opt_outs(&self) -> BTreeSet<&ObjectName> {
        self.workloads_to_keep_out().into_iter().filter_map(|workload| workload.owner.as_ref()).collect()
    }

    /// The pods that weft would give a proxy, although they have none in Istio.
    fn workloads_to_keep_out(&self) -> Vec<&Workload> {
        let meshed = self.meshed_namespaces();
        let outside =
            self.workloads.iter().filter(|workload| matches!(workload.proxy, Proxy::NoLabel | Proxy::OptedOut));
        outside.filter(|workload| meshed.contains(workload.account.namespace.as_str())).collect()
    }

    /// The workloads that will have a proxy of weft, by their accounts.
    pub(super) fn accounts(&self) -> BTreeMap<&Key, Vec<&Workload>> {
        let mut accounts = BTreeMap::<_, Vec<_>>::new();
        for workload in &self.workloads {
            if workload.is_meshed() && workload.account.namespace != self.options.weft_namespace {
                accounts.entry(&workload.account).or_default().push(workload);
            }
        }
        accounts
    }

    pub(super) fn service(&self, namespace: &str, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.namespace() == namespace && service.name() == name)
    }

    /// The Service that a host names.
    pub(super) fn host(&self, host: &Field<'_>) -> Option<&Service> {
        let key = service_key(host)?;
        self.service(&key.namespace, &key.name)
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

/// The name of the Service that a host names, whether or not it exists. Istio completes only names without a dot.
pub(super) fn service_key(host: &Field<'_>) -> Option<Key> {
    let key = match host.text()?.split('.').collect::<Vec<_>>()[..] {
        [name] => Key::new(host.namespace(), name),
        [name, namespace, "svc", _, ..] => Key::new(namespace, name),
        _ => return None,
    };
    crate::names::is_label(&key.name).then_some(key)
}

/// Keeps the last of the objects with the same name. Namespaces come first, and the rest by age, with new objects last.
fn in_order(objects: Vec<Value>, options: &Options) -> Result<Vec<Value>, ConvertError> {
    let operators = objects.iter().filter(|document| document["kind"] == "IstioOperator");
    let installed: Vec<_> =
        operators.flat_map(|operator| installed_gateways(operator, &options.root_namespace)).collect();

    let mut by_name = BTreeMap::<String, Value>::new();
    for (position, mut document) in installed.into_iter().chain(objects).enumerate() {
        // The input of `istioctl` needs no name.
        if document["kind"] == "IstioOperator" && document["metadata"]["name"].is_null() {
            document["metadata"] = json!({"name": format!("unnamed-{position}"), "namespace": options.root_namespace});
        }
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
            document["metadata"]["namespace"] = options.namespace.as_str().into();
        }
        lenient::fill_empty_values(&mut document["metadata"]);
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

pub(super) fn has_class(ingress: &Value, class: &str) -> bool {
    ingress["spec"]["ingressClassName"] == class
        || ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"] == class
}

fn title(document: &Value) -> String {
    let metadata = &document["metadata"];
    format!("{} {}", text(&document["kind"]), Key::new(text(&metadata["namespace"]), text(&metadata["name"])))
}

fn group(document: &Value) -> &str {
    text(&document["apiVersion"]).split_once('/').map_or("", |(group, _)| group)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The item of a collection that has exactly one.
pub(super) fn only<T>(collection: impl IntoIterator<Item = T>) -> Option<T> {
    let mut items = collection.into_iter();
    let first = items.next()?;
    if items.next().is_none() { Some(first) } else { None }
}
