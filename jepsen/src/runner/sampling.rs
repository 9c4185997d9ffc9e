//! Measures the resource usage of a server process, and how long it waits for a CPU.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::cluster::Cluster;
use crate::history::Sample;

/// The pause between two fsyncs with which the harness measures the speed of the disk.
const SYNC_EVERY: Duration = Duration::from_millis(500);
/// The number of bytes that the harness syncs: the size of a typical log append of a server.
const SYNC_BYTES: usize = 4096;

/// Syncs a small file at intervals beside the servers' files, to measure how long a sync takes without faults.
struct Syncs {
    last_us: Arc<AtomicU64>,
    _end: mpsc::Sender<()>,
}

impl Syncs {
    /// Starts the thread that syncs a small file at intervals. The thread ends when the returned value is dropped.
    ///
    /// # Errors
    /// When the file or the thread cannot be created.
    fn start(dir: &Path) -> Result<Self> {
        let mut file = File::create(dir.join("sync-probe")).context("sync-probe")?;
        let last_us = Arc::new(AtomicU64::new(0));
        let (end, ended) = mpsc::channel();
        let told = Arc::clone(&last_us);
        let probe = move || {
            while ended.recv_timeout(SYNC_EVERY) == Err(mpsc::RecvTimeoutError::Timeout) {
                let begin = Instant::now();
                let wrote = file.seek(SeekFrom::Start(0)).and_then(|_| file.write_all(&[0x5a; SYNC_BYTES]));
                if wrote.and_then(|()| file.sync_data()).is_ok() {
                    told.store(u64::try_from(begin.elapsed().as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
                }
            }
        };
        std::thread::Builder::new().name("sync-probe".to_owned()).spawn(probe).context("sync-probe")?;
        Ok(Self { last_us, _end: end })
    }

    /// Duration of the harness's last fsync in microseconds; `None`: none has ended yet.
    fn last_us(&self) -> Option<u64> {
        Some(self.last_us.load(Ordering::Relaxed)).filter(|us| *us > 0)
    }
}

/// Measures the resource usage of server processes.
pub(super) struct Sampler {
    syncs: Syncs,
    /// For each server, how many times it was started, and the CPU times of its latest process.
    used: BTreeMap<String, (u64, Used)>,
}

impl Sampler {
    /// Starts to measure how long fsyncs take in the directory `dir`.
    ///
    /// # Errors
    /// Those of [`Syncs::start`].
    pub(super) fn start(dir: &Path) -> Result<Self> {
        Ok(Self { syncs: Syncs::start(dir)?, used: BTreeMap::new() })
    }

    /// Measures the resource usage of a server's process; `None`: the process is not running.
    pub(super) fn poll(&mut self, cluster: &Cluster, name: &str, tasks: Option<u64>) -> Option<Sample> {
        let (pid, boot, _) = cluster.incarnation(name)?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let field = |key: &str| {
            let row = status.lines().find_map(|line| line.strip_prefix(key))?;
            row.trim_start_matches(':').split_whitespace().next()?.parse::<u64>().ok()
        };
        let (run_ns, wait_ns) = self.used(name, boot, pid).map(|time| (time.run_ns, time.wait_ns)).unzip();
        Some(Sample {
            ns: cluster.setup.recorder.now_ns(),
            server: name.to_owned(),
            boot,
            fds: std::fs::read_dir(format!("/proc/{pid}/fd")).ok().map(|files| files.count() as u64),
            rss_bytes: field("VmRSS").map(|kib| kib << 10),
            threads: field("Threads"),
            tasks,
            disk_bytes: cluster.info(name).ok().map(|info| size(&info.data)),
            run_ns,
            wait_ns,
            sync_us: self.syncs.last_us(),
        })
    }

    /// The CPU time of a server's threads since the start of its process; `None`: the kernel does not count it.
    fn used(&mut self, name: &str, boot: u64, pid: u32) -> Option<Time> {
        let threads = threads(pid)?;
        let (of, used) = self.used.entry(name.to_owned()).or_default();
        if *of != boot {
            (*of, *used) = (boot, Used::default());
        }
        Some(used.see(threads)).filter(|time| time.run_ns > 0)
    }
}

/// CPU time of a thread or process, and time that it spent waiting for a CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Time {
    run_ns: u64,
    wait_ns: u64,
}

impl Time {
    fn and(self, other: Self) -> Self {
        Self { run_ns: self.run_ns + other.run_ns, wait_ns: self.wait_ns + other.wait_ns }
    }
}

/// The CPU time of one process, as the sum over its threads. The sum never decreases: it keeps the time of ended
/// threads as of their last sample.
#[derive(Default)]
struct Used {
    /// The times of the running threads, by thread id.
    running: BTreeMap<u32, Time>,
    ended: Time,
}

impl Used {
    /// Updates the sum with the threads that are running `now`.
    fn see(&mut self, now: BTreeMap<u32, Time>) -> Time {
        // If the time of a thread id has decreased, the id belongs to a new thread.
        let gone = |id: &u32, time: &Time| now.get(id).is_none_or(|then| then.run_ns < time.run_ns);
        let ended = self.running.iter().filter(|(id, time)| gone(id, time)).map(|(_, time)| *time);
        self.ended = ended.fold(self.ended, Time::and);
        self.running = now;
        self.running.values().copied().fold(self.ended, Time::and)
    }
}

/// The CPU times of a process's threads, by thread id; `None`: the process has exited.
fn threads(pid: u32) -> Option<BTreeMap<u32, Time>> {
    let one = |thread: std::fs::DirEntry| {
        let id = thread.file_name().to_str()?.parse().ok()?;
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let mut numbers = text.split_whitespace().map_while(|word| word.parse::<u64>().ok());
        Some((id, Time { run_ns: numbers.next()?, wait_ns: numbers.next()? }))
    };
    Some(std::fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().filter_map(one).collect())
}

fn size(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let one = |entry: std::fs::DirEntry| {
        if entry.path().is_dir() { size(&entry.path()) } else { entry.metadata().map_or(0, |data| data.len()) }
    };
    entries.map(one).sum()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::process::Command;

    use super::*;

    fn time(run_ns: u64, wait_ns: u64) -> Time {
        Time { run_ns, wait_ns }
    }

    #[test]
    fn the_sum_keeps_what_ended_threads_have_used() {
        let mut used = Used::default();
        assert_eq!(used.see(BTreeMap::from([(1, time(10, 1)), (2, time(500, 20))])), time(510, 21));
        // The second thread has ended, and the sum must keep its CPU time.
        assert_eq!(used.see(BTreeMap::from([(1, time(11, 1))])), time(511, 21));
        assert_eq!(used.see(BTreeMap::from([(1, time(12, 3)), (3, time(7, 7))])), time(519, 30));
        // The third id now belongs to a new thread, and the sum must keep the CPU time of the old one.
        assert_eq!(used.see(BTreeMap::from([(1, time(12, 3)), (3, time(2, 0))])), time(521, 30));
    }

    #[test]
    fn the_cpu_time_of_a_busy_process_grows() {
        // Use a separate process, because threads of other tests end in this one.
        let mut child = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        let mut used = Used::default();
        let mut poll = || used.see(threads(child.id()).unwrap()).run_ns;
        let before = poll();
        let end = Instant::now() + Duration::from_secs(120);
        let mut grown = false;
        while !grown && Instant::now() < end {
            std::thread::yield_now();
            grown = poll() > before;
        }
        // The sum must grow if the kernel counts CPU times.
        let counts = Path::new("/proc/self/schedstat").exists();
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(grown, counts);
    }

    #[test]
    fn a_sync_takes_time() {
        let dir = tempfile::tempdir().unwrap();
        let syncs = Syncs::start(dir.path()).unwrap();
        let end = Instant::now() + Duration::from_secs(120);
        while syncs.last_us().is_none() && Instant::now() < end {
            std::thread::yield_now();
        }
        assert!(syncs.last_us().is_some());
    }
}
