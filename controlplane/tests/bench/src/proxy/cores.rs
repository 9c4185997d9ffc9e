//! Separate CPU cores for the load generator and the proxies, so that neither takes CPU time from the other.

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::runtime::{self, Runtime};
use weft_testkit::Process;

/// One core for callers and backends, and one for all proxies. On a machine with one core they share it.
#[derive(Clone, Copy)]
pub(super) struct Cores {
    all: CpuSet,
    load: CpuSet,
    proxies: CpuSet,
}

impl Cores {
    pub(super) fn split() -> anyhow::Result<Self> {
        let all = sched_getaffinity(None)?;
        let mut usable = (0..CpuSet::MAX_CPU).filter(|&core| all.is_set(core));
        let first = usable.next().context("this process may not use any CPU core")?;
        let second = usable.next().unwrap_or(first);
        Ok(Self { all, load: only(first), proxies: only(second) })
    }

    /// The runtime of callers and backends. They share one thread, so that the proxies are the bottleneck.
    pub(super) fn generator(self) -> std::io::Result<Runtime> {
        // If the thread cannot be pinned to a core, the measured figures only vary more.
        let pin = move || _ = sched_setaffinity(None, &self.load);
        runtime::Builder::new_multi_thread().worker_threads(1).enable_all().on_thread_start(pin).build()
    }

    /// Starts a process on the proxies' core. A process inherits the CPU affinity of the thread that starts it.
    pub(super) fn start_proxy(&self, name: &str, command: &mut Command, home: &Path) -> anyhow::Result<Process> {
        sched_setaffinity(None, &self.proxies)?;
        let process = Process::start(name, command, home);
        sched_setaffinity(None, &self.all)?;
        Ok(process)
    }
}

fn only(core: usize) -> CpuSet {
    let mut set = CpuSet::new();
    set.set(core);
    set
}
