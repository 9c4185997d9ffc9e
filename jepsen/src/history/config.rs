//! The configuration of a test run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The content of `config.json` in the folder of a test run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunConfig {
    /// The name of the test scenario, e.g. `S1`.
    pub scenario: String,
    pub seed: u64,
    /// The system under test, e.g. `weft`, `etcd` or `consul-stale`.
    pub system: String,
    /// The names of the initial servers.
    pub servers: Vec<String>,
    /// The names of the initial servers of each datacenter, beginning with the primary.
    pub datacenters: Vec<Vec<String>>,
    /// The names of the cluster's members at the end of the load; empty if the run failed earlier.
    pub servers_at_end: Vec<String>,
    /// The names of the test workloads, e.g. `register`.
    pub workloads: Vec<String>,
    /// Faults that the scenario asked for, e.g. `F1`.
    pub faults: Vec<String>,
    /// Faults that must be injected both with and without the leader among their targets.
    pub both_leader_cases: Vec<String>,
    /// Whether each server must have purged its log.
    pub purges: bool,
    /// Prefixes of the names of the checkers to run; empty: all that apply to the workloads.
    pub checkers: Vec<String>,
    /// Times since the start of the run: when the load began, the faults began, the faults ended, and the load with its
    /// final reads ended.
    pub warm_up_ns: u64,
    pub faults_ns: u64,
    pub heal_ns: u64,
    pub end_ns: u64,
    /// How many operations of each kind must succeed while faults are injected.
    pub ok_under_faults: u64,
    /// Two election timeouts, in milliseconds: the time that the checker C11 allows for a new leader.
    pub election_ms: u64,
    /// The time in milliseconds that the checker C11 allows until all members have the same state.
    pub recovery_ms: u64,
    /// Whether faults paused processes or changed clocks; then lock holders without fencing tokens may overlap.
    pub pauses_or_clocks: bool,
    /// The versions of the harness, the tested programs and the kernel.
    pub versions: BTreeMap<String, String>,
    /// More details of the test run, e.g. its backend and the command line that repeats it.
    pub extra: Value,
}

impl RunConfig {
    /// Whether the scenario asked for the fault with this name, e.g. `kill-all`.
    #[must_use]
    pub fn injects(&self, fault: &str) -> bool {
        self.extra["fault_names"].as_array().is_some_and(|names| names.iter().any(|name| name == fault))
    }

    /// The servers that the final reads must include.
    #[must_use]
    pub fn last_servers(&self) -> &[String] {
        if self.servers_at_end.is_empty() { &self.servers } else { &self.servers_at_end }
    }
}
