//! Raft node IDs of removed servers. These IDs are never used again, because a server that returned with one could have
//! lost the votes and log entries that it had acknowledged.

use std::collections::BTreeSet;

use weft_model::Reply;
use weft_model::feature::PRUNING;

use super::Txn;
use crate::state::State;

/// The number of IDs that are kept. The leader still refuses an older server, which has a log but is not a member.
const RETIRED_MAX: usize = 1024;

impl Txn {
    pub(super) fn retire(&mut self, servers: &BTreeSet<u64>) -> Reply {
        let State { retired, retention, level, .. } = &mut self.state;
        for server in servers {
            if retired.insert(*server).is_none() && *level >= PRUNING {
                retention.retired.push_back(*server);
            }
        }

        while retention.retired.len() > RETIRED_MAX
            && let Some(oldest) = retention.retired.pop_front()
        {
            retired.remove(&oldest);
        }
        Reply::Done
    }
}

impl State {
    /// The Raft node IDs of all servers that were removed from the cluster or are being removed.
    pub fn retired(&self) -> impl Iterator<Item = u64> {
        self.retired.iter().copied()
    }

    /// Whether a server was removed from the cluster or is being removed.
    #[must_use]
    pub fn is_retired(&self, server: u64) -> bool {
        self.retired.contains(&server)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use sha2::{Digest, Sha256};
    use uuid::Uuid;
    use weft_model::{Command, Envelope, RequestId, Timestamp};

    use super::*;
    use crate::apply;

    #[test]
    fn a_restore_does_not_change_the_retired_servers() {
        let retire = |servers: [u64; 2]| Command::Retire(BTreeSet::from(servers));
        let mut state = State::default();
        let mut index = 0;
        let mut run = |state: &State, command| {
            index += 1;
            let id = RequestId { origin: 1, sequence: index };
            let applied = apply(state, index, &Envelope::new(id, index, Timestamp(1), command));
            applied.reply.unwrap();
            applied.state
        };
        let other = run(&state, retire([7, 8])).encode();
        state = run(&state, retire([1, 2]));
        state = run(&state, retire([2, 3]));
        let id = Uuid::nil();
        let sha256 = Sha256::digest(&other).into();
        state = run(&state, Command::RestoreChunk { id, seq: 0, bytes: other.into() });
        state = run(&state, Command::RestoreCommit { id, chunks: 1, sha256 });
        assert_eq!(State::decode(&state.encode()).unwrap().retired().collect::<Vec<_>>(), [1, 2, 3]);
        assert!(state.is_retired(3) && !state.is_retired(7));
    }
}
