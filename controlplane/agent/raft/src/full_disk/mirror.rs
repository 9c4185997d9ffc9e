//! Keeps the state of a server with a full disk current: fetches committed entries from another server, and applies
//! them in memory only.
//!
//! The server acknowledges none of these entries. When it has space again, Raft sends them once more, and the state
//! machine publishes its states from where the mirror has stopped.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::storage::RaftLogReader;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use weft_state::Changes;

use super::quorum_read::{self, ReadPoint};
use super::reports::is_blocked;
use crate::blocking::blocking;
use crate::core::{Core, Leader};
use crate::space::DiskState;
use crate::state_machine::apply_command;
use crate::types::{Entry, LogId, StoredMembership};
use crate::{member_calls, wire};

/// The name of the call between members.
pub(crate) const NAME: &str = "raft/committed-entries";

const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How often a server that has space looks whether the other servers have left it without a quorum.
const IDLE: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Wanted {
    from: u64,
    /// An entry that is committed. `None` asks for all that the server knows to be committed, and waits briefly for more.
    upto: Option<LogId>,
}

#[derive(Serialize, Deserialize)]
struct Fetched {
    /// The first of the wanted entries.
    entries: Vec<Entry>,
    /// Whether the entries reach the commit index of a leader that is in contact with its quorum.
    is_current: bool,
}

/// Follows the cluster while this server's disk is full, or while no quorum has space. Runs forever.
pub(crate) async fn run(core: Arc<Core>) {
    let space = &core.progress.space;
    loop {
        let is_blocked = is_blocked(&core);
        if !space.is_full() && !is_blocked {
            drop(timeout_at(weft_tasks::next_tick(IDLE), space.wait_for(|state| state == DiskState::Full)).await);
            continue;
        }
        if let Leader::Remote(leader) = core.leader()
            && !is_blocked
            && follow(&core, leader.id).await
        {
            continue;
        }
        quorum_read::read_index(&core).await;
        sleep(core.config.heartbeat * 2).await;
    }
}

/// Applies the leader's next committed entries. Returns whether the state is now current, or nearer to that.
async fn follow(core: &Core, leader: u64) -> bool {
    let asked_at = Instant::now();
    let wanted = Wanted { from: core.progress.published().next_index(), upto: None };
    let Some(Fetched { entries, is_current }) = member_calls::ask_for(core, leader, NAME, &wanted, ANSWER_MAX).await
    else {
        return false;
    };

    let has_entries = !entries.is_empty();
    if apply(core, entries).await.is_none() {
        return false;
    }
    if is_current {
        core.reports.record_current(asked_at);
    }
    is_current || has_entries
}

/// Brings the in-memory state up to `point.last`, the entry that a linearizable read needs while disks are full.
/// Fetches the entries from this server's log or another member's. `None` if no member supplies them, they cannot be
/// applied, or they include a membership change that is not known to be committed.
pub(super) async fn catch_up(core: &Core, point: ReadPoint) -> Option<()> {
    // The sources are tried from the end of the list, so this server's own log comes first.
    let mut sources = core.member_ids();
    sources.sort_by_key(|id| *id == core.id);

    loop {
        let from = core.progress.published().next_index();
        if from > point.last.index {
            return Some(());
        }

        let wanted = Wanted { from, upto: Some(point.last) };
        let fetched: Option<Fetched> = member_calls::ask_for(core, *sources.last()?, NAME, &wanted, ANSWER_MAX).await;
        let entries = fetched.map(|fetched| fetched.entries).unwrap_or_default();

        // The read point was decided with the known voters, and does not hold beyond a change of them.
        let is_unknown_change =
            |entry: &Entry| matches!(entry.payload, EntryPayload::Membership(_)) && Some(entry.log_id) > point.known;
        if entries.iter().any(is_unknown_change) {
            return None;
        }

        if entries.is_empty() {
            sources.pop();
        }
        apply(core, entries).await?;
    }
}

/// Applies committed entries to the state that readers see, in memory only and bypassing openraft. Skips those that the
/// state already has. Logs an error and returns `None` if an entry cannot be applied.
async fn apply(core: &Core, entries: Vec<Entry>) -> Option<()> {
    if entries.is_empty() {
        return Some(());
    }

    let progress = Arc::clone(&core.progress);
    let store = Arc::clone(&core.store);
    let applying = move || {
        let (mut published, mut state) = progress.published_with_state(&store);
        let from = published.next_index();
        let mut changes = Changes::default();

        for Entry { log_id, payload } in entries.into_iter().skip_while(|entry| entry.log_id.index < from) {
            match payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(members) => {
                    published.membership = Arc::new(StoredMembership::new(Some(log_id), members));
                }
                EntryPayload::Normal(request) => {
                    let applied = apply_command(&state, log_id.index, &request.envelope()?)?;
                    state = Arc::new(applied.state);
                    changes.extend(applied.changed);
                }
            }
            published.applied = Some(log_id);
        }

        progress.publish(&store, published, state, &changes);
        Ok(())
    };

    blocking(applying).await.inspect_err(|error| tracing::error!(%error, "cannot apply committed entries")).ok()
}

/// Returns committed entries from this server's log to a server that applies them in memory because of a full disk.
/// They start at `from` and end at `upto`, by default the commit index, or earlier at the size limit. Fails if this log
/// lacks them.
pub(crate) async fn serve(core: &Core, body: &[u8]) -> io::Result<Bytes> {
    let Wanted { from, upto: requested_end } = wire::decode(body)?;
    if requested_end.is_none() {
        // A long poll: wait briefly until there is an entry to send.
        drop(timeout(core.config.heartbeat * 2, core.progress.wait_applied(from)).await);
    }

    let mut log = core.storage().ok_or_else(|| io::Error::other("this server is stopping"))?.log;
    let committed = log.committed();
    let upto = requested_end.or(committed).ok_or_else(|| io::Error::other("this server has no committed entry"))?;

    // The caller knows of a later commit than this server. If this log has that entry, all before it are committed too.
    if Some(upto) > committed {
        let stored = log.try_get_log_entries(upto.index..=upto.index).await?;
        if stored.first().is_none_or(|entry| entry.log_id != upto) {
            return Err(io::Error::other(format!("this server's log lacks entry {upto}")));
        }
    }

    let entries = log.limited_get_log_entries(from, upto.index + 1).await?;
    if from <= upto.index && entries.first().is_none_or(|entry| entry.log_id.index != from) {
        return Err(io::Error::other(format!("this server has purged entry {from}")));
    }

    let is_complete = from + entries.len() as u64 > upto.index;
    let contact = crate::cluster_state::leader_contact(core);
    let leads_with_quorum = contact.known_leader && contact.leader == Some(core.id);
    wire::encode(&Fetched { entries, is_current: is_complete && leads_with_quorum })
}
