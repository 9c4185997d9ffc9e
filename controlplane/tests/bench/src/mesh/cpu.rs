//! The CPU time of processes, exact enough for changes that cost less than a clock tick.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::stats;

/// User time and system time are each rounded to a clock tick.
const ROUNDING: Duration = Duration::from_millis(20);

/// The CPU times of some processes at one moment.
pub(super) struct Sample {
    /// In clock ticks, with the threads that have ended.
    processes: HashMap<u32, Duration>,
    /// In nanoseconds, without them.
    threads: HashMap<PathBuf, Duration>,
}

impl Sample {
    pub(super) fn of(pids: &[u32]) -> Self {
        let time = |thread: PathBuf| {
            let nanos = fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
            Some((thread, Duration::from_nanos(nanos)))
        };
        Self {
            processes: pids.iter().map(|&pid| (pid, stats::cpu(pid))).collect(),
            threads: threads(pids).filter_map(time).collect(),
        }
    }

    /// Both counts are lower bounds of the time used, so the larger one is closer.
    pub(super) fn since(&self, earlier: &Self) -> Duration {
        let more = |now: &Duration, before: Option<&Duration>| now.saturating_sub(before.copied().unwrap_or_default());
        let processes = self.processes.iter().map(|(pid, now)| more(now, earlier.processes.get(pid)));
        let threads = self.threads.iter().map(|(thread, now)| more(now, earlier.threads.get(thread)));
        Duration::max(processes.map(|time| time.saturating_sub(ROUNDING)).sum(), threads.sum())
    }
}

/// Whether a thread of these processes runs, or waits for a core.
pub(super) fn is_runnable(pids: &[u32]) -> bool {
    threads(pids).any(|thread| fs::read_to_string(thread.join("stat")).is_ok_and(|stat| stat.contains(") R ")))
}

fn threads(pids: &[u32]) -> impl Iterator<Item = PathBuf> {
    let entries = pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok()).flatten();
    entries.filter_map(|entry| Some(entry.ok()?.path()))
}
