//! The objects of Kubernetes that commands read and write in the namespace of their access.

use std::collections::BTreeSet;

use serde_json::json;
use weft_model::config_entry::Kind;
use weft_model::names::namespace::{join, split};

use super::Access;
use crate::config::kinds::{CUSTOM_KINDS, IntentionsSpec};
use crate::config::service_names;
use crate::http::Error;
use crate::kubernetes::api::{PodObject, PodPhase, Service, WorkloadObject};
use crate::kubernetes::resource::{DAEMON_SET, DEPLOYMENT, NAMESPACE, POD, SERVICE, STATEFUL_SET};
use crate::kubernetes::{Key, Object};
use crate::lenient;
use crate::names::{INJECTED_LABEL, NAMESPACE_KEY};
use crate::openings::Opening;
use crate::owners::Owners;
use crate::pod::injection::lacks_proxy;
use crate::pod::{NodeState, annotations};
use crate::settings::Settings;

impl Access {
    /// The full name of the service for an argument such as `deploy/web` or `svc/web`. `None` for other arguments.
    ///
    /// # Errors
    /// The object does not exist, or has the pods of no or of several services.
    pub async fn service_of(&self, argument: &str) -> Result<Option<String>, Error> {
        let Some((kind, name)) = argument.split_once('/') else { return Ok(None) };
        let resource = match kind {
            "deploy" | "deployment" | "deployments" | "deployment.apps" => DEPLOYMENT,
            "sts" | "statefulset" | "statefulsets" | "statefulset.apps" => STATEFUL_SET,
            "ds" | "daemonset" | "daemonsets" | "daemonset.apps" => DAEMON_SET,
            "svc" | "service" | "services" => SERVICE,
            "po" | "pod" | "pods" => POD,
            _ => return Ok(None),
        };

        let key = Key::new(&self.namespace, name);
        let failed = |why: &str| Error::Invalid(format!("the {} {key} {why}", resource.kind));
        let object = self
            .kubernetes
            .get(&resource, &key)
            .await?
            .ok_or_else(|| failed("does not exist: choose its namespace with --namespace"))?;

        let mut pods = self.kubernetes.pods(&self.namespace, INJECTED_LABEL).await?;
        match resource {
            POD => pods.retain(|pod| pod.name() == name),
            SERVICE => {
                let service: Service = object.into_typed();
                pods.retain(|pod| service.selects(pod.labels()));
            }
            _ => {
                let workload: WorkloadObject = object.into_typed();
                pods.retain(|pod| workload.spec.selector.selects(pod.labels()));
            }
        }

        // The webhook has recorded the service of each pod in its annotations.
        let service = |pod: &PodObject| {
            let name = pod.annotation(annotations::SERVICE)?;
            Some(format!("{}/{name}", pod.annotation(NAMESPACE_KEY).unwrap_or("default")))
        };
        let names: BTreeSet<_> = pods.iter().filter_map(service).collect();
        match Vec::from_iter(names).as_slice() {
            [one] => Ok(Some(one.clone())),
            // Reports name the endpoints without a proxy by the DNS name of their Service.
            [] if resource == SERVICE => Ok(Some(format!("default/{name}.{}.svc", self.namespace))),
            [] => Err(failed("has no pod with a proxy: see \"weft k8s check\"")),
            several => Err(failed(&format!("has pods of several services: name one of {}", several.join(", ")))),
        }
    }

    /// The services of the namespace's pods, if proxies see all their connections.
    pub(super) async fn services(&self, settings: &Settings, namespace: &Object) -> Result<BTreeSet<String>, Error> {
        let mut pods = self.kubernetes.pods(&self.namespace, "").await?;
        pods.retain(|pod| pod.status.phase == PodPhase::Running && !pod.is_being_deleted());
        let service = |pod: &PodObject| {
            Some(join(pod.annotation(NAMESPACE_KEY).unwrap_or_default(), pod.annotation(annotations::SERVICE)?))
        };
        let services = pods.iter().filter(|pod| pod.label(INJECTED_LABEL).is_some()).filter_map(service).collect();

        let is_unseen = |pod: &&PodObject| {
            lacks_proxy(pod, namespace, settings) || NodeState::of(pod).is_some_and(|state| state < NodeState::Joined)
        };
        match pods.iter().filter(is_unseen).map(PodObject::name).collect::<Vec<_>>().join(", ") {
            unseen if unseen.is_empty() => Ok(services),
            unseen => Err(Error::Invalid(format!(
                "a trial would not see all connections of the pods {unseen}: see \"weft k8s check\""
            ))),
        }
    }

    /// Gives the namespace the annotation that closes an opening.
    ///
    /// # Errors
    /// The API server refuses the request.
    pub async fn close(&self, Opening { annotation, values }: Opening) -> Result<String, Error> {
        let patch = json!({"metadata": {"annotations": {annotation: values[1]}}});
        self.kubernetes.merge_by_name(&NAMESPACE, &Key::new("", &self.namespace), patch).await?;
        Ok(format!("{annotation}={}", values[1]))
    }

    /// Adds a source that allows each caller to the ServiceIntentions resource of a service. Creates the resource if it
    /// is missing, and returns it as `plural/name`.
    ///
    /// # Errors
    /// The API server refuses a request.
    pub async fn allow(&self, service: &str, callers: &BTreeSet<String>) -> Result<String, Error> {
        let kind = CUSTOM_KINDS.iter().find(|kind| kind.entry == Kind::ServiceIntentions);
        let kind = kind.ok_or_else(|| Error::Invalid("intentions are no resource".to_owned()))?;
        let all = self.kubernetes.list(&kind.resource, &self.namespace, "").await?;
        let stored = all.iter().find(|resource| {
            if let Ok(Some(named)) = service_names::subject(kind.entry, resource) {
                return service_names::remembered(resource, &named).iter().any(|account| account == service);
            }
            kind.entry(resource, &self.mirror, &Owners::default()).is_ok_and(|entry| entry.name() == service)
        });

        let source = |caller: &String| match split(caller) {
            (namespace, name) if namespace == split(service).0 => json!({"name": name, "action": "allow"}),
            (namespace, name) => json!({"name": name, "namespace": namespace, "action": "allow"}),
        };
        let mut sources = match stored {
            Some(stored) => lenient::decode::<IntentionsSpec>(&stored.spec).sources,
            None => Vec::new(),
        };
        // A resource for a Service may have got the caller for another of its accounts.
        let added: Vec<_> = callers.iter().map(source).filter(|source| !sources.contains(source)).collect();
        sources.extend(added);

        let name = split(service).1;
        let resource = &kind.resource;
        let written = match stored {
            Some(stored) => self.kubernetes.merge(resource, stored, json!({"spec": {"sources": sources}})).await?,
            None => {
                // A resource for another service may have the name already.
                let field = if all.iter().any(|resource| resource.name() == name) { "generateName" } else { "name" };
                let spec = json!({"destination": {"name": name}, "sources": sources});
                self.kubernetes
                    .create(resource, &self.namespace, json!({"metadata": {field: name}, "spec": spec}))
                    .await?
            }
        };
        Ok(format!("{}/{}", resource.plural, written.name()))
    }
}
