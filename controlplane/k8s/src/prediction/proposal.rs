//! The cluster after proposed objects were applied, and after each workload has started a new pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weft_model::config_entry::InlineCertificate;
use weft_model::settings::Release;

use crate::cluster::Cluster;
use crate::config::entries::Stored;
use crate::config::kinds::GROUP;
use crate::gateway_api::ingress::CHART_CLASS;
use crate::gateway_api::{Certificates, needed_certificates};
use crate::http::Error;
use crate::kubernetes::api::{PodObject, PodSpec};
use crate::kubernetes::resource::{GATEWAY_API, INGRESS, SECRET};
use crate::kubernetes::{Key, Object};
use crate::lenient;
use crate::names::{GATEWAY_CONTROLLER, GATEWAY_LABEL, INGRESS_CONTROLLER, INJECT_LABEL};
use crate::owners::Owners;
use crate::pod::injection::{Injection, Surroundings, inject};
use crate::pod::{self, annotations};
use crate::settings::Settings;

const CLUSTER_KINDS: [&str; 3] = ["Namespace", "GatewayClass", "IngressClass"];

/// Proposed objects are newer than all that exist.
const FAR_FUTURE_SECONDS: i64 = 100_000_000_000;

/// What a cluster has before the proposal.
#[derive(Default)]
pub(crate) struct Existing {
    pub(crate) objects: Vec<Value>,
    /// The hosts that the controller refuses, as `NAMESPACE/HOST`, if it has reported them.
    pub(crate) refused_hosts: Option<BTreeSet<String>>,
}

pub(crate) struct Proposal {
    pub(super) settings: Settings,
    pub(super) cluster: Cluster,
    pub(super) workloads: Vec<Workload>,
    /// The entries that record which namespace has each host.
    pub(super) stored: Stored,
    pub(super) serves_ingresses: bool,
    /// The Ingresses whose wildcards would take the hosts of others if they moved first, each with those others.
    pub(super) moved_last: BTreeMap<Key, Vec<Key>>,
    /// The Secrets and ConfigMaps among the objects, by their kinds.
    data: BTreeMap<(String, Key), Object>,
}

/// An object that creates pods, or a pod without an owner.
pub(super) struct Workload {
    pub(super) kind: String,
    pub(super) key: Key,
    pub(super) injected: Injected,
}

/// What the webhook does with a new pod.
pub(super) enum Injected {
    Refused(String),
    /// The reason, with the remedy.
    WithoutProxy(String),
    WithProxy {
        service: String,
        has_ports: bool,
    },
}

/// The settings of a new installation with the chart's default values, as far as plans depend on them.
pub(crate) fn default_settings(namespace: &str) -> Result<Settings, Error> {
    let settings = Settings::parse(include_str!("default-settings.json"))?;
    Ok(Settings { namespace: namespace.to_owned(), ..settings }.with_release(Release::CURRENT))
}

impl Proposal {
    /// `proposed` objects replace the `existing` ones of their names, and are in `namespace` unless they name one. Every
    /// Ingress gets a class of weft.
    pub(crate) fn new(
        mut settings: Settings,
        existing: Existing,
        proposed: Vec<Value>,
        namespace: &str,
    ) -> Result<Self, Error> {
        let serves_ingresses = settings.gateways.ingress.is_some();
        let stored = existing.host_records(&settings)?;
        if proposed.iter().any(|document| document["kind"] == INGRESS.kind) {
            settings.gateways.ingress.get_or_insert_default();
        }

        let mut objects = BTreeMap::<(String, Key), Object>::new();
        let all = installed(&settings).into_iter().chain(existing.objects).chain(proposed);
        for (position, document) in (0..).zip(all.filter(is_known)) {
            let (kind, mut object) = as_created(document, namespace, position)?;
            let key = (kind, object.key());
            if let Some(replaced) = objects.get(&key) {
                object.metadata.creation_timestamp = replaced.metadata.creation_timestamp.clone();
            }
            objects.insert(key, object);
        }

        let mut proposal = Self {
            settings,
            cluster: Cluster::default(),
            workloads: Vec::new(),
            stored,
            serves_ingresses,
            moved_last: BTreeMap::new(),
            data: BTreeMap::new(),
        };
        let mut templates = Vec::new();
        for ((kind, key), object) in objects {
            proposal.add_namespace(&key.namespace)?;
            if ["Secret", "ConfigMap"].contains(&kind.as_str()) {
                proposal.data.insert((kind, key), object);
            } else if let Some(pod) = new_pod(&kind, &object) {
                templates.push((kind, key, pod));
            } else if kind != "Pod" {
                proposal.cluster.add(&kind, object);
            }
        }

        proposal.move_ingresses();
        for (kind, key, pod) in templates {
            proposal.start(kind, key, pod);
        }
        proposal.cluster.owners = Arc::new(Owners::assumed(&proposal.settings, &proposal.cluster));
        Ok(proposal)
    }

    /// The certificates among the objects. Files rarely contain Secrets, so the others are assumed to exist.
    pub(crate) fn given_certificates(&self) -> Result<Certificates, Error> {
        let stand_in = stand_in()?;
        let mut certificates = Certificates::new();
        for needed in needed_certificates(&self.settings, &self.cluster) {
            match self.given(needed.resource.kind, &needed.key) {
                Some(object) => certificates.add(needed, Ok(object)),
                None if needed.resource == SECRET => certificates.assume(needed, &stand_in),
                None => {}
            }
        }
        Ok(certificates)
    }

    /// A Secret or a ConfigMap among the objects. One without data stands for one that is filled in another way.
    pub(super) fn given(&self, kind: &str, key: &Key) -> Option<&Object> {
        self.data.get(&(kind.to_owned(), key.clone())).filter(|object| !object.data.is_empty())
    }

    /// Adds a namespace without labels, unless it is known.
    fn add_namespace(&mut self, name: &str) -> Result<(), Error> {
        if !name.is_empty() && self.cluster.namespace(name).is_none() {
            let (kind, namespace) = as_created(json!({"kind": "Namespace", "metadata": {"name": name}}), "", 0)?;
            self.cluster.add(&kind, namespace);
        }
        Ok(())
    }

    /// Passes a pod through the injector, and adds it to the cluster if it gets a proxy.
    fn start(&mut self, kind: String, key: Key, pod: Object) {
        let settings = &self.settings;
        let Some(namespace) = self.cluster.namespace(&key.namespace).cloned() else { return };
        let is_in_mesh = settings.is_in_mesh(&namespace);
        let is_relevant = is_in_mesh || self.cluster.has_configuration_in(&key.namespace);
        if !is_relevant || key.namespace == settings.namespace || pod.label(GATEWAY_LABEL).is_some() {
            return;
        }

        let account_key = Key::new(&key.namespace, lenient::decode::<PodSpec>(&pod.spec).account());
        let account = self.cluster.account(&account_key).cloned();
        let around = Surroundings { settings, namespace: &namespace, account: account.as_ref(), controller_ca: "" };
        let injected = match inject(pod, around) {
            Err(why) => Injected::Refused(why),
            Ok(Injection { pod: None, warnings }) => Injected::WithoutProxy(match warnings.into_iter().next() {
                Some(why) => why,
                None if is_in_mesh => {
                    format!("its pods opt out of the mesh, so no policy applies while {} is false", annotations::INJECT)
                }
                None => format!("its namespace is outside the mesh: label it {INJECT_LABEL}=enabled"),
            }),
            Ok(Injection { pod: Some(pod), .. }) => {
                let injected = service_of(&pod.to_typed(), around, &self.cluster);
                self.cluster.add("Pod", running(pod, self.workloads.len()));
                injected.unwrap_or_else(Injected::Refused)
            }
        };
        self.workloads.push(Workload { kind, key, injected });
    }
}

fn service_of(pod: &PodObject, around: Surroundings<'_>, cluster: &Cluster) -> Result<Injected, String> {
    let workload = pod::Workload::read(pod)?;
    let mut services = cluster.services.values();
    let is_selected = services.any(|service| service.namespace() == pod.namespace() && service.selects(pod.labels()));

    let service = workload.service(around.settings, around.namespace, around.account)?;
    Ok(Injected::WithProxy { service, has_ports: is_selected || !workload.ports.is_empty() })
}

/// A valid certificate in the place of those that cannot be read.
pub(super) fn stand_in() -> Result<InlineCertificate, Error> {
    let generated = rcgen::generate_simple_self_signed(["stand-in.invalid".to_owned()]);
    let rcgen::CertifiedKey { cert, signing_key } = generated.map_err(|error| Error::Invalid(error.to_string()))?;
    let private_key = signing_key.serialize_pem().as_str().into();
    Ok(InlineCertificate { certificate: cert.pem(), private_key, ..InlineCertificate::default() })
}

/// What the chart creates.
fn installed(settings: &Settings) -> Vec<Value> {
    let object = |version: &str, kind: &str, name: &str, spec: Value| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});

    let mut objects = vec![
        object("v1", "Namespace", &settings.namespace, json!({})),
        object(&format!("{GATEWAY_API}/v1"), "GatewayClass", "weft", json!({"controllerName": GATEWAY_CONTROLLER})),
    ];
    if settings.gateways.ingress.is_some() {
        let spec = json!({"controller": INGRESS_CONTROLLER});
        objects.push(object("networking.k8s.io/v1", "IngressClass", CHART_CLASS, spec));
    }
    objects
}

/// Other projects have kinds with the same names, such as Istio's `Gateway` and Knative's `Service`.
fn is_known(document: &Value) -> bool {
    let version = document["apiVersion"].as_str().unwrap_or_default();
    let group = version.split_once('/').map_or("", |(group, _)| group);
    let has_pods = document["spec"]["template"]["spec"]["containers"].is_array() && document["kind"] != "Service";
    let is_of_known_group = ["", "batch", INGRESS.group, GATEWAY_API, GROUP].contains(&group);
    document["metadata"]["name"].is_string() && (has_pods || is_of_known_group)
}

/// The kind of an object, and the object with the fields that the API server fills in.
pub(super) fn as_created(mut document: Value, namespace: &str, position: u32) -> Result<(String, Object), Error> {
    let kind = document["kind"].as_str().unwrap_or_default().to_owned();
    if kind == SECRET.kind {
        encode_string_data(&mut document);
    }
    let has_wildcard = kind == INGRESS.kind && has_wildcard_host(&document);

    let metadata = &mut document["metadata"];
    let name = metadata["name"].clone();
    lenient::fill_empty_values(metadata);

    if CLUSTER_KINDS.contains(&kind.as_str()) {
        metadata["namespace"] = Value::Null;
    } else if metadata["namespace"].as_str().is_none_or(str::is_empty) {
        metadata["namespace"] = namespace.into();
    }
    if metadata["creationTimestamp"].is_null() {
        // The objects of one apply usually have the same age, and the controller may see a wildcard first.
        let created = jiff::Timestamp::from_second(FAR_FUTURE_SECONDS - i64::from(has_wildcard));
        metadata["creationTimestamp"] = json!(created.unwrap_or(jiff::Timestamp::MAX));
    }

    let invalid = |error| Error::Invalid(format!("{kind} {}: metadata: {error}", name.as_str().unwrap_or_default()));
    let mut object: Object = weft_codec::json::from_value(&document).map_err(invalid)?;
    if kind == "Namespace" {
        let label = ("kubernetes.io/metadata.name".to_owned(), object.name().to_owned());
        object.metadata.labels.get_or_insert_default().extend([label]);
    }
    if kind == "Service" && object.spec.is_object() && object.spec["type"] != "ExternalName" {
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(240, 0, 0, 1).to_bits() + position);
        if object.spec["clusterIP"].as_str().is_none_or(str::is_empty) {
            object.spec["clusterIP"] = json!(address);
        }
        for port in object.spec["ports"].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            let number = port.get("port").cloned().unwrap_or_default();
            port.entry("targetPort").or_insert(number);
        }
    }
    Ok((kind, object))
}

fn encode_string_data(secret: &mut Value) {
    let plain: BTreeMap<String, String> = lenient::decode(&secret["stringData"]);
    if !secret["data"].is_object() {
        secret["data"] = json!({});
    }
    for (key, text) in plain {
        secret["data"][key] = STANDARD.encode(text).into();
    }
}

fn has_wildcard_host(ingress: &Value) -> bool {
    let mut rules = ingress["spec"]["rules"].as_array().into_iter().flatten();
    rules.any(|rule| rule["host"].as_str().is_some_and(|host| host.starts_with('*')))
}

/// The pod that an object would create. `None` for other objects, and for those whose owner stands for them.
fn new_pod(kind: &str, object: &Object) -> Option<Object> {
    let is_owned = object.metadata.owner_references.is_some();
    let mut pod = match kind {
        "Pod" | "ReplicaSet" | "Job" if is_owned => return None,
        "Pod" => object.clone(),
        "CronJob" => lenient::decode(&object.spec["jobTemplate"]["spec"]["template"]),
        _ => lenient::decode::<Object>(&object.spec["template"]),
    };
    if !pod.spec["containers"].is_array() {
        return None;
    }

    pod.metadata.namespace.clone_from(&object.metadata.namespace);
    pod.metadata.name = Some(format!("{}-{}", object.name(), kind.to_lowercase()));
    Some(pod)
}

/// The pod after it has become ready.
fn running(mut pod: Object, position: usize) -> Object {
    let address =
        Ipv4Addr::from_bits(Ipv4Addr::new(241, 0, 0, 1).to_bits() + u32::try_from(position).unwrap_or_default());
    pod.metadata.uid = Some(format!("pod-{position}"));
    pod.spec["nodeName"] = json!("node");
    pod.status = json!({"hostIP": "242.0.0.1", "podIP": address, "conditions": [{"type": "Ready", "status": "True"}]});
    pod
}
