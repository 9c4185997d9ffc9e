//! Each server reports the heartbeats of its client agents to the leader, which sets `serfHealth` from them.
//!
//! ```text
//! heartbeats ─> LastSeen ─> leader's LastSeen ─> FailureDetector ─> serfHealth
//! ```

mod ephemeral;
mod failure_detector;
mod last_seen;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use weft_calls::{Call, Empty, Handlers};
use weft_model::acl::{Machine, MachineOp};
use weft_model::{Command, NodeName};
use weft_raft::Raft;
use weft_state::{StateView, Store};

use ephemeral::Absences;
use failure_detector::{FAILED_AFTER, FailureDetector};
pub use last_seen::LastSeen;

/// A server reports the heartbeats of its client agents to the leader.
const REPORT_HEARTBEATS: Call<HeartbeatAges, Empty> = Call::new("clients/heard");

const EVERY: Duration = Duration::from_millis(700);

/// The most machines that one tick removes, so that it does not delay the next one.
const REMOVALS_MAX: usize = 32;

/// The time limit for reporting heartbeats to the leader.
const REPORT_MAX: Duration = Duration::from_secs(2);

/// The report of a server to the leader: the milliseconds since the last heartbeat of each client agent.
type HeartbeatAges = BTreeMap<NodeName, u64>;

/// Runs forever.
pub async fn run(store: Arc<Store>, raft: Arc<Raft>, last_seen: LastSeen) {
    let started = Instant::now();
    let mut ticks = weft_tasks::ticks(EVERY);
    let mut detector = None;
    let mut absences = Absences::default();
    loop {
        ticks.tick().await;
        if !raft.leads() {
            detector = None;
            absences = Absences::default();
            report(&raft, &last_seen).await;
            continue;
        }
        last_seen.record_leader_contact();
        let state = store.current();
        let detector: &mut FailureDetector = detector.get_or_insert_default();
        for command in detector.poll(started.elapsed(), &last_seen.seen_within(FAILED_AFTER), &StateView::new(&state)) {
            log(&command);
            // If this update of `serfHealth` fails, the next tick proposes it again.
            if let Err(error) = store.propose(command).await {
                tracing::warn!(%error, "cannot write the health of a client agent to the catalog");
            }
        }
        retire_absent(&mut absences, started.elapsed(), &last_seen, &store).await;
    }
}

/// Removes the ephemeral machines that have stayed away.
async fn retire_absent(absences: &mut Absences, now: Duration, last_seen: &LastSeen, store: &Store) {
    let state = store.current();
    let machines = Vec::from_iter(StateView::new(&state).machines());
    let heard = last_seen.seen_within(FAILED_AFTER);

    let tokens = StateView::new(&state).group_tokens();
    let can_rejoin = |machine: &Machine| {
        let token = machine.member.as_ref().and_then(|member| tokens.get(&member.token));
        token.is_some_and(|token| !token.is_suspended && !token.has_expired(weft_host::now()))
    };

    let held_before = absences.held;
    let due = absences.poll(now, &machines, |node| heard.contains_key(node), can_rejoin);
    if absences.held > held_before {
        tracing::warn!(
            machines = absences.held,
            "silent ephemeral machines may only be cut off, so they are kept: if they are gone, run `weft machine prune`"
        );
    }

    let retire = |op: MachineOp| {
        if let MachineOp::Retire { node, .. } = &op {
            tracing::info!(target: "weft::audit", %node, "removing an ephemeral machine that has stayed away");
        }
        store.propose(op.into())
    };
    // If a removal fails, the next tick proposes it again.
    let outcomes = join_all(due.into_iter().take(REMOVALS_MAX).map(retire)).await;
    if let Some(error) = outcomes.into_iter().find_map(Result::err) {
        tracing::warn!(%error, "cannot remove an ephemeral machine");
    }
}

fn log(command: &Command) {
    if let Command::UpdateCheck { node, output, .. } = command {
        tracing::info!(%node, "client agent: {output}");
    } else if let Command::Deregister { node, .. } = command {
        tracing::info!(%node, "client agent: failed for 72 hours, removed from the catalog");
    }
}

async fn report(raft: &Raft, last_seen: &LastSeen) {
    let ago = |(node, ago): (NodeName, Duration)| (node, u64::try_from(ago.as_millis()).unwrap_or(u64::MAX));
    let heard: HeartbeatAges = last_seen.seen_within(FAILED_AFTER).into_iter().map(ago).collect();
    if heard.is_empty() {
        return;
    }
    match timeout(REPORT_MAX, raft.call_leader(REPORT_HEARTBEATS, &heard)).await {
        Ok(Ok(Empty)) => last_seen.record_leader_contact(),
        Ok(Err(error)) => tracing::debug!(%error, "cannot report heartbeats of client agents to the leader"),
        Err(_) => tracing::debug!("reporting heartbeats of client agents to the leader timed out"),
    }
}

impl LastSeen {
    /// Records the heartbeats that other servers report while this server leads.
    pub fn serve(&self, leader: &mut Handlers) {
        leader.add(REPORT_HEARTBEATS, self, async |last_seen, heard| {
            heard.into_iter().for_each(|(node, ago)| last_seen.record(node, Duration::from_millis(ago)));
            Ok(Empty)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_keep_their_wire_format() {
        REPORT_HEARTBEATS.assert_wire_format();
    }
}
