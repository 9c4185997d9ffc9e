//! Keeps apart servers that weft 0.4.0 has recovered with different members, and so disagree about what a quorum is.
//!
//! That version wrote the recovery into the high bits of the Raft term, where its data directories still have it.
//!
//! ```text
//! | number of recoveries | checksum of the members: 18 bits | elections: 26 bits |
//! ```

use std::time::Duration;

use tokio::time::Instant;

use crate::core::Core;

const ELECTION_BITS: u32 = 26;
const CHECKSUM_BITS: u32 = 18;

/// The other server keeps trying, so its refusal is logged only once in this time.
const LOG_EVERY: Duration = Duration::from_secs(30);

const REFUSAL: &str = "the servers were recovered with different --peer lists by weft 0.4.0. Stop them, and run `weft \
     operator raft recover` of this version on the one whose data you want to keep";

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

    fn term(recoveries: u64, checksum: u64, elections: u64) -> u64 {
        (recoveries << 44) | (checksum << 26) | elections
    }

    #[test]
    fn only_other_members_of_the_same_recovery_are_in_conflict() {
        let ours = term(1, 77, 14);
        assert!(are_in_conflict(ours, term(1, 78, 14)));
        for theirs in [7, term(1, 77, 1000), term(2, 78, 14)] {
            assert!(!are_in_conflict(ours, theirs), "{theirs}");
        }
    }
}
