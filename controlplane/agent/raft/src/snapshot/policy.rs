//! Decides how often a raft snapshot is written.
//!
//! Writing one costs as much as the state is large, however little has changed. So a large state is written
//! after more entries than a small one, which keeps the cost per entry the same for ten instances and for a
//! hundred thousand.

/// A raft snapshot of a state with fewer rows is written whenever openraft asks for one.
const SMALL: usize = 32_768;

/// After this many log entries a raft snapshot is written in any case, because the log would otherwise grow and take
/// too long to apply at a start.
const ENTRIES_MAX: u64 = 100_000;

/// Whether to write a raft snapshot of a state with `rows` rows, `entries` log entries after the last one.
pub(crate) fn is_snapshot_due(entries: u64, rows: usize) -> bool {
    rows < SMALL || entries >= ENTRIES_MAX.min(rows as u64 / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_states_are_written_less_often_up_to_a_limit() {
        assert!(is_snapshot_due(1, 0) && is_snapshot_due(1, SMALL - 1));
        assert!(!is_snapshot_due(16_384, 40_000) && is_snapshot_due(20_000, 40_000));
        assert!(!is_snapshot_due(99_999, 10_000_000) && is_snapshot_due(100_000, 10_000_000));
    }
}
