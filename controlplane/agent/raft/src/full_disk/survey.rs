//! A survey: one server tells all others the state of its disk, and each answers with its position in Raft.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::core::{Core, Leader};
use crate::member_calls;
use crate::space::DiskState;
use crate::types::{LogId, Vote};
use crate::wire;

/// The name of the call between members.
pub(crate) const NAME: &str = "raft/survey";

const ANSWER_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Report {
    id: u64,
    disk: DiskState,
}

/// A server's answer to a survey.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) id: u64,
    pub(super) disk: DiskState,
    /// Whether the server's data directory may be an older copy, which has forgotten votes and entries.
    pub(super) is_fenced: bool,
    /// The vote on the server's disk.
    pub(super) vote: Option<Vote>,
    /// Whether the server has started with the term of that vote. It cannot lead in this term then.
    pub(super) is_term_inherited: bool,
    /// The last log entry on the server's disk, or the one that a log under repair has had.
    pub(super) last: Option<LogId>,
    pub(super) applied: Option<LogId>,
    /// The commit index of a leader that has committed an entry of its own term.
    pub(super) leads_at: Option<LogId>,
}

impl Position {
    pub(super) fn term(&self) -> u64 {
        self.vote.map_or(0, |vote| vote.leader_id.term)
    }

    /// The server that is known to have won the election of this server's term.
    pub(super) fn elected(&self) -> Option<u64> {
        self.vote.filter(|vote| vote.committed).map(|vote| vote.leader_id.voted_for)
    }
}

/// The positions of the members that answer, including this server, in the order of their answers.
pub(super) fn ask_all(core: &Core) -> impl Stream<Item = Position> + Send + Unpin + '_ {
    let ask = |id: u64| async move {
        let report = Report { id: core.id, disk: core.progress.space.state() };
        let position: Position = member_calls::ask_for(core, id, NAME, &report, ANSWER_MAX).await?;
        core.reports.record(id, position.disk);
        Some(position)
    };
    core.member_ids().into_iter().map(ask).collect::<FuturesUnordered<_>>().filter_map(ready)
}

pub(crate) async fn serve(core: &Core, body: &[u8]) -> io::Result<Bytes> {
    let report: Report = wire::decode(body)?;
    core.reports.record(report.id, report.disk);
    core.progress.space.admit(0);
    let leads_at = leads_at(core).await;
    let log = core.storage().ok_or_else(|| io::Error::other("this server is stopping"))?.log;
    let (vote, last) = log.durable();
    wire::encode(&Position {
        id: core.id,
        disk: core.progress.space.state(),
        is_fenced: core.peers.transport.is_fenced(),
        vote,
        is_term_inherited: vote.map(|vote| vote.leader_id.term) == core.term_at_start,
        last: last.max(core.progress.former_log_end()),
        applied: core.progress.published().applied,
        leads_at,
    })
}

/// Asks openraft's core, because its metrics lag. The core does not answer while it waits for space to store a vote.
async fn leads_at(core: &Core) -> Option<LogId> {
    if core.leader() != Leader::Local {
        return None;
    }
    let asked = async {
        // A task asks, because openraft logs an error if its answer finds no receiver. The lock limits such tasks to one.
        let raft = core.raft.clone();
        let only = Arc::clone(&core.reports.asking_core).lock_owned().await;
        let answer = tokio::spawn(async move {
            let _only = only;
            raft.with_raft_state(|state| {
                let is_own = |commit: &LogId| commit.leader_id.term == state.vote_ref().leader_id.term;
                state.local_committed().copied().filter(|commit| state.server_state.is_leader() && is_own(commit))
            })
            .await
        });
        answer.await.ok()?.ok()?
    };
    timeout(ANSWER_MAX / 2, asked).await.ok()?
}

/// The last term in which a leader is known to have been elected, and this leader if that server has answered and still runs.
pub(super) fn leader(positions: &[Position]) -> (u64, Option<u64>) {
    let term = positions.iter().filter(|position| position.elected().is_some()).map(Position::term).max().unwrap_or(0);
    let of_term = || positions.iter().filter(|position| position.term() == term);
    let runs = |id: &u64| of_term().any(|position| position.id == *id && !position.is_term_inherited);
    (term, of_term().find_map(Position::elected).filter(runs))
}
