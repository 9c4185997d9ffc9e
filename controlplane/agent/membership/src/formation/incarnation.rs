//! The incarnations of a cluster, and what a server does when it meets a server of another one. Pure.
//!
//! Each recovery begins a new incarnation from the log of one server. The cluster keeps its ID, so client agents and other
//! datacenters notice nothing, but Raft's messages pass only between servers of one incarnation. A cluster that was never
//! recovered has the incarnation `None`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_model::Timestamp;
use weft_raft::LogEnd;

use super::hello::{Hello, Leadership};

/// A cluster from one of its recoveries on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Incarnation {
    pub(super) id: String,
    /// The name of the server whose log this incarnation continues.
    pub(super) founder: String,
    pub(super) founded_at: Timestamp,
    /// The earlier incarnations by ID, each with the end of the log that the next one has taken from it.
    pub(super) ancestors: BTreeMap<String, LogEnd>,
    /// The former Raft IDs of the servers that the operator has kept with `--peer`.
    pub(super) kept: BTreeSet<u64>,
}

/// The ID of an incarnation; empty for a cluster that was never recovered.
pub(super) fn id(incarnation: Option<&Incarnation>) -> &str {
    incarnation.map_or("", |incarnation| &incarnation.id)
}

/// What a server knows about itself, besides its hello.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Circumstances {
    /// The operator has run `weft operator raft recover` here.
    pub(super) is_recovering: bool,
    /// The server has not served any request since its start.
    pub(super) is_deciding: bool,
    /// The server was started with `--rejoin-as-new`, and has had no leader since.
    pub(super) wants_to_rejoin: bool,
    /// The server has had no leader for longer than any election takes.
    pub(super) has_lost_quorum: bool,
}

/// What a server does about a server of another incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    Stay,
    /// Set the files aside, and join the other incarnation.
    Follow,
    /// Stop until an operator decides.
    Stop(Objection),
}

/// Why a server does not follow another incarnation by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    /// The recovery has left this server out.
    NotKept,
    /// The recovery has continued from a log with this end, and this server's log is more recent.
    HasMore(LogEnd),
    /// Both were recovered without knowing of each other, and may have acknowledged writes since.
    Rival,
}

/// Decides for the server with the hello `ours`. The other server decides for itself.
pub(super) fn react(ours: &Hello, theirs: &Hello, circumstances: Circumstances) -> Reaction {
    if !has_whole_log(theirs) {
        return Reaction::Stay;
    }
    let they_work = theirs.leadership != Leadership::None;

    if !has_whole_log(ours) {
        let is_stranded = they_work && circumstances.has_lost_quorum;
        return if is_stranded || fork(theirs, ours).is_some() { Reaction::Follow } else { Reaction::Stay };
    }

    if let Some(taken) = fork(theirs, ours) {
        if ours.log_end > Some(taken) {
            return Reaction::Stop(Objection::HasMore(taken));
        }
        let is_kept = theirs.incarnation.as_ref().is_some_and(|newer| newer.kept.contains(&ours.raft_id));
        if is_kept || circumstances.is_recovering || circumstances.wants_to_rejoin {
            return Reaction::Follow;
        }
        return Reaction::Stop(Objection::NotKept);
    }

    if fork(ours, theirs).is_some() || !they_work {
        return Reaction::Stay;
    }
    if circumstances.wants_to_rejoin {
        return Reaction::Follow;
    }
    if circumstances.is_deciding || circumstances.has_lost_quorum || rank(theirs) > rank(ours) {
        return Reaction::Stop(Objection::Rival);
    }
    Reaction::Stay
}

/// If the incarnation of `newer` descends from that of `older`, the end of the log that it has taken from there.
pub(super) fn fork(newer: &Hello, older: &Hello) -> Option<LogEnd> {
    newer.incarnation.as_ref()?.ancestors.get(id(older.incarnation.as_ref())).copied()
}

/// Whether a server has all the entries with which its incarnation began.
fn has_whole_log(hello: &Hello) -> bool {
    let mut forks = hello.incarnation.iter().flat_map(|incarnation| incarnation.ancestors.values());
    hello.initialized && forks.all(|taken| hello.log_end > Some(*taken))
}

/// Orders rivals: the larger one stays, then the one that is already running, then the one that was recovered first.
fn rank(hello: &Hello) -> impl Ord {
    let founding = hello.incarnation.as_ref().map(|incarnation| (incarnation.founded_at, &incarnation.id));
    (hello.voters, hello.leadership == Leadership::Stable, Reverse(founding))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAKEN: LogEnd = LogEnd { term: 3, index: 22 };

    fn survivor(raft_id: u64, term: u64, index: u64) -> Hello {
        Hello { raft_id, initialized: true, log_end: Some(LogEnd { term, index }), voters: 5, ..Hello::default() }
    }

    fn recovered(founded_at: i64, voters: usize, leadership: Leadership) -> Hello {
        let incarnation = Incarnation {
            id: founded_at.to_string(),
            founded_at: Timestamp(founded_at),
            ancestors: BTreeMap::from([(String::new(), TAKEN)]),
            kept: BTreeSet::from([2]),
            ..Incarnation::default()
        };
        Hello { incarnation: Some(incarnation), voters, leadership, ..survivor(1, 1_000_001, 30) }
    }

    #[test]
    fn a_survivor_follows_only_if_it_has_nothing_more() {
        let cluster = recovered(1, 1, Leadership::Stable);
        let plain = Circumstances::default();
        let insisting = Circumstances { is_recovering: true, wants_to_rejoin: true, ..plain };

        assert_eq!(react(&survivor(2, 2, 92), &cluster, plain), Reaction::Follow);
        assert_eq!(react(&survivor(3, 3, 22), &cluster, plain), Reaction::Stop(Objection::NotKept));
        assert_eq!(react(&survivor(3, 3, 22), &cluster, insisting), Reaction::Follow);
        for ahead in [survivor(2, 3, 23), survivor(2, 4, 20)] {
            assert_eq!(react(&ahead, &cluster, insisting), Reaction::Stop(Objection::HasMore(TAKEN)));
            assert_eq!(react(&cluster, &Hello { leadership: Leadership::Stable, ..ahead }, insisting), Reaction::Stay);
        }
    }

    #[test]
    fn nobody_follows_a_server_that_is_still_copying_the_log() {
        let copying = Hello { log_end: Some(LogEnd { term: 1, index: 5 }), ..recovered(1, 1, Leadership::New) };
        assert_eq!(react(&survivor(2, 3, 22), &copying, Circumstances::default()), Reaction::Stay);
    }

    #[test]
    fn a_rival_that_is_starting_gives_way_to_one_that_has_just_been_recovered() {
        let starting = recovered(1, 1, Leadership::None);
        let running = recovered(2, 1, Leadership::New);
        let deciding = Circumstances { is_deciding: true, ..Circumstances::default() };

        assert_eq!(react(&starting, &running, deciding), Reaction::Stop(Objection::Rival));
        assert_eq!(react(&running, &starting, Circumstances::default()), Reaction::Stay);
    }

    #[test]
    fn one_of_two_rivals_stops() {
        for (winner, loser) in [
            (recovered(2, 3, Leadership::New), recovered(1, 1, Leadership::Stable)),
            (recovered(2, 1, Leadership::Stable), recovered(1, 1, Leadership::New)),
            (recovered(1, 2, Leadership::Stable), recovered(2, 2, Leadership::Stable)),
        ] {
            assert_eq!(react(&winner, &loser, Circumstances::default()), Reaction::Stay);
            assert_eq!(react(&loser, &winner, Circumstances::default()), Reaction::Stop(Objection::Rival));
        }
    }
}
