//! Pods and their containers.

use serde::Deserialize;

use super::{Condition, ConditionStatus, Header, Named, PortRef, Transport, Unread};
use crate::kubernetes::Object;
use crate::lenient::string_enum;

pub(crate) type PodObject = Object<PodSpec, PodStatus>;

impl PodObject {
    /// Whether the pod is starting or running, and is not being deleted.
    pub(crate) const fn is_active(&self) -> bool {
        self.status.is_pending_or_running() && !self.is_being_deleted()
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) node_name: String,
    pub(crate) service_account_name: Option<String>,
    pub(crate) host_network: bool,
    pub(crate) host_users: Option<bool>,
    pub(crate) restart_policy: RestartPolicy,
    pub(crate) termination_grace_period_seconds: Option<i64>,
    pub(crate) security_context: SecurityContext,
    pub(crate) containers: Vec<Container>,
    pub(crate) init_containers: Vec<Container>,
}

impl PodSpec {
    pub(crate) fn account(&self) -> &str {
        self.service_account_name.as_deref().unwrap_or("default")
    }

    /// Whether the pod ends when its work is done.
    pub(crate) const fn is_job(&self) -> bool {
        matches!(self.restart_policy, RestartPolicy::Never | RestartPolicy::OnFailure)
    }

    pub(crate) fn first_container_name(&self) -> &str {
        self.containers.first().map_or("", |container| &container.name)
    }

    pub(crate) fn init_container(&self, name: &str) -> Option<&Container> {
        self.init_containers.iter().find(|container| container.name == name)
    }

    /// The containers that run as long as the pod: the ordinary ones, and sidecars.
    pub(crate) fn running_containers(&self) -> impl Iterator<Item = &Container> {
        let sidecars =
            self.init_containers.iter().filter(|container| container.restart_policy == RestartPolicy::Always);
        self.containers.iter().chain(sidecars)
    }
}

string_enum! {
    /// When the kubelet restarts a container. `Always` makes an init container a sidecar.
    enum RestartPolicy {
        Always = "Always",
        OnFailure = "OnFailure",
        Never = "Never",
    }
}

/// The security context of a pod or of a container.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SecurityContext {
    pub(crate) run_as_user: Option<u64>,
    pub(crate) sysctls: Vec<Named>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) image: String,
    pub(crate) args: Vec<String>,
    pub(crate) restart_policy: RestartPolicy,
    pub(crate) ports: Vec<ContainerPort>,
    pub(crate) security_context: SecurityContext,
    pub(crate) liveness_probe: Option<ProbeHandler>,
    pub(crate) readiness_probe: Option<ProbeHandler>,
    pub(crate) startup_probe: Option<ProbeHandler>,
    pub(crate) lifecycle: Lifecycle,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerPort {
    pub(crate) name: String,
    pub(crate) container_port: u16,
    pub(crate) protocol: Transport,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Lifecycle {
    pub(crate) post_start: LifecycleHook,
    pub(crate) pre_stop: LifecycleHook,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct LifecycleHook {
    pub(crate) http_get: ProbeTarget,
}

/// How the kubelet probes a container. The ways that are not used have no port.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ProbeHandler {
    pub(crate) grpc: ProbeTarget,
    pub(crate) http_get: ProbeTarget,
    pub(crate) tcp_socket: ProbeTarget,
}

/// Where the kubelet connects for a probe or a hook, and its HTTP request.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ProbeTarget {
    pub(crate) port: Option<PortRef>,
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) scheme: ProbeScheme,
    pub(crate) http_headers: Vec<Header>,
}

string_enum! {
    /// The scheme of an HTTP probe. All other values mean plain HTTP.
    enum ProbeScheme {
        Https = "HTTPS",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodStatus {
    pub(crate) phase: PodPhase,
    pub(crate) conditions: Vec<Condition>,
    #[serde(rename = "hostIP")]
    pub(crate) host_ip: String,
    #[serde(rename = "hostIPs")]
    pub(crate) host_ips: Vec<IpEntry>,
    #[serde(rename = "podIP")]
    pub(crate) pod_ip: String,
    #[serde(rename = "podIPs")]
    pub(crate) pod_ips: Vec<IpEntry>,
    pub(crate) container_statuses: Vec<ContainerStatus>,
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
}

impl PodStatus {
    pub(crate) const fn is_pending_or_running(&self) -> bool {
        matches!(self.phase, PodPhase::Pending | PodPhase::Running)
    }

    /// The condition of this type, if it has this status.
    pub(crate) fn condition(&self, kind: &str, status: &ConditionStatus) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.kind == kind && condition.status == *status)
    }

    /// The statuses of all containers, in the order in which they start.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &ContainerStatus> {
        self.init_container_statuses.iter().chain(&self.container_statuses)
    }
}

string_enum! {
    /// Where a pod is in its life.
    enum PodPhase {
        Pending = "Pending",
        Running = "Running",
        Succeeded = "Succeeded",
        Failed = "Failed",
    }
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IpEntry {
    pub(crate) ip: String,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerStatus {
    pub(crate) name: String,
    pub(crate) ready: bool,
    /// The runtime and the ID, as in `containerd://ID`.
    #[serde(rename = "containerID")]
    pub(crate) container_id: String,
    pub(crate) state: ContainerState,
    pub(crate) last_state: ContainerState,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerState {
    pub(crate) running: Option<Unread>,
    pub(crate) waiting: StateReason,
    pub(crate) terminated: StateReason,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct StateReason {
    pub(crate) reason: String,
    pub(crate) message: String,
}
