//! The ServiceAccount, the Deployment and the Service of a Gateway. They have its name, and Kubernetes deletes them with
//! it. The webhook makes the pods run the proxy of the GatewayClass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};

use super::Planned;
use super::gateway::PlannedGateway;
use crate::config::conditions::Fault;
use crate::http::Error;
use crate::kubernetes::resource::{DEPLOYMENT, GATEWAY, SERVICE, SERVICE_ACCOUNT};
use crate::kubernetes::{Key, Kubernetes, Object, Resource};
use crate::names::{self, GATEWAY_LABEL};
use crate::pod::Program;
use crate::pod::annotations::GATEWAY_PROXY;
use crate::settings::Settings;

/// The annotation with a digest of what the controller has last written into an object.
const DIGEST: &str = "weft.internal/digest";

/// Why the pods of Gateways do not run, by Gateway.
pub(crate) type Deployed = BTreeMap<Key, Fault>;

pub(super) fn belongs_to(object: &Object, gateway: &Object) -> bool {
    object.metadata.owner_references.iter().flatten().any(|owner| owner.uid == gateway.uid())
}

impl Planned {
    /// The work that writes the objects of each accepted Gateway.
    pub(crate) fn deployments(
        &self,
        kubernetes: &Kubernetes,
        settings: &Settings,
    ) -> Vec<(Key, impl Future<Output = Result<Option<Fault>, Error>> + use<>)> {
        let work = |gateway: &PlannedGateway| {
            let objects = objects(settings, gateway, gateway.program?);
            Some((
                gateway.key(),
                deploy(kubernetes.clone(), Arc::clone(&gateway.object), objects, settings.gateways.replicas),
            ))
        };
        self.gateways.iter().filter(|it| it.refusal.is_none()).filter_map(work).collect()
    }
}

async fn deploy(
    kubernetes: Kubernetes,
    gateway: Arc<Object>,
    objects: [(Resource, Value); 3],
    replicas: u32,
) -> Result<Option<Fault>, Error> {
    let key = gateway.key();
    for (resource, mut object) in objects {
        let digest = names::digest(&object.to_string(), 16);
        let stored = kubernetes.get(&resource, &key).await?;
        if stored.as_ref().is_some_and(|stored| !belongs_to(stored, &gateway)) {
            let why = format!(
                "the {} {key} exists and does not belong to the Gateway: give the Gateway another name",
                resource.kind
            );
            return Ok(Some(Fault::new("NoResources", why)));
        }
        if stored.as_ref().is_none_or(|stored| stored.annotation(DIGEST) != Some(&digest)) {
            object["metadata"]["annotations"][DIGEST] = json!(digest);
            if resource == DEPLOYMENT {
                // After its creation, the number of pods is left to the user and to autoscalers.
                object["spec"]["replicas"] = stored.map_or(json!(replicas), |it| it.spec["replicas"].clone());
            }
            kubernetes.apply(&resource, &key, object).await?;
        }
    }
    Ok(None)
}

fn objects(settings: &Settings, gateway: &PlannedGateway, program: Program) -> [(Resource, Value); 3] {
    let object = &gateway.object;
    let name = gateway.object.name();
    let infrastructure = |field: &str| object.spec["infrastructure"][field].as_object().cloned().unwrap_or_default();
    let selector = json!({"gateway.networking.k8s.io/gateway-name": name, GATEWAY_LABEL: "api"});
    let labels: Value =
        infrastructure("labels").into_iter().chain(selector.as_object().cloned().unwrap_or_default()).collect();
    let owner = GATEWAY.typed(json!({"name": name, "uid": object.uid(), "controller": true}));
    let metadata = json!({"labels": labels, "annotations": infrastructure("annotations"), "ownerReferences": [owner]});
    let ports: BTreeSet<_> = gateway.listeners.iter().filter(|it| it.refusal.is_none()).map(|it| it.port).collect();
    let ports: Vec<_> = ports
        .into_iter()
        .map(|port| json!({"name": format!("port-{port}"), "port": port, "protocol": "TCP"}))
        .collect();
    let mut annotations = infrastructure("annotations");
    let mut container = match program {
        Program::Weft => {
            annotations.insert(GATEWAY_PROXY.to_owned(), json!("weft"));
            json!({"name": "weft", "image": settings.image})
        }
        Program::Envoy => {
            annotations.remove(GATEWAY_PROXY);
            json!({"name": "envoy", "image": settings.envoy_image})
        }
    };
    container["resources"] = settings.gateways.resources.clone();
    // Load balancers send connections for some seconds after a pod has begun to end.
    container["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 5}}});
    if let Some(policy) = &settings.image_pull_policy {
        container["imagePullPolicy"] = json!(policy);
    }
    let pod = json!({
        "serviceAccountName": name, "automountServiceAccountToken": false, "containers": [container],
    });
    let template = json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": pod});
    [
        (SERVICE_ACCOUNT, json!({"metadata": metadata})),
        (
            DEPLOYMENT,
            json!({"metadata": metadata, "spec": {"selector": {"matchLabels": selector}, "template": template}}),
        ),
        (
            SERVICE,
            json!({"metadata": metadata, "spec": {"type": settings.gateways.service_type, "selector": selector, "ports": ports}}),
        ),
    ]
}
