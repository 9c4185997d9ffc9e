//! Pods: what their annotations ask for, which containers they get, and how they are registered. No IO.
//!
//! ```text
//! new pod ─> Workload ─> injection ─> pod with a proxy ─> Pod ─> registration ─> instances of the catalog
//! ```

pub(crate) mod annotations;
mod containers;
pub(crate) mod drain;
pub(crate) mod from_istio;
pub(crate) mod injection;
pub(crate) mod manifest;
mod metrics;
#[cfg(test)]
mod moving_tests;
pub(crate) mod on_node;
pub(crate) mod ports;
pub(crate) mod probes;
mod quantity;
pub(crate) mod quota;
pub(crate) mod registration;
pub(crate) mod selection;
#[cfg(test)]
mod tests;
pub(crate) mod upstreams;
mod workload;

use std::net::IpAddr;

pub(crate) use containers::Program;
pub(crate) use on_node::{NodeProxy, NodeState};
pub(crate) use workload::Workload;

use crate::kubernetes::Labels;
use crate::kubernetes::api::{ConditionStatus, PodObject, PodPhase};

/// The port of a sidecar for the first port of its application. The following numbers are for the other ports.
pub(crate) const PUBLIC_PORT: u16 = 20000;
/// The port at which a proxy answers `/ready`.
pub(crate) const READY_PORT: u16 = 20600;
/// The port of a proxy's admin interface, on the loopback address.
pub const ADMIN_PORT: u16 = 19000;
/// The name of the sidecar's container.
pub(crate) const PROXY_CONTAINER: &str = "weft-proxy";
/// The name of the container beside Envoy that runs probes and hooks.
const PROBER_CONTAINER: &str = "weft-prober";
/// The name of the first container that the webhook adds.
pub(crate) const LOGIN_CONTAINER: &str = "weft-login";
/// The name of the container that writes the rules of a transparent proxy, or waits for them.
pub(crate) const REDIRECT_CONTAINER: &str = "weft-redirect";
/// The most containers of a pod: the sidecar has a port for each probe of each.
const CONTAINERS_MAX: u16 = 100;

/// What the controller keeps of a pod with a proxy.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pod {
    pub(crate) uid: String,
    pub(crate) labels: Labels,
    /// `None` until the pod has an address, and after its containers have ended for good.
    pub(crate) place: Option<Place>,
    pub(crate) is_ready: bool,
    /// `None` unless the pod is being deleted.
    pub(crate) termination: Option<Termination>,
    /// Whether the containers have ended for good.
    pub(crate) has_ended: bool,
    pub(crate) workload: Result<Workload, String>,
}

/// Whether a pod that is being deleted still passes its probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Termination {
    Serving,
    NotServing,
}

/// Where a pod runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) node: String,
    pub(crate) node_address: String,
    pub(crate) address: String,
    /// The address of the other family.
    pub(crate) second_address: Option<IpAddr>,
}

impl Place {
    /// `None` until the pod has a node and an address.
    fn read(pod: &PodObject) -> Option<Self> {
        let status = &pod.status;
        if pod.spec.node_name.is_empty() || status.host_ip.is_empty() || status.pod_ip.is_empty() {
            return None;
        }
        Some(Self {
            node: pod.spec.node_name.clone(),
            node_address: status.host_ip.clone(),
            address: status.pod_ip.clone(),
            second_address: status.pod_ips.get(1).and_then(|entry| entry.ip.parse().ok()),
        })
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.address.parse().ok().into_iter().chain(self.second_address)
    }
}

// With `Eq`, the comparison of two tables skips the pods that they share.
impl Eq for Pod {}

impl Pod {
    pub(crate) fn differs_only_in_readiness(&self, other: &Self) -> bool {
        self.is_ready != other.is_ready && Self { is_ready: other.is_ready, ..self.clone() } == *other
    }

    /// `None` unless the node runs the pod's proxy.
    pub(crate) fn node_state(&self) -> Option<NodeState> {
        self.workload.as_ref().ok()?.on_node
    }

    pub(crate) fn read(pod: &PodObject) -> Self {
        let has_ended = matches!(pod.status.phase, PodPhase::Succeeded | PodPhase::Failed);
        let is_ready = pod.status.condition("Ready", &ConditionStatus::True).is_some();
        let termination = if is_ready { Termination::Serving } else { Termination::NotServing };

        Self {
            uid: pod.uid().to_owned(),
            labels: pod.labels().clone(),
            place: if has_ended { None } else { Place::read(pod) },
            // A pod that is being deleted gets no new calls, but its proxy needs its registration until the end.
            is_ready: is_ready && !pod.is_being_deleted(),
            termination: pod.is_being_deleted().then_some(termination),
            has_ended,
            workload: Workload::read(pod),
        }
    }
}
