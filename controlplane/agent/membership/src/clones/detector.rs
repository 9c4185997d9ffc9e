//! The leader's table of the processes that use each node ID. Pure.
//!
//! The process that was admitted first owns a node ID. Another one is a clone once the owner has been heard twice after
//! it appeared. An agent that restarts or moves never overlaps with itself, and one late heartbeat of its former
//! process proves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_model::NodeName;

/// A process that was not heard for this long has ended. Agents send a heartbeat every 1.5 seconds.
const SILENT_AFTER: Duration = Duration::from_secs(4);

/// Messages that arrive closer together may have waited in one queue, and count as one.
const SPACING: Duration = Duration::from_secs(1);

/// How long a clone is reported after its last attempt to connect.
const REMEMBERED: Duration = Duration::from_secs(300);

/// The most processes that are kept for one node ID.
const PROCESSES_MAX: usize = 64;

/// How many of a process's latest sequence numbers are kept. A message that lags by more comes from a copy.
const SEQUENCES_MAX: usize = 16;

/// What the process of a client agent says about itself. Agents before 0.5.0 send none of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessStamp {
    /// A random number, new at each start.
    pub nonce: u64,
    /// Counts the messages. It tells a running process from a copy of its memory, which has the same nonce.
    pub sequence: u64,
    /// The time since a server first admitted the process.
    pub tenure_ms: Option<u64>,
    /// Whether this data directory has been refused as a clone before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_clone: bool,
}

/// A hello or a heartbeat of a client agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sighting {
    pub(super) node_id: String,
    pub(super) name: NodeName,
    /// The address that the agent advertised when it started.
    pub(super) address: String,
    /// The address that its connection comes from.
    pub(super) source: IpAddr,
    pub(super) stamp: Option<ProcessStamp>,
    /// Whether the agent may write the node. Otherwise any agent could lock another one out by claiming its ID.
    pub(super) is_authorized: bool,
}

/// Whether a process may use its node ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    #[default]
    Unique,
    /// An older process was heard a moment ago, and may still run.
    Undecided,
    Clone,
}

/// The addresses of refused clones, by node ID.
pub(super) type CloneAddresses = BTreeMap<String, BTreeSet<String>>;

/// A process as it is heard from one source address.
struct Process {
    latest: Sighting,
    /// When the process was first admitted, in milliseconds of the leader's clock, which may itself have started later.
    admitted_ms: Option<i128>,
    first_heard: Duration,
    last_heard: Duration,
    /// The times of its last two authorized messages that were [`SPACING`] apart, the later one first.
    proofs: [Option<Duration>; 2],
    sequences: BTreeSet<u64>,
    /// Whether its nonce and one of its sequence numbers have also come from another address.
    has_memory_copy: bool,
    is_clone: bool,
}

impl Process {
    fn new(sighting: &Sighting, now: Duration) -> Self {
        let latest = sighting.clone();
        Self {
            latest,
            admitted_ms: None,
            first_heard: now,
            last_heard: now,
            proofs: [None; 2],
            sequences: BTreeSet::new(),
            has_memory_copy: false,
            is_clone: false,
        }
    }

    fn record(&mut self, sighting: &Sighting, now: Duration) {
        self.latest.clone_from(sighting);
        if let Some(stamp) = sighting.stamp {
            self.is_clone |= stamp.is_clone;
            self.sequences.insert(stamp.sequence);
        }
        if self.sequences.len() > SEQUENCES_MAX {
            self.sequences.pop_first();
        }

        // A message that was delayed makes the process look younger than it is.
        let tenure_ms = sighting.stamp.map_or(Some(0), |stamp| stamp.tenure_ms);
        let estimate = tenure_ms.map(|tenure_ms| now.as_millis().cast_signed() - i128::from(tenure_ms));
        self.admitted_ms = self.admitted_ms.into_iter().chain(estimate).min();

        self.last_heard = now;
        if sighting.is_authorized && self.proofs[0].is_none_or(|last| now >= last + SPACING) {
            self.proofs = [Some(now), self.proofs[0]];
        }
    }

    fn has_sent(&self, sighting: &Sighting) -> bool {
        let known = &self.latest;
        if known.stamp.is_none() && sighting.stamp.is_none() {
            return known.name == sighting.name && known.address == sighting.address;
        }
        self.has_nonce_of(sighting) && known.source == sighting.source
    }

    fn has_nonce_of(&self, sighting: &Sighting) -> bool {
        self.latest.stamp.zip(sighting.stamp).is_some_and(|(own, other)| own.nonce == other.nonce)
    }

    /// A process may connect from another address, but only a copy of its memory repeats a sequence number there.
    fn is_repeated_by(&self, sighting: &Sighting) -> bool {
        let sequence = sighting.stamp.unwrap_or_default().sequence;
        let is_far_behind = self.sequences.len() == SEQUENCES_MAX && self.sequences.first() > Some(&sequence);
        self.has_nonce_of(sighting) && (is_far_behind || self.sequences.contains(&sequence))
    }

    /// Whether this is another process than `other`, with a better claim to the node ID.
    fn precedes(&self, other: &Self) -> bool {
        if self.is_clone {
            return false;
        }
        if !self.has_nonce_of(&other.latest) {
            return self.admitted_ms.is_some_and(|own| other.admitted_ms.is_none_or(|other| own < other));
        }

        // A copy of the memory has the tenure of the original, and still advertises its address.
        let claim = |process: &Self| (process.latest.address.parse() != Ok(process.latest.source), process.first_heard);
        self.has_memory_copy && other.has_memory_copy && claim(self) < claim(other)
    }

    fn has_expired(&self, now: Duration) -> bool {
        now > self.last_heard + if self.is_clone { REMEMBERED } else { SILENT_AFTER }
    }
}

#[derive(Default)]
pub(super) struct Detector {
    by_node_id: BTreeMap<String, Vec<Process>>,
}

impl Detector {
    pub(super) fn knows(&self, node_id: &str) -> bool {
        self.by_node_id.contains_key(node_id)
    }

    pub(super) fn observe(&mut self, sighting: &Sighting, now: Duration) -> Verdict {
        let processes = self.by_node_id.entry(sighting.node_id.clone()).or_default();
        processes.retain(|process| !process.has_expired(now));
        let mut process = match processes.iter().position(|process| process.has_sent(sighting)) {
            Some(position) => processes.remove(position),
            None => Process::new(sighting, now),
        };

        // An agent without a stamp has no mark that an operator could delete, so its refusal expires without the original.
        let is_expiring = process.is_clone && sighting.stamp.is_none() && processes.iter().all(|other| other.is_clone);
        if !is_expiring {
            process.record(sighting, now);
        }
        for other in processes.iter_mut().filter(|other| other.is_repeated_by(sighting)) {
            other.has_memory_copy = true;
            process.has_memory_copy = true;
        }

        let older = || processes.iter().filter(|other| other.precedes(&process));
        let verdict = if process.is_clone || older().any(|other| other.proofs[1] > Some(process.first_heard)) {
            Verdict::Clone
        } else if older().any(|other| other.proofs[0].is_some_and(|last| now <= last + SILENT_AFTER)) {
            Verdict::Undecided
        } else {
            Verdict::Unique
        };

        process.is_clone = verdict == Verdict::Clone;
        if processes.len() >= PROCESSES_MAX {
            let dispensable = processes.iter().position(|other| other.is_clone || other.proofs[0].is_none());
            processes.remove(dispensable.unwrap_or_default());
        }
        processes.push(process);
        verdict
    }

    /// Forgets the processes that have ended, and returns the clones. One whose machine has since connected with an identity
    /// of its own no longer counts.
    pub(super) fn sweep(&mut self, now: Duration) -> CloneAddresses {
        self.by_node_id.retain(|_, processes| {
            processes.retain(|process| !process.has_expired(now));
            !processes.is_empty()
        });

        let mut clones = CloneAddresses::new();
        let all = || self.by_node_id.values().flatten();
        if !all().any(|process| process.is_clone) {
            return clones;
        }

        let admitted = all().filter(|process| !process.is_clone);
        let admitted = BTreeMap::from_iter(admitted.map(|process| (&process.latest.address, &process.latest.node_id)));
        for Sighting { node_id, address, source, .. } in
            all().filter(|process| process.is_clone).map(|clone| &clone.latest)
        {
            let shown = match admitted.get(address) {
                Some(other_id) if *other_id != node_id => continue,
                // The clone advertises the address of the original.
                Some(_) => source.to_string(),
                None => address.clone(),
            };
            clones.entry(node_id.clone()).or_default().insert(shown);
        }
        clones
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process on the machine `10.0.0.HOST`, which sends a heartbeat every 1.5 seconds within these milliseconds.
    fn run(host: u8, nonce: u64, millis: std::ops::Range<u64>) -> Vec<(u64, Sighting)> {
        let source = IpAddr::from([10, 0, 0, host]);
        let beat = |(sequence, at)| {
            let stamp = ProcessStamp { nonce, sequence, tenure_ms: Some(at - millis.start), is_clone: false };
            let sighting = Sighting {
                node_id: "id".to_owned(),
                name: "web".into(),
                address: source.to_string(),
                source,
                stamp: (nonce > 0).then_some(stamp),
                is_authorized: true,
            };
            (at, sighting)
        };
        (0..).zip(millis.clone().step_by(1500)).map(beat).collect()
    }

    fn clones(runs: &[Vec<(u64, Sighting)>]) -> Vec<String> {
        let mut sightings = runs.concat();
        sightings.sort_by_key(|(at, _)| *at);

        let mut detector = Detector::default();
        let mut now = Duration::ZERO;
        for (at, sighting) in sightings {
            now = Duration::from_millis(at);
            detector.observe(&sighting, now);
        }
        detector.sweep(now).into_values().flatten().collect()
    }

    #[test]
    fn the_second_of_two_live_processes_is_the_clone() {
        // Two starts, a copy of the memory, and agents without a stamp.
        for (first, second) in [(1, 2), (1, 1), (0, 0), (0, 2), (1, 0)] {
            for start in (5000..6500).step_by(100) {
                let runs = [run(1, first, 0..30_000), run(2, second, start..start + 5000)];
                assert_eq!(clones(&runs), ["10.0.0.2"], "{first} {second} {start}");
            }
        }
    }

    #[test]
    fn an_original_that_was_cut_off_keeps_its_identity() {
        let mut original = run(1, 1, 0..40_000);
        original.retain(|(at, _)| !(5000..30_000).contains(at));
        assert_eq!(clones(&[original, run(2, 2, 15_000..40_000)]), ["10.0.0.2"]);
    }

    #[test]
    fn a_clone_that_started_first_but_was_never_admitted_does_not_evict_the_original() {
        let mut waiting = run(2, 2, 0..30_000);
        waiting.iter_mut().for_each(|(_, sighting)| sighting.stamp.as_mut().unwrap().tenure_ms = None);
        assert_eq!(clones(&[waiting, run(1, 1, 10_000..30_000)]), ["10.0.0.2"]);
    }

    #[test]
    fn a_delayed_heartbeat_does_not_make_the_original_the_younger_one() {
        let mut original = run(1, 1, 0..30_000);
        original[0].0 += 700;
        assert_eq!(clones(&[original, run(2, 2, 200..30_000)]), ["10.0.0.2"]);
    }

    #[test]
    fn a_copy_of_the_memory_is_the_clone_even_if_it_counts_ahead() {
        let mut copy = run(2, 1, 0..30_000).split_off(6);
        copy.iter_mut().for_each(|(at, _)| *at -= 4000);
        assert_eq!(clones(&[run(1, 1, 0..30_000), copy]), ["10.0.0.2"]);
    }

    #[test]
    fn a_clone_without_a_stamp_is_admitted_five_minutes_after_the_original_has_ended() {
        assert_eq!(clones(&[run(1, 0, 0..30_000), run(2, 0, 5000..320_000)]), ["10.0.0.2"]);
        assert!(clones(&[run(1, 0, 0..30_000), run(2, 0, 5000..340_000)]).is_empty());
    }

    #[test]
    fn a_restart_or_a_move_is_no_clone_even_after_a_late_heartbeat() {
        for (host, first, second) in [(1, 1, 2), (2, 1, 2), (2, 0, 0), (1, 0, 2)] {
            for delay in (0..8000).step_by(250) {
                let mut former = run(1, first, 0..9100);
                former.last_mut().unwrap().0 += delay;
                assert!(clones(&[former, run(host, second, 9200..30_000)]).is_empty(), "{host} {delay}");
            }
        }
    }

    #[test]
    fn a_process_may_connect_from_changing_addresses() {
        let mut beats = run(1, 1, 0..30_000);
        for (_, sighting) in beats.iter_mut().step_by(2) {
            sighting.source = IpAddr::from([10, 0, 0, 2]);
        }
        beats[4].0 += 2000;
        assert!(clones(&[beats]).is_empty());
    }

    #[test]
    fn an_agent_without_the_permission_locks_nobody_out() {
        let mut stranger = run(9, 9, 0..30_000);
        stranger.iter_mut().for_each(|(_, sighting)| sighting.is_authorized = false);
        assert!(clones(&[stranger, run(1, 1, 5000..30_000)]).is_empty());
    }
}
