//! The kernel's counts of what processes have done.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// The work of all running threads of some processes. Its CPU time is exact, while `stats::cpu` counts clock ticks.
#[derive(Clone, Copy, Default)]
pub(crate) struct Work {
    pub(crate) cpu: Duration,
    /// How often a thread has waited for something.
    pub(crate) wake_ups: u64,
}

impl Work {
    pub(crate) fn of(pids: &[u32]) -> Self {
        let mut work = Self::default();
        let processes = pids.iter().filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/task")).ok());
        for thread in processes.flatten().flatten() {
            let read = |name: &str| std::fs::read_to_string(thread.path().join(name)).unwrap_or_default();
            let status = read("status");
            let switches = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));

            work.cpu += Duration::from_nanos(first_number(&read("schedstat")).unwrap_or(0));
            work.wake_ups += switches.and_then(first_number).unwrap_or(0);
        }
        work
    }

    pub(crate) const fn since(self, earlier: Self) -> Self {
        Self { cpu: self.cpu.saturating_sub(earlier.cpu), wake_ups: self.wake_ups.saturating_sub(earlier.wake_ups) }
    }
}

/// The number of TCP segments that all processes of this network namespace have sent.
pub(crate) fn sent_segments() -> anyhow::Result<u64> {
    let table = std::fs::read_to_string("/proc/net/snmp")?;
    let mut rows = table.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let names = rows.next().into_iter().flatten();
    let values = rows.next().into_iter().flatten();

    let sent = names.zip(values).find(|(name, _)| *name == "OutSegs");
    sent.and_then(|(_, value)| first_number(value)).context("/proc/net/snmp has no count of sent TCP segments")
}

/// A `perf` that counts the system calls of some processes.
pub(crate) struct SystemCalls(Child);

impl SystemCalls {
    /// `None`: there is no process, or `perf` is missing or may not trace.
    pub(crate) async fn start(pids: &[u32]) -> Option<Self> {
        if pids.is_empty() {
            return None;
        }

        let pids = Vec::from_iter(pids.iter().map(u32::to_string)).join(",");
        let mut perf = Command::new("perf");
        perf.args(["stat", "--field-separator", " ", "--event", "raw_syscalls:sys_enter", "--pid", &pids, "cat"]);
        perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut perf = perf.spawn().ok()?;

        // perf counts while `cat` runs, which the echo shows.
        perf.stdin.as_mut()?.write_u8(b'\n').await.ok()?;
        perf.stdout.as_mut()?.read_u8().await.ok()?;
        Some(Self(perf))
    }

    pub(crate) async fn stop(self) -> Option<u64> {
        let output = self.0.wait_with_output().await.ok()?;
        first_number(&String::from_utf8_lossy(&output.stderr))
    }
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}
