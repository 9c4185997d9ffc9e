//! Keeps apart servers that were recovered with different members, and so disagree about what a quorum is.
//!
//! The high bits of a Raft term say which recovery it follows. Elections leave them unchanged, and every message of a
//! candidate or leader has a term, so nothing else has to be stored or sent.
//!
//! ```text
//! | number of recoveries | checksum of the members: 18 bits | elections: 26 bits |
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::core::Core;
use crate::member::Server;

const ELECTION_BITS: u32 = 26;
const CHECKSUM_BITS: u32 = 18;

/// The other server keeps trying, so its refusal is logged only once in this time.
const LOG_EVERY: Duration = Duration::from_secs(30);

const REFUSAL: &str = "the servers were recovered with different --peer lists. Stop them, run `weft operator raft \
     recover` without --peer on the one with the longest log, and start the others with --rejoin-as-new";

/// The lowest term of a recovery with these members. It is above `current_term`.
pub(crate) fn first(current_term: u64, members: &BTreeMap<u64, Server>) -> u64 {
    let mut checksum = 0;
    for (id, server) in members {
        let line = format!("{id} {} {}\n", server.address, server.read_replica);
        checksum = crc32c::crc32c_append(checksum, line.as_bytes());
    }

    let checksum = u64::from(checksum >> (u32::BITS - CHECKSUM_BITS));
    (((recoveries(current_term) + 1) << CHECKSUM_BITS) | checksum) << ELECTION_BITS
}

/// Refuses the term of a candidate or leader that was recovered with other members than this server.
pub(crate) fn check(core: &Core, term: u64) -> Result<(), &'static str> {
    if recoveries(term) == 0 || !are_in_conflict(core.term(), term) {
        return Ok(());
    }

    let mut logged_at = core.progress.recovery_conflict_logged_at.lock();
    if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
        *logged_at = Some(Instant::now());
        tracing::error!("refused another server: {REFUSAL}");
    }
    Err(REFUSAL)
}

const fn recoveries(term: u64) -> u64 {
    term >> (CHECKSUM_BITS + ELECTION_BITS)
}

/// A server with fewer recoveries is not in conflict: it receives the new members through the log.
const fn are_in_conflict(ours: u64, theirs: u64) -> bool {
    recoveries(ours) == recoveries(theirs) && (ours >> ELECTION_BITS) != (theirs >> ELECTION_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::member;

    fn with_second(id: u64, server: Server) -> BTreeMap<u64, Server> {
        BTreeMap::from([(1, member(1)), (id, server)])
    }

    #[test]
    fn other_members_addresses_or_voters_are_in_conflict() {
        let ours = first(7, &with_second(2, member(2)));
        for members in [
            BTreeMap::from([(1, member(1))]),
            with_second(3, member(3)),
            with_second(2, Server { address: "moved:8300".to_owned(), ..member(2) }),
            with_second(2, Server { read_replica: true, ..member(2) }),
        ] {
            assert!(are_in_conflict(ours + 1000, first(7, &members)), "{members:?}");
        }
    }

    #[test]
    fn equal_members_and_earlier_or_later_recoveries_are_accepted() {
        let members = with_second(2, member(2));
        let ours = first(7, &members);
        let later = first(ours, &with_second(3, member(3)));

        assert!(later > ours);
        for theirs in [7, first(900, &members) + 1000, later] {
            assert!(!are_in_conflict(ours, theirs), "{theirs}");
        }
    }
}
