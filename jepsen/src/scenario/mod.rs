//! Test scenarios: which workloads run under which faults for how long, and the matrix of all combinations.

mod matrix;
mod table;

pub use matrix::{Cell, FAULT_COLUMNS, MATRIX, Tier, WORKLOAD_ROWS, cells};
pub use table::{SCENARIOS, named};

use crate::nemesis::{self, Need};

/// One scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scenario {
    pub name: String,
    pub what: String,
    /// The number of servers in each datacenter.
    pub servers: u8,
    /// Names of test workloads, see `workload::named`.
    pub workloads: Vec<String>,
    /// Names of faults in `nemesis::FAULTS`.
    pub faults: Vec<String>,
    /// Seconds during which faults are injected.
    pub seconds: u64,
    /// Additional time to inject requested faults that were not in force yet.
    pub catch_up_seconds: u64,
    /// Minimum and maximum time in milliseconds that one fault stays in force.
    pub hold_ms: (u64, u64),
    /// Pause between two faults, in milliseconds.
    pub rest_ms: u64,
    /// Number of faults in force at the same time.
    pub tracks: usize,
    /// Numbers of the faults that must be injected both with and without the leader among their targets.
    pub both_leader_cases: Vec<String>,
    pub snapshot_threshold: u64,
    /// The number of log entries that stay below a raft snapshot; `None`: so many that the log is never purged.
    pub trailing_logs: Option<u64>,
    /// Whether each server gets its own file system, if the backend supports it.
    pub disks: bool,
}

impl Scenario {
    /// Creates a test scenario with default settings.
    #[must_use]
    pub fn new(name: &str, what: &str, workloads: &[&str], faults: &[&str], seconds: u64) -> Self {
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        Self {
            name: name.to_owned(),
            what: what.to_owned(),
            servers: 3,
            workloads: owned(workloads),
            faults: owned(faults),
            seconds,
            catch_up_seconds: 30,
            hold_ms: (1500, 4000),
            rest_ms: 1200,
            tracks: 1,
            both_leader_cases: Vec::new(),
            snapshot_threshold: 50,
            trailing_logs: None,
            disks: false,
        }
    }

    fn both(mut self, faults: &[&str]) -> Self {
        self.both_leader_cases = faults.iter().map(|fault| (*fault).to_owned()).collect();
        self
    }

    fn hold(mut self, least_ms: u64, most_ms: u64) -> Self {
        self.hold_ms = (least_ms, most_ms);
        self
    }

    fn on_disks(mut self) -> Self {
        self.disks = true;
        self
    }

    /// The number of datacenters that the workloads need, including that of a cluster peer.
    #[must_use]
    pub fn datacenters(&self) -> u8 {
        if self.has_mesh() {
            3
        } else if self.workloads.iter().any(|name| name == "federation") {
            2
        } else {
            1
        }
    }

    /// Whether a workload needs two datacenters and a peer, with sidecars and mesh gateways.
    #[must_use]
    pub fn has_mesh(&self) -> bool {
        self.workloads.iter().any(|name| name == "mesh")
    }

    /// Whether a workload needs services with sidecars.
    #[must_use]
    pub fn has_sidecars(&self) -> bool {
        self.workloads.iter().any(|name| name == "authz" || name == "revocation")
    }

    /// Whether a workload needs servers with access control.
    #[must_use]
    pub fn has_acls(&self) -> bool {
        self.workloads.iter().any(|name| name == "tokens" || name == "revocation")
    }

    /// Whether a fault of the test scenario has this requirement.
    #[must_use]
    pub fn needs(&self, need: Need) -> bool {
        let mut rows = self.faults.iter().filter_map(|name| nemesis::named(name));
        rows.any(|row| row.needs.contains(&need))
    }

    /// The numbers of the faults that the test scenario must inject, e.g. `F1`.
    #[must_use]
    pub fn fault_numbers(&self) -> Vec<String> {
        let numbers = self.faults.iter().filter_map(|name| nemesis::named(name));
        let mut numbers: Vec<String> = numbers.map(|row| row.number.to_owned()).collect();
        numbers.sort();
        numbers.dedup();
        numbers
    }
}
