//! The kinds of objects that weft reads or writes. Its own kinds are in `config/kinds.rs`.

use serde_json::{Value, json};

use super::Key;
use crate::http::encode;

/// A kind of object, and its place in the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Resource {
    pub(crate) group: &'static str,
    pub(crate) version: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) plural: &'static str,
}

pub(crate) const GATEWAY_API: &str = "gateway.networking.k8s.io";
const ADMISSION: &str = "admissionregistration.k8s.io";
const AUTHORIZATION: &str = "authorization.k8s.io";

const fn v1(group: &'static str, kind: &'static str, plural: &'static str) -> Resource {
    Resource { group, version: "v1", kind, plural }
}

pub(crate) const CONFIG_MAP: Resource = v1("", "ConfigMap", "configmaps");
pub(crate) const EVENT: Resource = v1("", "Event", "events");
pub(crate) const LIMIT_RANGE: Resource = v1("", "LimitRange", "limitranges");
pub(crate) const NAMESPACE: Resource = v1("", "Namespace", "namespaces");
pub(crate) const NODE: Resource = v1("", "Node", "nodes");
pub(crate) const POD: Resource = v1("", "Pod", "pods");
pub(crate) const RESOURCE_QUOTA: Resource = v1("", "ResourceQuota", "resourcequotas");
pub(crate) const SECRET: Resource = v1("", "Secret", "secrets");
pub(crate) const SERVICE: Resource = v1("", "Service", "services");
pub(crate) const SERVICE_ACCOUNT: Resource = v1("", "ServiceAccount", "serviceaccounts");
pub(crate) const CRON_JOB: Resource = Resource { group: "batch", version: "v1", kind: "CronJob", plural: "cronjobs" };
pub(crate) const DAEMON_SET: Resource = v1("apps", "DaemonSet", "daemonsets");
pub(crate) const DEPLOYMENT: Resource = v1("apps", "Deployment", "deployments");
pub(crate) const STATEFUL_SET: Resource = v1("apps", "StatefulSet", "statefulsets");
pub(crate) const DISRUPTION_BUDGET: Resource = v1("policy", "PodDisruptionBudget", "poddisruptionbudgets");
pub(crate) const ENDPOINT_SLICE: Resource = v1("discovery.k8s.io", "EndpointSlice", "endpointslices");
pub(crate) const NETWORK_POLICY: Resource = v1("networking.k8s.io", "NetworkPolicy", "networkpolicies");
pub(crate) const INGRESS: Resource = v1("networking.k8s.io", "Ingress", "ingresses");
pub(crate) const INGRESS_CLASS: Resource = v1("networking.k8s.io", "IngressClass", "ingressclasses");
pub(crate) const LEASE: Resource = v1("coordination.k8s.io", "Lease", "leases");
pub(crate) const STORAGE_CLASS: Resource = v1("storage.k8s.io", "StorageClass", "storageclasses");
pub(crate) const TOKEN_REVIEW: Resource = v1("authentication.k8s.io", "TokenReview", "tokenreviews");
pub(crate) const ACCESS_REVIEW: Resource = v1(AUTHORIZATION, "SubjectAccessReview", "subjectaccessreviews");
pub(crate) const OWN_ACCESS_REVIEW: Resource = v1(AUTHORIZATION, "SelfSubjectAccessReview", "selfsubjectaccessreviews");
pub(crate) const CLUSTER_ROLE: Resource = v1("rbac.authorization.k8s.io", "ClusterRole", "clusterroles");
pub(crate) const CLUSTER_ROLE_BINDING: Resource =
    v1("rbac.authorization.k8s.io", "ClusterRoleBinding", "clusterrolebindings");
pub(crate) const DEFINITION: Resource =
    v1("apiextensions.k8s.io", "CustomResourceDefinition", "customresourcedefinitions");
pub(crate) const MUTATING_WEBHOOKS: Resource =
    v1(ADMISSION, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations");
pub(crate) const VALIDATING_WEBHOOKS: Resource =
    v1(ADMISSION, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations");
pub(crate) const GATEWAY_CLASS: Resource = v1(GATEWAY_API, "GatewayClass", "gatewayclasses");
pub(crate) const GATEWAY: Resource = v1(GATEWAY_API, "Gateway", "gateways");
pub(crate) const HTTP_ROUTE: Resource = v1(GATEWAY_API, "HTTPRoute", "httproutes");
pub(crate) const GRPC_ROUTE: Resource = v1(GATEWAY_API, "GRPCRoute", "grpcroutes");
pub(crate) const TLS_ROUTE: Resource = v1(GATEWAY_API, "TLSRoute", "tlsroutes");
pub(crate) const TCP_ROUTE: Resource = v1(GATEWAY_API, "TCPRoute", "tcproutes");
pub(crate) const BACKEND_TLS_POLICY: Resource = v1(GATEWAY_API, "BackendTLSPolicy", "backendtlspolicies");
/// weft's own kind that extends the Gateway API. It is no config entry.
pub(crate) const TRAFFIC_POLICY: Resource =
    Resource { version: "v1alpha1", ..v1(crate::config::kinds::GROUP, "TrafficPolicy", "trafficpolicies") };
/// The kinds of the Gateway API whose status the controller writes.
pub(crate) const ROUTING_KINDS: [Resource; 8] =
    [GATEWAY_CLASS, GATEWAY, HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE, BACKEND_TLS_POLICY, TRAFFIC_POLICY];
pub(crate) const REFERENCE_GRANT: Resource =
    Resource { version: "v1beta1", ..v1(GATEWAY_API, "ReferenceGrant", "referencegrants") };

impl Resource {
    /// Whether a cluster may lack this kind.
    pub(crate) fn is_optional(&self) -> bool {
        [GATEWAY_API, crate::config::kinds::GROUP].contains(&self.group)
    }

    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The path of the objects in a namespace, or with `""` of all objects.
    pub(crate) fn path(&self, namespace: &str) -> String {
        let root = if self.group.is_empty() { "api" } else { "apis" };
        let namespace = if namespace.is_empty() { String::new() } else { format!("/namespaces/{}", encode(namespace)) };
        format!("/{root}/{}{namespace}/{}", self.api_version(), self.plural)
    }

    pub(crate) fn path_of(&self, key: &Key) -> String {
        format!("{}/{}", self.path(&key.namespace), encode(&key.name))
    }

    /// Adds the fields that name the kind to an object.
    pub(crate) fn typed(&self, mut object: Value) -> Value {
        object["apiVersion"] = json!(self.api_version());
        object["kind"] = json!(self.kind);
        object
    }
}
