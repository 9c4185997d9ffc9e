//! What single proxies currently report about sick instances. [`crate::verdicts::sick`] combines and judges the reports.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName};
use weft_resilience::health::Symptom;
use weft_resilience::report::Remedy;

/// The last report of a proxy, or of an Envoy's advisor.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SymptomReport {
    pub node: NodeName,
    pub id: ServiceId,
    pub is_from_advisor: bool,
    pub age: Duration,
    pub endpoints: Vec<SickEndpoint>,
    /// The requests to its own application that the proxy has shed.
    pub shed: u64,
}

/// An endpoint of a called service, or all of them, as one proxy sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SickEndpoint {
    pub target: CalledTarget,
    /// `None` stands for all endpoints.
    pub address: Option<SocketAddr>,
    pub symptom: Symptom,
    pub remedy: Remedy,
    pub seconds: u64,
    pub lost: u32,
    /// For how long the proxy has been probing without losing a call. A proxy without calls cannot notice a recovery.
    pub quiet: Duration,
}

/// The service behind a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CalledTarget {
    pub service: ServiceName,
    pub subset: String,
    /// Empty for this datacenter and for peers.
    pub datacenter: Datacenter,
    pub peer: String,
}

impl SymptomReport {
    /// Joins the answers of all servers, and keeps the newest report of each sender.
    #[must_use]
    pub fn merge(answers: Vec<Vec<Self>>) -> Vec<Self> {
        let mut reports: Vec<Self> = answers.into_iter().flatten().collect();
        reports.sort_unstable_by(|left, right| (left.sender(), left.age).cmp(&(right.sender(), right.age)));
        reports.dedup_by(|older, newer| older.sender() == newer.sender());
        reports
    }

    const fn sender(&self) -> (&NodeName, &ServiceId, bool) {
        (&self.node, &self.id, self.is_from_advisor)
    }
}
