//! The plan of a test run, and the cluster that is created from it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use serde_json::json;

use crate::cluster::{Cluster, Consul, Etcd, Setup, System, Weft};
use crate::history::{Recorder, RunConfig};
use crate::native::Native;
use crate::nemesis::Need;
use crate::net::Network;
use crate::net::plain::PlainNetwork;
use crate::net::root::RootNetwork;
use crate::scenario::Scenario;

/// How servers are isolated and faults are injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Backend {
    /// Network namespaces, a userspace network switch and loop-device disks; needs root
    Root,
    /// Loopback addresses and TCP relays; cannot simulate power failures
    Plain,
}

impl Backend {
    /// The backend's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Root => "root",
            Self::Plain => "plain",
        }
    }

    /// Whether the backend meets a requirement of a fault.
    #[must_use]
    pub fn meets(self, need: Need) -> bool {
        self == Self::Root || !need.wants_root()
    }
}

/// The system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum SystemKind {
    Weft,
    Etcd,
    /// etcd without syncs, which loses acknowledged writes
    EtcdNoSync,
    Consul,
    /// Consul with stale reads that are recorded as linearizable
    ConsulStale,
    ConsulConsistent,
}

impl SystemKind {
    /// The name by which workloads know the system under test.
    #[must_use]
    pub fn workload_name(self) -> &'static str {
        match self {
            Self::Weft => "weft",
            Self::Etcd | Self::EtcdNoSync => "etcd",
            Self::Consul => "consul",
            Self::ConsulStale => "consul-stale",
            Self::ConsulConsistent => "consul-consistent",
        }
    }
}

impl fmt::Display for SystemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::EtcdNoSync { "etcd without syncs" } else { self.workload_name() })
    }
}

/// All settings of a test run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub scenario: Scenario,
    pub seed: u64,
    pub system: SystemKind,
    pub backend: Backend,
    /// The path of the server program under test.
    pub program: PathBuf,
    /// The path of the released weft binary, for upgrade tests.
    pub released: Option<PathBuf>,
    /// The path of Envoy, which is then one of the sidecars.
    pub envoy: Option<PathBuf>,
    pub mutant: Option<String>,
    /// The run's folder.
    pub dir: PathBuf,
}

/// The size of the separate disk of each server.
const DISK_MIB: u64 = 256;

impl Plan {
    /// Creates the test cluster without starting it.
    ///
    /// # Errors
    /// When the C programs, the network or a disk cannot be created.
    pub(super) fn cluster(&self, recorder: &Recorder) -> Result<Cluster> {
        let native = Native::build(&self.dir.join("native")).context("compile the C programs of the harness")?;
        let network: Arc<dyn Network> = match self.backend {
            Backend::Root => Arc::new(RootNetwork::new(&native.tool, self.seed)?),
            Backend::Plain => Arc::new(PlainNetwork::new(self.seed)?),
        };
        let disk_mib = (self.backend == Backend::Root && self.scenario.disks).then_some(DISK_MIB);
        let setup = Setup {
            system: self.system()?,
            released: self.released.clone(),
            network,
            recorder: recorder.clone(),
            native: Some(native),
            dir: self.dir.clone(),
            disk_mib,
        };
        Cluster::new(setup, self.scenario.servers, self.scenario.datacenters())
    }

    fn system(&self) -> Result<Arc<dyn System>> {
        let program = self.program.clone();
        Ok(match self.system {
            SystemKind::Weft => {
                let config = self.dir.join("weft.json");
                let mut settings = Weft::settings(self.scenario.snapshot_threshold, self.scenario.servers);
                if let Some(entries) = self.scenario.trailing_logs {
                    settings["raft_trailing_logs"] = json!(entries);
                }
                if self.scenario.has_sidecars() || self.scenario.has_mesh() {
                    settings["default_intention_policy"] = json!("deny");
                }
                if self.scenario.has_mesh() {
                    // The mesh gateways have a loopback address, which a peer may not name by default.
                    settings["peering"] = json!({"allowed_networks": ["127.0.30.0/24", "10.78.0.0/24"]});
                }
                if self.scenario.has_acls() {
                    // The harness sends its own requests without a token.
                    let tokens = json!({"initial_management": crate::workload::tokens::MANAGEMENT});
                    settings["acl"] = json!({"enabled": true, "default_policy": "allow", "tokens": tokens});
                }
                std::fs::write(&config, settings.to_string())?;
                let token_dir = self.scenario.has_mesh().then(|| self.dir.clone());
                Arc::new(Weft { program, mutant: self.mutant.clone(), config, token_dir })
            }
            SystemKind::Etcd => Arc::new(Etcd { program, syncs: true }),
            SystemKind::EtcdNoSync => Arc::new(Etcd { program, syncs: false }),
            SystemKind::Consul | SystemKind::ConsulStale | SystemKind::ConsulConsistent => {
                Arc::new(Consul { program, name: self.system.workload_name().to_owned() })
            }
        })
    }

    /// The configuration of the test run, as far as it is known before the start.
    pub(super) fn config(&self) -> RunConfig {
        let scenario = &self.scenario;
        let numbers = scenario.fault_numbers();
        RunConfig {
            scenario: scenario.name.clone(),
            seed: self.seed,
            system: self.system.workload_name().to_owned(),
            servers: (1..=scenario.servers * scenario.datacenters()).map(|number| format!("s{number}")).collect(),
            workloads: scenario.workloads.clone(),
            pauses_or_clocks: numbers.iter().any(|number| number == "F2" || number == "F6"),
            faults: numbers,
            both_leader_cases: scenario.both_leader_cases.clone(),
            purges: scenario.trailing_logs.is_some(),
            ok_under_faults: 1,
            election_ms: 1600,
            recovery_ms: 30_000,
            versions: versions(&self.program, self.released.as_deref()),
            extra: json!({
                "backend": self.backend.name(),
                "program": self.program,
                "released": self.released,
                "envoy": self.envoy,
                "mutant": self.mutant,
                "fault_names": scenario.faults,
                "seconds": scenario.seconds,
                "replay": self.replay(),
            }),
            ..RunConfig::default()
        }
    }

    /// The command line that repeats the test run with the same workloads, faults, duration, seed and backend. Other
    /// options, e.g. --servers and --mutant, are missing.
    #[must_use]
    pub fn replay(&self) -> String {
        let scenario = &self.scenario;
        format!(
            "weft-jepsen run {} --workloads {} --faults {} --seconds {} --tracks {} --seed {} --backend {}",
            scenario.name,
            scenario.workloads.join(","),
            scenario.faults.join(","),
            scenario.seconds,
            scenario.tracks,
            self.seed,
            self.backend.name()
        )
    }
}

fn versions(program: &Path, released: Option<&Path>) -> std::collections::BTreeMap<String, String> {
    let said = |program: &Path, arg: &str| {
        let output = std::process::Command::new(program).arg(arg).output().ok()?;
        Some(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
    };
    let mut versions = std::collections::BTreeMap::new();
    versions.insert("harness".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
    versions.extend(said(program, "--version").map(|version| ("program".to_owned(), version)));
    let released = released.and_then(|released| said(released, "--version"));
    versions.extend(released.map(|version| ("released".to_owned(), version)));
    versions.extend(said("uname".as_ref(), "-sr").map(|version| ("kernel".to_owned(), version)));
    versions
}

/// Writes the configuration of a test run: at its start, and again at its end with the times of its phases.
pub(super) trait WriteConfig {
    /// Writes `config.json` in the run's folder.
    ///
    /// # Errors
    /// When the file cannot be written.
    fn write(&self, plan: &Plan) -> Result<()>;
}

impl WriteConfig for RunConfig {
    fn write(&self, plan: &Plan) -> Result<()> {
        Ok(std::fs::write(plan.dir.join("config.json"), serde_json::to_vec_pretty(self)?)?)
    }
}
