//! What this server has learned from the surveys of servers that lack disk space.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::core::Core;
use crate::membership::is_quorum;
use crate::space::DiskState;

/// A server repeats its report at least once a second. After this time without one, its disk is not known.
const VALID_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Reports {
    /// The other servers whose disks are low on space or full, with the time of their last report.
    disks: Mutex<BTreeMap<u64, (DiskState, Instant)>>,
    /// The last term with a leader according to the last survey, that leader if it still runs, and the survey's time.
    leader: Mutex<Option<(u64, Option<u64>, Instant)>>,
    /// The last time at which this server's state was found to be current without Raft.
    current_at: Mutex<Option<Instant>>,
    /// Locked while the answer to a survey waits for openraft's core.
    pub(super) asking_core: Arc<tokio::sync::Mutex<()>>,
}

impl Reports {
    pub(super) fn record(&self, id: u64, state: DiskState) {
        let mut disks = self.disks.lock();
        disks.retain(|other, (_, at)| *other != id && at.elapsed() < VALID_FOR);
        if state != DiskState::Ok {
            disks.insert(id, (state, Instant::now()));
        }
    }

    /// The state of another server's disk and the age of its report, if the disk lacks space.
    pub(crate) fn of(&self, id: u64) -> Option<(DiskState, Duration)> {
        self.disks.lock().get(&id).map(|(state, at)| (*state, at.elapsed())).filter(|(_, age)| *age < VALID_FOR)
    }

    pub(super) fn observe(&self, term: u64, leader: Option<u64>) {
        *self.leader.lock() = Some((term, leader, Instant::now()));
    }

    pub(super) fn forget_leader(&self) {
        *self.leader.lock() = None;
    }

    /// The cluster's leader, given the term and the leader that openraft knows. These are outdated while the disk is
    /// full, and afterwards until openraft has reached the observed term.
    pub(crate) fn leader(&self, term: u64, known: Option<u64>, disk: DiskState) -> Option<u64> {
        match *self.leader.lock() {
            Some((observed, leader, at))
                if (disk == DiskState::Full || observed > term) && at.elapsed() < VALID_FOR =>
            {
                leader
            }
            Some(_) | None => known,
        }
    }

    pub(super) fn record_current(&self, at: Instant) {
        let mut current_at = self.current_at.lock();
        *current_at = (*current_at).max(Some(at));
    }

    /// The age of this server's state, if the mirror or a quorum read has ever confirmed it.
    pub(crate) fn since_current(&self) -> Option<Duration> {
        self.current_at.lock().map(|at| at.elapsed())
    }
}

/// A sentence that names the voters whose disks are full; `None` if there is none.
pub(crate) fn full_voters(core: &Core) -> Option<String> {
    let members = core.progress.published().membership;
    let full = members.voter_ids().filter(|id| core.disk_of(*id) == DiskState::Full);
    let names: Vec<&str> = full.filter_map(|id| Some(members.get_node(&id)?.name.as_str())).collect();
    match names.as_slice() {
        [] => None,
        [name] => Some(format!("the disk of server {name} is full")),
        names => Some(format!("the disks of the servers {} are full", names.join(", "))),
    }
}

/// Whether so many disks are full that no quorum can store an entry or a vote.
pub(crate) fn is_blocked(core: &Core) -> bool {
    if !core.progress.space.is_full() && core.reports.disks.lock().is_empty() {
        return false;
    }
    let members = core.progress.published().membership;
    let has_space = |id: u64| core.disk_of(id) != DiskState::Full;
    !members.voter_ids().all(has_space) && !is_quorum(members.get_joint_config(), has_space)
}
