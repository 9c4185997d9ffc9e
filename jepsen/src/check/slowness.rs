//! How slow the machine was during a test run, so that a busy machine is not mistaken for a broken server.
//!
//! Checkers extend their time limits by how long the servers' threads waited for a CPU, and by how long a small fsync
//! of the harness took meanwhile. Reports show the extension. If the machine was too slow to check time limits even so,
//! the verdict is unknown.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::history::{RunData, Sample};

/// The greatest factor by which checkers extend their time limits on a slow machine. On an even slower one, time limits
/// cannot be checked.
pub const MAX_FACTOR: f64 = 6.0;
/// Upper estimate of the number of fsyncs that an election and the first write after it do one after the other.
const SYNCS: u64 = 12;
/// The time limits of the checkers already include fsyncs that take up to this long.
const INCLUDED_SYNC_NS: u64 = 10_000_000;

/// How slow the machine was during a period.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Slowness {
    /// How much waiting for a CPU slowed down all servers: (CPU time + time waiting for a CPU) / CPU time.
    pub cpu: f64,
    /// The median duration of an fsync of a small file by the test harness.
    pub sync_ns: u64,
}

impl Default for Slowness {
    fn default() -> Self {
        Self { cpu: 1.0, sync_ns: 0 }
    }
}

impl Slowness {
    /// The machine's slowness according to the resource samples from `from_ns` to `to_ns` and those next to them.
    #[must_use]
    pub fn of(run: &RunData, from_ns: u64, to_ns: u64) -> Self {
        let mut by_boot: BTreeMap<(&str, u64), Vec<&Sample>> = BTreeMap::new();
        let near = |sample: &&Sample| sample.ns + MARGIN_NS >= from_ns && sample.ns <= to_ns.saturating_add(MARGIN_NS);
        for sample in run.samples.iter().filter(near) {
            by_boot.entry((&sample.server, sample.boot)).or_default().push(sample);
        }
        let mut ran = 0_u64;
        let mut waited = 0_u64;
        for pair in by_boot.values().flat_map(|samples| samples.windows(2)) {
            let grown = |field: fn(&Sample) -> Option<u64>| Some(field(pair[1])?.saturating_sub(field(pair[0])?));
            let Some(run_ns) = grown(|sample| sample.run_ns) else { continue };
            let Some(wait_ns) = grown(|sample| sample.wait_ns) else { continue };
            (ran, waited) = (ran + run_ns, waited + wait_ns);
        }
        let cpu = if ran == 0 { 1.0 } else { (ran + waited) as f64 / ran as f64 };
        let mut syncs: Vec<u64> = by_boot.values().flatten().filter_map(|sample| sample.sync_us).collect();
        syncs.sort_unstable();
        Self { cpu, sync_ns: syncs.get(syncs.len() / 2).copied().unwrap_or(0) * 1000 }
    }

    /// Extends a checker's time limit, which is right for an idle machine, by the machine's slowness.
    #[must_use]
    pub fn extend_limit(&self, ns: u64) -> u64 {
        let cpu = self.cpu.clamp(1.0, MAX_FACTOR);
        (ns as f64 * cpu) as u64 + self.sync_ns.saturating_sub(INCLUDED_SYNC_NS) * SYNCS
    }

    /// Whether the machine was too slow to check any time limit.
    #[must_use]
    pub fn too_slow(&self) -> bool {
        self.cpu > MAX_FACTOR || self.sync_ns > 1_000_000_000
    }
}

/// Resource usage is sampled every second, so the nearest sample is at most this long before or after any moment.
const MARGIN_NS: u64 = 1_500_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn run(wait_each: u64, sync_us: u64) -> RunData {
        let sample = |at: u64| Sample {
            ns: at * SECOND,
            server: "a".to_owned(),
            boot: 1,
            run_ns: Some(at * 1000),
            wait_ns: Some(at * wait_each),
            sync_us: Some(sync_us),
            ..Sample::default()
        };
        RunData { samples: (0..20).map(sample).collect(), ..RunData::default() }
    }

    #[test]
    fn an_idle_machine_stretches_nothing() {
        let slow = Slowness::of(&run(0, 300), 0, 20 * SECOND);
        assert_eq!((slow.extend_limit(SECOND), slow.too_slow()), (SECOND, false));
        assert_eq!(Slowness::of(&RunData::default(), 0, SECOND), Slowness::default());
    }

    #[test]
    fn waiting_as_long_as_running_doubles_what_is_allowed() {
        let slow = Slowness::of(&run(1000, 60_000), 5 * SECOND, 10 * SECOND);
        assert_eq!(slow.extend_limit(SECOND), 2 * SECOND + 12 * 50_000_000);
    }

    #[test]
    fn the_extension_is_limited() {
        let slow = Slowness::of(&run(50_000, 300), 0, 20 * SECOND);
        assert!(slow.too_slow());
        assert_eq!(slow.extend_limit(SECOND), 6 * SECOND);
    }

    #[test]
    fn a_restart_that_resets_cpu_times_is_ignored() {
        let mut run = run(1000, 300);
        for sample in run.samples.iter_mut().skip(10) {
            (sample.boot, sample.run_ns, sample.wait_ns) = (2, Some(5), Some(5));
        }
        assert_eq!(Slowness::of(&run, 0, 20 * SECOND).cpu, 2.0);
    }
}
