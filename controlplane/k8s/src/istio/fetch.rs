//! Reads the input of a conversion from a cluster.

use http::StatusCode;
use serde_json::Value;

use super::input::{CRON_JOB, NETWORKING, SECURITY};
use crate::http::{Error, encode, unless};
use crate::kubernetes::resource::{
    CONFIG_MAP, DAEMON_SET, DEPLOYMENT, GATEWAY, NAMESPACE, POD, SERVICE, SERVICE_ACCOUNT, STATEFUL_SET,
};
use crate::kubernetes::{Kubernetes, Resource};

/// The group, kind and plural of Istio's resources, including those that are only reported.
const ISTIO_KINDS: [[&str; 3]; 14] = [
    [NETWORKING, "VirtualService", "virtualservices"],
    [NETWORKING, "DestinationRule", "destinationrules"],
    [NETWORKING, "ServiceEntry", "serviceentries"],
    [NETWORKING, "Gateway", "gateways"],
    [NETWORKING, "Sidecar", "sidecars"],
    [NETWORKING, "EnvoyFilter", "envoyfilters"],
    [NETWORKING, "ProxyConfig", "proxyconfigs"],
    [NETWORKING, "WorkloadEntry", "workloadentries"],
    [NETWORKING, "WorkloadGroup", "workloadgroups"],
    [SECURITY, "AuthorizationPolicy", "authorizationpolicies"],
    [SECURITY, "PeerAuthentication", "peerauthentications"],
    [SECURITY, "RequestAuthentication", "requestauthentications"],
    ["telemetry.istio.io", "Telemetry", "telemetries"],
    ["extensions.istio.io", "WasmPlugin", "wasmplugins"],
];

/// Istio's resources, the Services and the workloads of all namespaces. It reads no Secrets.
///
/// # Errors
/// A kind cannot be listed. A part of the input will not do, because a missing policy may be one that denies.
pub async fn fetch(kubernetes: &Kubernetes, root_namespace: &str) -> Result<Vec<Value>, Error> {
    let mut objects = Vec::new();
    for resource in [NAMESPACE, SERVICE, SERVICE_ACCOUNT, POD, DEPLOYMENT, STATEFUL_SET, DAEMON_SET, CRON_JOB, GATEWAY]
    {
        list(kubernetes, &resource, "", &mut objects).await?;
    }
    list(kubernetes, &CONFIG_MAP, root_namespace, &mut objects).await?;

    for [group, kind, plural] in ISTIO_KINDS {
        for version in ["v1", "v1beta1", "v1alpha3", "v1alpha1"] {
            if list(kubernetes, &Resource { group, version, kind, plural }, "", &mut objects).await? {
                break;
            }
        }
    }
    Ok(objects)
}

/// Adds the objects of a kind, and returns whether the cluster has that kind.
async fn list(
    kubernetes: &Kubernetes,
    resource: &Resource,
    namespace: &str,
    objects: &mut Vec<Value>,
) -> Result<bool, Error> {
    let mut next = String::new();
    loop {
        let path = format!("{}?limit=500&continue={}", resource.path(namespace), encode(&next));
        let Some(page) = unless(StatusCode::NOT_FOUND, kubernetes.read::<Value>(&path).await)? else {
            return Ok(false);
        };
        for item in page["items"].as_array().into_iter().flatten() {
            objects.push(resource.typed(item.clone()));
        }

        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
        if next.is_empty() {
            return Ok(true);
        }
    }
}
