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
use tokio::time::{Instant, sleep, timeout};
use weft_state::Changes;

use super::quorum_read::{self, ReadPoint};
use super::reports::is_blocked;
use crate::blocking::blocking;
use crate::core::{Core, Leader};
use crate::progress::Published;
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
            drop(timeout(IDLE, space.wait_for(|state| state == DiskState::Full)).await);
            continue;
        }
        if let Leader::Remote(leader) = core.leader()
            && !is_blocked
            && follow(&core, leader.id).await.is_some()
        {
            continue;
        }
        quorum_read::read_index(&core).await;
        sleep(core.config.heartbeat * 2).await;
    }
}

/// Applies the leader's next committed entries. `None` if that has brought the state no nearer to the current one.
async fn follow(core: &Core, leader: u64) -> Option<()> {
    let asked_at = Instant::now();
    let from = core.progress.published().next_index();
    let fetched: Fetched = member_calls::ask_for(core, leader, NAME, &Wanted { from, upto: None }, ANSWER_MAX).await?;
    let has_helped = fetched.is_current || !fetched.entries.is_empty();
    apply(core, fetched.entries).await?;
    if fetched.is_current {
        core.reports.record_current(asked_at);
    }
    has_helped.then_some(())
}

/// Applies the entries up to a read point, from this server's own log or from any other.
pub(super) async fn catch_up(core: &Core, point: ReadPoint) -> Option<()> {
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

/// Applies committed entries to the published state. Skips those that the state has already.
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
                    let outcome = apply_command(&state, log_id.index, &request.envelope()?)?;
                    state = Arc::new(outcome.state);
                    changes.extend(outcome.changed);
                }
            }
            published = Published { applied: Some(log_id), ..published };
        }
        progress.publish(&store, published, state, &changes);
        Ok(())
    };
    blocking(applying).await.inspect_err(|error| tracing::error!(%error, "cannot apply committed entries")).ok()
}

pub(crate) async fn serve(core: &Core, body: &[u8]) -> io::Result<Bytes> {
    let Wanted { from, upto: wanted } = wire::decode(body)?;
    if wanted.is_none() {
        drop(timeout(core.config.heartbeat * 2, core.progress.wait_applied(from)).await);
    }
    let mut log = core.storage().ok_or_else(|| io::Error::other("this server is stopping"))?.log;
    let committed = log.committed();
    let upto = wanted.or(committed).ok_or_else(|| io::Error::other("this server has no committed entry"))?;
    // A log that has a committed entry equals the committed log up to it.
    if Some(upto) > committed
        && log.try_get_log_entries(upto.index..=upto.index).await?.first().is_none_or(|entry| entry.log_id != upto)
    {
        return Err(io::Error::other(format!("this server's log lacks entry {upto}")));
    }
    let entries = log.limited_get_log_entries(from, upto.index + 1).await?;
    if from <= upto.index && entries.first().is_none_or(|entry| entry.log_id.index != from) {
        return Err(io::Error::other(format!("this server has purged entry {from}")));
    }
    let is_complete = from + entries.len() as u64 > upto.index;
    let contact = crate::cluster_state::leader_contact(core);
    wire::encode(&Fetched {
        entries,
        is_current: is_complete && contact.known_leader && contact.leader == Some(core.id),
    })
}
