//! The state that all injected faults of a test run share: the cluster, the fault record, and the claims on servers and
//! other resources.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;

use super::fault_run::Aim;
use super::table::Row;
use crate::cluster::Cluster;
use crate::cluster::mesh::Mesh;
use crate::cluster::sidecars::Sidecars;
use crate::history::{FaultRecord, FaultState, JsonLines, LeaderCase, Recorder};
use crate::net::{Feature, Pair};

/// Something that a fault needs from the test network, the disks or the system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The fault needs a test network with this feature.
    Net(Feature),
    /// Disks with simulated power failures.
    Power,
    /// The shim library, which is preloaded into servers to change their clocks, syncs and writes.
    Shim,
    /// A weft cluster: the fault uses weft's API or files.
    Weft,
    /// The released weft binary, from which servers are upgraded.
    Released,
    /// Several datacenters.
    Datacenters,
    /// The sidecars of the workload W6.
    Sidecars,
    /// The two datacenters and the peer of the workload W12.
    Mesh,
}

impl Need {
    /// Whether only the backend `root` meets this requirement of a fault.
    #[must_use]
    pub fn wants_root(self) -> bool {
        matches!(self, Self::Power | Self::Net(_))
    }
}

/// The state that all injected faults of a test run share.
pub struct NemesisContext {
    pub cluster: Arc<Cluster>,
    pub recorder: Recorder,
    pub sidecars: Option<Arc<Sidecars>>,
    pub mesh: Option<Arc<Mesh>>,
    records: JsonLines,
    injected: Mutex<Vec<FaultRecord>>,
    claims: Arc<Mutex<BTreeSet<String>>>,
}

/// The exclusive use of a server or another resource by one fault. Dropping the claim releases it.
#[derive(Debug)]
pub struct Claim {
    claims: Arc<Mutex<BTreeSet<String>>>,
    name: String,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.claims.lock().remove(&self.name);
    }
}

impl NemesisContext {
    /// Creates the state that all injected faults share, and the file `nemesis.jsonl` in the test run's folder.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn new(cluster: Arc<Cluster>, dir: &Path) -> Result<Self> {
        let recorder = cluster.setup.recorder.clone();
        let records = JsonLines::create(&dir.join("nemesis.jsonl"))?;
        Ok(Self {
            cluster,
            recorder,
            sidecars: None,
            mesh: None,
            records,
            injected: Mutex::default(),
            claims: Arc::default(),
        })
    }

    /// Lets faults hit these sidecars and their client agent.
    #[must_use]
    pub fn with_sidecars(self, sidecars: Option<Arc<Sidecars>>) -> Self {
        Self { sidecars, ..self }
    }

    /// Lets faults run operator actions in this mesh.
    #[must_use]
    pub fn with_mesh(self, mesh: Option<Arc<Mesh>>) -> Self {
        Self { mesh, ..self }
    }

    /// Records an injected fault that has ended.
    ///
    /// # Errors
    /// When the record cannot be written.
    pub fn keep(&self, record: FaultRecord) -> Result<()> {
        self.records.write(&record)?;
        self.injected.lock().push(record);
        Ok(())
    }

    /// A fault that must still be injected, and whether it must hit the leader; `None`: nothing is missing.
    #[must_use]
    pub fn missing(&self, rows: &[&'static Row], both: &[String]) -> Option<(&'static Row, Aim)> {
        let possible = rows.iter().copied().filter(|row| row.needs.iter().all(|need| self.lacks(*need).is_none()));
        missing(&self.injected.lock(), possible, both)
    }

    /// Claims a server, the network, the clocks or the membership for one fault; `None`: another fault has claimed it.
    #[must_use]
    pub fn claim(&self, name: &str) -> Option<Claim> {
        let taken = self.claims.lock().insert(name.to_owned());
        taken.then(|| Claim { claims: Arc::clone(&self.claims), name: name.to_owned() })
    }

    /// Why this requirement of a fault is not met in this test run; `None`: it is met.
    #[must_use]
    pub fn lacks(&self, need: Need) -> Option<String> {
        let setup = &self.cluster.setup;
        let met = match need {
            Need::Net(feature) => setup.network.can(feature),
            Need::Power => setup.disk_mib.is_some(),
            Need::Shim => setup.native.is_some() && setup.system.preloads(),
            Need::Weft => setup.system.name() == "weft",
            Need::Released => setup.released.is_some(),
            Need::Datacenters => self.cluster.datacenters().len() > 1,
            Need::Sidecars => self.sidecars.is_some(),
            Need::Mesh => self.mesh.is_some(),
        };
        (!met).then(|| {
            format!("{} on the backend {} does not provide {need:?}", setup.system.name(), setup.network.name())
        })
    }

    /// The number that stands for a server in the links of the test network.
    ///
    /// # Errors
    /// When there is no server of this name.
    pub fn number(&self, name: &str) -> Result<u8> {
        Ok(self.cluster.info(name)?.number)
    }

    /// All directed network links from one group of servers to another.
    ///
    /// # Errors
    /// When there is no server of one of the names.
    pub fn links(&self, from: &[String], to: &[String]) -> Result<Vec<Pair>> {
        let mut links = Vec::new();
        for source in from {
            for target in to.iter().filter(|target| *target != source) {
                links.push((self.number(source)?, self.number(target)?));
            }
        }
        Ok(links)
    }
}

fn missing(
    injected: &[FaultRecord],
    mut rows: impl Iterator<Item = &'static Row>,
    both: &[String],
) -> Option<(&'static Row, Aim)> {
    let seen = |row: &Row, fits: &dyn Fn(&FaultRecord) -> bool| {
        injected
            .iter()
            .any(|record| record.fault == row.number && record.state == FaultState::Installed && fits(record))
    };
    rows.find_map(|row| {
        let wanted = |aim, case| {
            let due = both.iter().any(|number| number == row.number) && !seen(row, &|record| record.leader == case);
            due.then_some((row, aim))
        };
        let never = || (!seen(row, &|_| true)).then_some((row, Aim::Follower));
        wanted(Aim::Leader, LeaderCase::Hit).or_else(|| wanted(Aim::Follower, LeaderCase::Spared)).or_else(never)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::nemesis::named;

    #[test]
    fn only_missing_faults_are_injected_again() {
        let rows = || [named("kill").unwrap(), named("pause").unwrap()].into_iter();
        let record = |fault: &str, leader| FaultRecord {
            fault: fault.to_owned(),
            leader,
            state: FaultState::Installed,
            ..FaultRecord::default()
        };
        let both = ["F1".to_owned()];
        let next = |injected: &[FaultRecord]| missing(injected, rows(), &both).map(|(row, aim)| (row.name, aim));
        let mut injected = vec![record("F1", LeaderCase::Unknown)];
        assert_eq!(next(&injected), Some(("kill", Aim::Leader)));
        injected.push(record("F1", LeaderCase::Hit));
        assert_eq!(next(&injected), Some(("kill", Aim::Follower)));
        injected.push(record("F1", LeaderCase::Spared));
        assert_eq!(next(&injected), Some(("pause", Aim::Follower)));
        injected.push(FaultRecord { state: FaultState::Skipped(String::new()), ..record("F2", LeaderCase::Spared) });
        assert_eq!(next(&injected), Some(("pause", Aim::Follower)));
        injected.push(record("F2", LeaderCase::Unknown));
        assert_eq!(next(&injected), None);
    }
}
