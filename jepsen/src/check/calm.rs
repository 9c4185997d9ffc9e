//! The periods of a test run in which no fault disturbed the servers, for checkers that demand progress.

use std::ops::Range;

use crate::history::{FaultRecord, FaultState};

/// The parts of `period` that are outside of these faults and of the `grace_ns` after each, in time order.
pub(super) fn periods<'a>(
    period: Range<u64>,
    faults: impl IntoIterator<Item = &'a FaultRecord>,
    grace_ns: u64,
) -> Vec<Range<u64>> {
    let injected = faults.into_iter().filter(|fault| !matches!(fault.state, FaultState::Skipped(_)));
    let mut disturbed: Vec<(u64, u64)> =
        injected.map(|fault| (fault.start_ns, fault.end_ns.map_or(u64::MAX, |end| end + grace_ns))).collect();
    disturbed.sort_unstable();
    let mut calm = Vec::new();
    let mut from = period.start;
    for (start, end) in disturbed {
        calm.push(from..start.min(period.end));
        from = from.max(end);
    }
    calm.push(from..period.end);
    calm.retain(|part| !part.is_empty());
    calm
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_faults_and_their_grace_are_left_out() {
        let fault = |start_ns, end| FaultRecord { start_ns, end_ns: Some(end), ..FaultRecord::default() };
        let skipped = FaultRecord { state: FaultState::Skipped(String::new()), ..fault(70, 80) };
        let faults = [fault(35, 40), fault(0, 10), fault(30, 50), skipped, fault(200, 210)];
        assert_eq!(periods(5..100, &faults, 2), [12..30, 52..100]);
    }
}
