//! Finds client agents that run with the identity of another one, as on a cloned machine.
//!
//! ```text
//! hellos and heartbeats ─> each server's Clones ─> the leader's Detector ─> verdicts, addresses of clones
//! ```

mod detector;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until, timeout};
use weft_calls::{Call, Handlers};
use weft_model::NodeName;
use weft_model::catalog::Node;
use weft_raft::Raft;
use weft_state::{StateView, Store};

use detector::{CloneAddresses, Detector, Sighting};
pub use detector::{ProcessStamp, Verdict};

/// A server reports the messages of its client agents to the leader. Leaders before 0.5.0 refuse the call.
const REPORT: Call<Vec<Sighting>, Judgement> = Call::new("clients/processes");

const EVERY: Duration = Duration::from_millis(700);

/// A later report would make an ended process look alive, and an agent waits only three seconds for its welcome.
const REPORT_MAX: Duration = Duration::from_secs(1);

/// Longer names, IDs and addresses are cut, which bounds the leader's table.
const TEXT_MAX: usize = 256;

#[derive(Default, Serialize, Deserialize)]
struct Judgement {
    /// One for each sighting.
    verdicts: Vec<Verdict>,
    clones: CloneAddresses,
}

/// The client agent at the other end of one connection.
pub struct AgentProcess {
    sighting: Mutex<Sighting>,
    /// The arrival of a heartbeat that the leader has not been told of.
    unreported_since: Mutex<Option<Instant>>,
    is_clone: AtomicBool,
}

impl AgentProcess {
    pub fn new(node: &Node, stamp: Option<ProcessStamp>, source: IpAddr) -> Self {
        let bounded = |text: &str| text[..text.floor_char_boundary(TEXT_MAX)].to_owned();
        let sighting = Sighting {
            node_id: bounded(&node.id),
            name: bounded(node.name.as_str()).into(),
            address: bounded(&node.address),
            source: source.to_canonical(),
            stamp,
            is_authorized: false,
        };
        Self { sighting: Mutex::new(sighting), unreported_since: Mutex::default(), is_clone: AtomicBool::new(false) }
    }

    /// Lets this process count against later ones, once `may_write` holds for its node name and node ID.
    pub fn authorize(&self, may_write: impl FnOnce(&NodeName, &str) -> bool) {
        let mut sighting = self.sighting.lock();
        sighting.is_authorized = sighting.is_authorized || may_write(&sighting.name, &sighting.node_id);
    }

    /// Whether the process has shown a token that may write this node.
    pub fn speaks_for(&self, node: &NodeName) -> bool {
        let sighting = self.sighting.lock();
        sighting.is_authorized && sighting.name == *node
    }

    pub fn is_clone(&self) -> bool {
        self.is_clone.load(Ordering::Relaxed)
    }

    /// The last heartbeat, with the time that it has waited here added to the tenure.
    fn take_report(&self) -> Sighting {
        let waited = self.unreported_since.lock().take().map(|arrival| arrival.elapsed()).unwrap_or_default();
        let mut sighting = self.sighting.lock().clone();
        if let Some(ProcessStamp { tenure_ms: Some(tenure_ms), .. }) = &mut sighting.stamp {
            *tenure_ms = tenure_ms.saturating_add(u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
        }
        sighting
    }
}

/// What a server knows about clones. All copies of the value share it.
#[derive(Clone)]
pub struct Clones(Arc<Inner>);

struct Inner {
    started: Instant,
    /// The agents that have sent a heartbeat since the last report.
    unreported: Mutex<Vec<Arc<AgentProcess>>>,
    /// Used while this server leads.
    detector: Mutex<Detector>,
    addresses: Mutex<CloneAddresses>,
}

impl Default for Clones {
    fn default() -> Self {
        Self(Arc::new(Inner {
            started: Instant::now(),
            unreported: Mutex::default(),
            detector: Mutex::default(),
            addresses: Mutex::default(),
        }))
    }
}

impl Clones {
    /// Asks the leader about an agent that connects. Without an answer the agent is admitted, because it must keep
    /// working during an outage, and its heartbeats are judged later.
    pub async fn check(&self, raft: &Raft, process: &AgentProcess) -> Verdict {
        let sighting = process.sighting.lock().clone();
        let is_marked = sighting.stamp.is_some_and(|stamp| stamp.is_clone);

        let verdict = ask_leader(raft, vec![sighting]).await.and_then(|mut judgement| judgement.verdicts.pop());
        let verdict = if is_marked { Verdict::Clone } else { verdict.unwrap_or_default() };
        process.is_clone.store(verdict == Verdict::Clone, Ordering::Relaxed);
        verdict
    }

    pub fn record_heartbeat(&self, process: &Arc<AgentProcess>, stamp: Option<ProcessStamp>) {
        process.sighting.lock().stamp = stamp;
        if process.unreported_since.lock().replace(Instant::now()).is_none() {
            self.0.unreported.lock().push(Arc::clone(process));
        }
    }

    /// The addresses from which clones of this node were recently refused.
    pub fn addresses(&self, node_id: &str) -> Vec<String> {
        self.0.addresses.lock().get(node_id).into_iter().flatten().cloned().collect()
    }

    /// Reports the heartbeats to the leader. Runs forever.
    pub async fn run(self, raft: Arc<Raft>) {
        loop {
            sleep_until(weft_tasks::next_tick(EVERY)).await;
            let found = self.0.detector.lock().sweep(self.0.started.elapsed());
            if raft.leads() {
                self.publish(found);
            }

            let processes = std::mem::take(&mut *self.0.unreported.lock());
            let sightings = processes.iter().map(|process| process.take_report()).collect();
            let Some(judgement) = ask_leader(&raft, sightings).await else { continue };
            for (process, verdict) in processes.iter().zip(judgement.verdicts) {
                process.is_clone.store(verdict == Verdict::Clone, Ordering::Relaxed);
            }
            self.publish(judgement.clones);
        }
    }

    fn publish(&self, found: CloneAddresses) {
        let mut known = self.0.addresses.lock();
        for (node_id, addresses) in &found {
            let is_new = |address: &&String| known.get(node_id).is_none_or(|known| !known.contains(*address));
            for address in addresses.iter().filter(is_new) {
                tracing::warn!(node_id, address, "refused a client agent that is a clone of a live node");
            }
        }
        *known = found;
    }

    /// Judges the reports of all servers while this one leads.
    pub fn serve(&self, leader: &mut Handlers, store: Arc<Store>) {
        leader.add(REPORT, &(self.clone(), store), async |(clones, store), sightings| {
            Ok(clones.judge(&sightings, &StateView::untracked(&store.current())))
        });
    }

    /// Only the IDs of registered nodes are followed, so that the table grows with the catalog.
    fn judge(&self, sightings: &[Sighting], view: &StateView<'_>) -> Judgement {
        let mut detector = self.0.detector.lock();
        let now = self.0.started.elapsed();

        let mut verdicts = Vec::with_capacity(sightings.len());
        for sighting in sightings {
            let id = &sighting.node_id;
            let is_registered = || !id.is_empty() && view.node(&sighting.name).is_some_and(|node| node.value.id == *id);
            let is_followed = detector.knows(id) || is_registered();
            verdicts.push(if is_followed { detector.observe(sighting, now) } else { Verdict::Unique });
        }
        Judgement { verdicts, clones: self.0.addresses.lock().clone() }
    }
}

async fn ask_leader(raft: &Raft, sightings: Vec<Sighting>) -> Option<Judgement> {
    if !raft.contact().known_leader {
        return None;
    }
    timeout(REPORT_MAX, raft.call_leader(REPORT, &sightings)).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_keep_their_wire_format() {
        REPORT.assert_wire_format();
    }
}
