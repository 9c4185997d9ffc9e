//! The loop in which the leader of the primary datacenter moves the canaries on. It keeps nothing between its rounds.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use weft_host::canary::{confirm, observe, situation};
use weft_host::pool::Queue;
use weft_host::{Host, ProvenWrite, ServerParts, cut};
use weft_model::config_entry::canary::Phase;
use weft_model::config_entry::{Canary, Kind};
use weft_model::{ApplyError, Author, Command, Reply, Topic};
use weft_policy::canary::{Decision, Observation, Transition};
use weft_state::{ProposeError, State, StateView};

/// The longest pause between two decisions about a running canary, and about one that is pending or paused.
const ROUND: Duration = Duration::from_millis(500);
const SLOW_ROUND: Duration = Duration::from_secs(2);

/// Runs for as long as the server does.
pub(crate) async fn drive(host: Host) {
    tokio::join!(rounds(&host, Phase::Running), rounds(&host, Phase::Paused), rounds(&host, Phase::Pending));
}

/// Periodically decides and writes the next step of every canary release in `phase`. Runs forever, but acts only on the
/// leader of the primary datacenter. Each phase has its own loop, so that many waiting canaries do not delay a
/// rollback.
async fn rounds(host: &Host, phase: Phase) {
    let Some(server) = &host.server else { return };
    let mut changes = host.store.subscribe(BTreeSet::from([Topic::ConfigKind(Kind::Canary)]));
    loop {
        let names = names_in(&host.store.current(), phase);
        if names.is_empty() {
            changes.changed().await;
            continue;
        }

        if server.cluster.raft_stats().is_leader && !host.store.current().is_secondary() {
            // Canaries start one after the other, so that each counts those that run already.
            let batch_size = if phase == Phase::Pending { 1 } else { names.len() };
            for batch in names.chunks(batch_size) {
                join_all(batch.iter().map(|name| advance(host, server, name))).await;
            }
        }

        if phase == Phase::Running {
            drop(timeout(ROUND, changes.changed()).await);
        } else {
            sleep(SLOW_ROUND).await;
        }
    }
}

fn names_in(state: &State, phase: Phase) -> Vec<String> {
    let canaries = StateView::untracked(state).documents::<Canary>();
    canaries.filter(|canary| canary.phase() == phase).map(|canary| canary.name.clone()).collect()
}

/// Decides about the next step of one canary, and writes it.
async fn advance(host: &Host, server: &ServerParts, name: &str) {
    let state = &*host.store.current();
    let Some(canary) = StateView::untracked(state).document::<Canary>(name) else { return };
    let mut observed = observe(host, server, state, canary).await;
    let Some(mut change) = decide(host, state, canary, &observed).await else { return };

    // Before a running canary gets more traffic, the decision is repeated with a confirmed observation.
    if canary.phase() == Phase::Running && matches!(change.phase, Phase::Running | Phase::Promoted) {
        observed = confirm(host, server, state, canary).await;
        let Some(confirmed) = decide(host, state, canary, &observed).await else { return };
        change = confirmed;
    }

    // A refused step leads to a rollback, and a refused rollback to a pause.
    for _ in 0..3 {
        let Err(why) = commit(host, state, canary, &observed, &change).await else { return };
        let view = StateView::untracked(state);
        let Some(fallback) = situation(host, &view, canary, &observed).after_refusal(&change, &why) else { return };
        change = fallback;
    }
}

async fn decide(host: &Host, state: &State, canary: &Canary, observed: &Observation) -> Option<Transition> {
    let decide = || situation(host, &StateView::untracked(state), canary, observed).decide();
    // Only the checks before the first step can take long.
    let decision = if canary.phase().is_active() { decide() } else { Queue::Duties.run(decide).await };
    match decision {
        Decision::Change(change) => Some(change),
        Decision::Wait(_) => None,
    }
}

/// Writes a canary's transition as one transaction. Returns the reason as an error if the transition is invalid or
/// refused, for example because it would break a policy invariant. A concurrent change or a Raft failure returns `Ok`,
/// because the next round decides again.
async fn commit(
    host: &Host,
    state: &State,
    canary: &Canary,
    observed: &Observation,
    change: &Transition,
) -> Result<(), String> {
    let ops = situation(host, &StateView::untracked(state), canary, observed)
        .operations(change)
        .map_err(|error| error.to_string())?;

    // Try the operations on the state from which they were planned. A failure there is a refusal, not a race.
    if let Err(errors) = state.with(&ops, weft_host::now())
        && let Some(error) = errors.into_iter().next()
    {
        return Err(error.what);
    }

    let name = &canary.name;
    let note = change.note(canary);
    let author = Some(Author { accessor: String::new(), name: cut(&format!("canary {name}")) });
    // Anyone who may read the service sees the reason for a refusal. `allows` therefore grants no permission, which
    // keeps the details of an invariant out of that reason.
    let write =
        ProvenWrite { command: Command::Txn(ops), author, note: cut(&note), overrides: Vec::new(), allows: &|_| false };

    match host.provers.propose(&host.store, host.mesh.scope().default_policy, write).await {
        // The state has changed since the transition was planned.
        Ok((_, Reply::Txn(Err(_)))) => {}
        Ok((index, _)) if matches!(change.phase, Phase::Running | Phase::Promoted) => {
            tracing::info!(canary = name, index, "{note}")
        }
        Ok((index, _)) => tracing::warn!(canary = name, index, "{note}"),
        Err(ProposeError::Refused(ApplyError::Refused(why))) => return Err(why),
        Err(error) => tracing::warn!(canary = name, %error, "cannot write the progress of a canary"),
    }
    Ok(())
}
