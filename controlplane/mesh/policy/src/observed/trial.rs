//! What proxies report about the requests that they judge for a trial.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_model::ServiceName;

use super::RequestLine;

/// The number of refused requests that are kept for each pair.
const EXAMPLES_MAX: usize = 3;

/// The counts of one server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TrialCounts {
    pub pairs: Vec<(TrialPair, JudgedRequests)>,
    /// Whether the server has restarted during the trial, or had no room for a pair.
    pub has_lost: bool,
    /// The node and the ID of each proxy of the trial's services that sends its requests to the server.
    pub reporting: BTreeSet<(String, String)>,
    /// The connections without TLS to each service that would become strict.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub plain_connections: BTreeMap<ServiceName, u64>,
    /// Like `reporting`, for the proxies that tell of these connections.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub reporting_plain: BTreeSet<(String, String)>,
}

/// A called service and its caller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TrialPair {
    pub to: ServiceName,
    /// `None`: the caller has no certificate of a service that the mesh trusts.
    pub from: Option<ServiceName>,
    /// The cluster peer of the caller; `None`: this mesh.
    pub peer: Option<String>,
}

/// The requests of a pair, or its connections to a TCP service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct JudgedRequests {
    pub requests: u64,
    /// The number of allowed requests that the candidate would refuse.
    pub refused: u64,
    /// The number of refused requests that the candidate would allow.
    pub allowed: u64,
    /// The first different requests among `refused`.
    pub examples: Vec<RequestLine>,
}

impl JudgedRequests {
    pub fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.refused += other.refused;
        self.allowed += other.allowed;
        for example in other.examples {
            if self.examples.len() < EXAMPLES_MAX && !self.examples.contains(&example) {
                self.examples.push(example);
            }
        }
    }
}
