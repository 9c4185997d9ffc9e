//! Counts the work of real processes: system calls with strace, allocations and copied bytes with `counters.c`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use weft_testkit::{Scratch, repository, until};

/// The calls whose number depends on the timing of threads, or on the allocator.
const UNCOUNTED: &str = "futex,epoll_wait,epoll_pwait,sched_yield,restart_syscall,brk,mmap,munmap,mprotect,madvise";

/// The number of requests between two readings.
const ROUND: usize = 3;

/// A process is idle if it has made only the allocations of short timers for this long.
const IDLE_WINDOW: Duration = Duration::from_millis(50);
const IDLE_ALLOCATIONS_MAX: f64 = 200.0;

/// Unoptimized code judges the status of a large mesh in up to 20 seconds, and needs several times that beside other tests.
const IDLE_AFTER_MAX: Duration = Duration::from_mins(4);

/// The counters of all processes of one binary.
pub(super) struct Meter {
    /// Takes the arguments of `weft`.
    pub(super) binary: PathBuf,
    folder: PathBuf,
    awaits_idle: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) system_calls: f64,
    pub(super) allocations: f64,
    /// Unoptimized code also moves values with `memcpy`, so this grows with each step of a loop.
    pub(super) copied_bytes: f64,
}

impl Meter {
    pub(super) fn new(scratch: &Scratch, name: &str, counts_system_calls: bool) -> Self {
        let folder = scratch.path().join(name);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("counters"), [0; 16]).unwrap();
        fs::write(folder.join("calls"), "").unwrap();
        let source = repository().join("controlplane/tests/e2e/costs/counters.c");
        let flags = "-O2 -Wall -Werror -fno-builtin -shared -fPIC -o counters.so".split(' ');
        assert!(Command::new("cc").args(flags).arg(source).current_dir(&folder).status().unwrap().success());
        let weft = weft_testkit::build_folder().join("examples/counted");
        assert!(weft.exists(), "{} is missing: `make test` builds it", weft.display());
        let binary = folder.join("weft");
        let weft = weft.display();
        let own = folder.display();
        let tracer = format!("strace -D -f -qq --seccomp-bpf -A -o '{own}/calls' -e raw=all -e 'trace=!{UNCOUNTED}'");
        let tracer = if counts_system_calls { tracer.as_str() } else { "" };
        let variables = format!("LD_PRELOAD='{own}/counters.so' WEFT_COUNTERS='{own}/counters'");
        fs::write(&binary, format!("#!/bin/sh\nexec {tracer} env {variables} '{weft}' \"$@\"\n")).unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        Self { binary, folder, awaits_idle: false }
    }

    /// Begins each round when the process is idle. A large mesh's status takes longer to judge than all rounds together.
    pub(super) fn when_idle(self) -> Self {
        Self { awaits_idle: true, ..self }
    }

    async fn idle(&self) {
        let allocations = || self.read()[1];
        let mut before = allocations();
        let mut since = Instant::now();

        until("the process is idle", IDLE_AFTER_MAX, async || {
            if allocations() - before >= IDLE_ALLOCATIONS_MAX {
                before = allocations();
                since = Instant::now();
            }
            since.elapsed() >= IDLE_WINDOW
        })
        .await;
    }

    /// The cost of one request. Each request gets another number. The work of timers adds to some rounds, so the result is
    /// the lower quartile of the rounds.
    pub(super) async fn cost(&self, rounds: usize, mut request: impl AsyncFnMut(usize)) -> Cost {
        let mut counts = [(); 3].map(|()| Vec::new());
        for round in 0..rounds {
            if self.awaits_idle {
                self.idle().await;
            }

            let before = self.read();
            for number in 0..ROUND {
                request(round * ROUND + number).await;
            }
            for (counts, (after, before)) in counts.iter_mut().zip(self.read().into_iter().zip(before)) {
                counts.push((after - before) / ROUND as f64);
            }
        }
        let [system_calls, allocations, copied_bytes] =
            counts.map(|mut counts| *counts.select_nth_unstable_by(rounds / 4, f64::total_cmp).1);
        Cost { system_calls, allocations, copied_bytes }
    }

    fn read(&self) -> [f64; 3] {
        let counters = fs::read(self.folder.join("counters")).unwrap();
        let counter = |at: usize| u64::from_ne_bytes(counters[at..at + 8].try_into().unwrap()) as f64;
        // strace writes an interrupted call in two lines. A write of 8 bytes wakes another thread.
        let is_wakeup = |line: &str| line.contains(" write(") && line.split([',', ' ', ')']).any(|word| word == "0x8");
        let log = fs::read_to_string(self.folder.join("calls")).unwrap();
        let calls = log.lines().filter(|line| !line.contains(" resumed>") && !is_wakeup(line)).count();
        [(calls - log.matches("EAGAIN").count().min(calls)) as f64, counter(0), counter(8)]
    }
}
