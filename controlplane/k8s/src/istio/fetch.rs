//! Reads the input of a conversion from a cluster.

use serde_json::Value;

use super::input::{NETWORKING, SECURITY};
use crate::http::Error;
use crate::kubernetes::resource::{
    CONFIG_MAP, CRON_JOB, DAEMON_SET, DEPLOYMENT, GATEWAY, NAMESPACE, POD, SERVICE, SERVICE_ACCOUNT, STATEFUL_SET,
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
        kubernetes.list_documents(&resource, "", &mut objects).await?;
    }
    kubernetes.list_documents(&CONFIG_MAP, root_namespace, &mut objects).await?;

    for [group, kind, plural] in ISTIO_KINDS {
        for version in ["v1", "v1beta1", "v1alpha3", "v1alpha1"] {
            if kubernetes.list_documents(&Resource { group, version, kind, plural }, "", &mut objects).await? {
                break;
            }
        }
    }
    Ok(objects)
}
