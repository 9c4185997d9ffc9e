//! Watches a running Raft: aborts the process when openraft's core has died, and saves the watermark, a lower bound for
//! the end of the log.
//!
//! Without a core, a server would answer reads from its last state forever.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::core::Core;
use crate::fatal::abort_process;
use crate::membership;
use crate::types::ServerMetrics;

const MARK_EVERY: Duration = Duration::from_secs(5);

/// Follows openraft's metrics to record changes of the members and the leader. Periodically completes an interrupted
/// membership change, and saves the watermark: a lower bound for the end of the log, which reveals lost entries at the
/// next start. Returns when Raft is shut down. Aborts the process if openraft ends for another reason, or if saving the
/// watermark fails.
pub(crate) async fn watch(core: Arc<Core>) {
    let mut metrics = core.raft.server_metrics();
    let mut known_members = BTreeMap::new();
    let mut logged_leader = None;
    let mut watermark_timer = interval(MARK_EVERY);
    watermark_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        {
            let metrics = metrics.borrow_watched();
            note_removed(&core, &metrics, &mut known_members);
            note_leading(&core, &metrics);
            log_new_leader(&metrics, &mut logged_leader);
        }

        tokio::select! {
            biased;
            _ = watermark_timer.tick() => {
                let Some(storage) = core.storage() else { return };
                if let Err(error) = storage.log.save_watermark().await {
                    abort_process("save the watermark of the raft log", &error);
                }

                // A previous leader may have failed in the middle of a membership change.
                if is_joint(&metrics.borrow_watched()) {
                    weft_tasks::spawn(membership::finish_earlier_change(Arc::clone(&core)));
                }
            }
            changed = metrics.changed() => {
                if changed.is_err() {
                    return abort_unless_shut_down(&core).await;
                }
            }
        }
    }
}

fn is_joint(metrics: &ServerMetrics) -> bool {
    metrics.state.is_leader() && metrics.membership_config.get_joint_config().len() > 1
}

fn note_leading(core: &Core, metrics: &ServerMetrics) {
    let mut leading_since = core.leading_since.lock();
    let term = metrics.state.is_leader().then_some(metrics.vote.leader_id.term);
    if leading_since.map(|(term, _)| term) != term {
        *leading_since = term.map(|term| (term, Instant::now()));
    }
}

/// Logs each change of leader once.
fn log_new_leader(metrics: &ServerMetrics, logged: &mut Option<u64>) {
    let Some(leader) = metrics.current_leader else { return };
    if *logged == Some(leader) {
        return;
    }
    // A new server knows the leader's name only once it has received the membership in the log.
    let Some(server) = metrics.membership_config.get_node(&leader) else { return };

    *logged = Some(leader);
    let term = metrics.vote.leader_id.term;
    let name = &server.name;
    if leader == metrics.id {
        tracing::info!(term, "{name} (this server) is the new cluster leader");
    } else {
        tracing::info!(term, "{name} is the new cluster leader");
    }
}

/// Logs which servers were removed from the cluster, and drops the data about them in `Peers`.
fn note_removed(core: &Core, metrics: &ServerMetrics, members: &mut BTreeMap<u64, String>) {
    let committed = &metrics.committed_membership_config;
    if committed.nodes().map(|(id, _)| id).eq(members.keys()) {
        return;
    }
    let now = committed.nodes().map(|(id, server)| (*id, server.name.clone())).collect();
    for (gone, name) in std::mem::replace(members, now) {
        if !members.contains_key(&gone) {
            tracing::info!("{name} has left the cluster");
            core.peers.forget(gone);
        }
    }
}

/// Aborts the process, unless openraft's core has ended because of a shutdown.
async fn abort_unless_shut_down(core: &Core) {
    *core.leading_since.lock() = None;
    let running = core.raft.metrics().borrow_watched().running_state.clone();
    match running {
        Err(Fatal::Stopped) => {}
        // A shutdown fails the writes that wait for space.
        Err(_) if core.progress.space.is_closed() && core.progress.space.is_full() => {}
        Err(fatal) => abort_process("continue running raft", &fatal),
        Ok(()) => {
            // If the runtime is shutting down, this task ends during the pause.
            sleep(Duration::from_millis(200)).await;
            abort_process("continue running raft", &"the core task has panicked");
        }
    }
}
