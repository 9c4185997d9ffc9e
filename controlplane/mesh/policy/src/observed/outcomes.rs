//! How the latest calls of single proxies have ended. Edges add up all proxies over a window; a diagnosis needs to know
//! which proxy has seen which kind of failure, and whether that was before or after a change.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_model::config_entry::Protocol;
use weft_model::{NodeName, ServiceId};

/// Selects proxies and their clusters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutcomesQuery {
    pub proxies: Vec<(NodeName, ServiceId)>,
    /// The name of a cluster has to contain one of these texts.
    pub clusters: Vec<String>,
}

/// What one proxy has reported. Times are ages, so that the clocks of servers need not agree.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProxyOutcomes {
    pub node: NodeName,
    pub id: ServiceId,
    /// The age of the last report, and the time between two reports.
    pub age: Duration,
    pub interval: Duration,
    pub clusters: Vec<ClusterOutcomes>,
}

/// The latest calls of a proxy to one cluster: an upstream target, or its own application.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterOutcomes {
    pub name: String,
    /// The last two reports with calls, newest first.
    pub samples: Vec<Sample>,
    /// The number of open connections in the last report.
    pub open: u64,
    /// Of the last report in which all calls have reached their server: its [`Sample::since`], and the `LocalServicePort`.
    pub reached: Option<(u64, u16)>,
    /// The protocols that the proxy has detected in its TCP connections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detected: Vec<Protocol>,
}

/// The calls in one report.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Sample {
    pub age: Duration,
    /// The calls have ended between the log entries with these indexes.
    pub since: u64,
    pub until: u64,
    pub counts: CallCounts,
}

/// Calls by their outcome. One call can count in several fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallCounts {
    pub requests: u32,
    pub client_errors: u32,
    /// The responses with the status 401, 403 and 429.
    pub unauthorized: u32,
    pub forbidden: u32,
    pub rate_limited: u32,
    pub server_errors: u32,
    pub grpc_errors: u32,
    /// The attempts to connect.
    pub connections: u32,
    pub connect_failures: u32,
    pub without_endpoint: u32,
    pub overflows: u32,
    pub timeouts: u32,
    /// The requests whose connection or stream has ended without a valid response.
    pub resets: u32,
    /// The detected requests whose connection has ended before a response. They count in no other field.
    #[serde(skip_serializing_if = "is_zero")]
    pub unanswered: u32,
    /// The requests that their clients gave up after an unusually long wait. They count in no other field.
    #[serde(skip_serializing_if = "is_zero")]
    pub abandoned: u32,
    pub bytes_received: u32,
}

impl ProxyOutcomes {
    /// Joins the answers of all servers: an Envoy can send each report to another one.
    #[must_use]
    pub fn merge(mut reports: Vec<Self>) -> Vec<Self> {
        reports.sort_by_key(|proxy| proxy.age);
        let mut merged: Vec<Self> = Vec::new();
        for proxy in reports {
            match merged.iter_mut().find(|known| known.node == proxy.node && known.id == proxy.id) {
                Some(known) => proxy.clusters.into_iter().for_each(|cluster| known.add_older(cluster)),
                None => merged.push(proxy),
            }
        }
        merged
    }

    fn add_older(&mut self, cluster: ClusterOutcomes) {
        let Some(known) = self.clusters.iter_mut().find(|known| known.name == cluster.name) else {
            return self.clusters.push(ClusterOutcomes { open: 0, ..cluster });
        };
        known.reached = known.reached.max(cluster.reached);
        known.samples.extend(cluster.samples);
        known.samples.sort_by_key(|sample| sample.age);
        known.samples.truncate(2);
        if let [newest, former] = known.samples.as_mut_slice() {
            newest.since = newest.since.max(former.until);
        }
    }
}

const fn is_zero(count: &u32) -> bool {
    *count == 0
}
