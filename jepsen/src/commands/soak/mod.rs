//! The command `weft-jepsen soak`: runs random workloads under random, overlapping faults until the time is up or a run
//! fails.

mod summary;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use clap::Args;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use self::summary::{RunResult, Summary};
use super::ci::word;
use super::namespaces;
use super::run::RunOptions;
use crate::nemesis::{FAULTS, Need, Row};
use crate::runner::Backend;
use crate::scenario::WORKLOAD_ROWS;
use crate::workload;

/// Run random workloads under random, overlapping faults until the time is up or a run fails
#[derive(Debug, Args)]
pub(super) struct Soak {
    /// Duration in minutes
    #[arg(long, conflicts_with = "hours")]
    minutes: Option<f64>,
    /// Duration in hours; default: 1, unless --minutes is given
    #[arg(long)]
    hours: Option<f64>,
    /// Seed of all random choices; default: derived from the clock
    #[arg(long)]
    seed: Option<u64>,
    /// Seconds during which faults are injected in each run
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of faults in force at the same time
    #[arg(long, default_value_t = 2)]
    tracks: usize,
    /// Continue after a failed run; the soak as a whole still fails
    #[arg(long)]
    keep_going: bool,
    /// Lock this file during each run, so that several soaks and tests on one machine take turns
    #[arg(long)]
    lock: Option<PathBuf>,
    #[command(flatten)]
    options: RunOptions,
}

/// The random choices for one test run of a soak.
#[derive(Clone, Debug, Serialize)]
struct Drawn {
    seed: u64,
    servers: u8,
    workloads: Vec<&'static str>,
    faults: Vec<&'static str>,
}

impl Soak {
    pub(super) fn execute(&self) -> Result<u8> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let seed = self.seed.unwrap_or(now);
        let mut rng = StdRng::seed_from_u64(seed);
        let end = Instant::now() + self.length();
        let home = self.options.out.join(format!("{now}-soak-{seed}"));
        std::fs::create_dir_all(&home)?;
        let mut summary = Summary::new(seed);
        while Instant::now() < end {
            let drawn = draw(&mut rng, self.options.backend());
            let dir = home.join(format!("{:04}", summary.runs + 1));
            eprintln!("\nsoak with seed {seed}, run {}", summary.runs + 1);
            let turn = self.turn()?;
            let code = namespaces::run_self(&self.args(&drawn, &dir), self.options.backend() == Backend::Root)?;
            drop(turn);
            let outcome = RunResult::of(&dir, code);
            summary.add(&drawn, &outcome);
            summary.write(&home, &drawn, &outcome)?;
            if outcome.code == 0 {
                std::fs::remove_dir_all(&dir)?;
                continue;
            }
            eprintln!("\nsoak: run {} is {}; its folder is {}", summary.runs, word(outcome.code), dir.display());
            if !self.keep_going {
                break;
            }
        }
        eprint!("\n{summary}");
        eprintln!("  {}", home.join("summary.json").display());
        Ok(summary.code())
    }

    fn length(&self) -> Duration {
        let hours = self.hours.or(self.minutes.map(|minutes| minutes / 60.0)).unwrap_or(1.0);
        Duration::from_secs_f64(hours.max(0.0) * 3600.0)
    }

    /// Waits until it has locked the file of --lock. Closing the returned file releases the lock.
    fn turn(&self) -> Result<Option<File>> {
        let Some(path) = &self.lock else { return Ok(None) };
        let file = File::options().create(true).append(true).open(path);
        let file = file.with_context(|| format!("open the lock file {}", path.display()))?;
        file.lock().with_context(|| format!("lock {}", path.display()))?;
        Ok(Some(file))
    }

    fn args(&self, drawn: &Drawn, dir: &Path) -> Vec<String> {
        let mut args: Vec<String> = ["run", "soak"].map(str::to_owned).into();
        let mut flag = |name: &str, value: String| args.extend([name.to_owned(), value]);
        flag("--tracks", self.tracks.to_string());
        flag("--workloads", drawn.workloads.join(","));
        flag("--faults", drawn.faults.join(","));
        flag("--servers", drawn.servers.to_string());
        flag("--seconds", self.seconds.to_string());
        flag("--seed", drawn.seed.to_string());
        flag("--dir", dir.display().to_string());
        args.extend(self.options.args());
        args
    }
}

fn draw(rng: &mut StdRng, backend: Backend) -> Drawn {
    let known: Vec<&'static str> = WORKLOAD_ROWS
        .into_iter()
        .filter(|name| *name != "operator" && workload::named(name, "weft").is_some())
        .collect();
    // An upgrade cannot be undone, so it can be injected only once in a cluster. A soak has one datacenter,
    // and no sidecars.
    let is_met = |need: &Need| {
        backend.meets(*need) && !matches!(need, Need::Released | Need::Datacenters | Need::Sidecars | Need::Mesh)
    };
    let possible = |row: &&Row| row.needs.iter().all(is_met);
    let possible: Vec<&'static str> = FAULTS.iter().filter(possible).map(|row| row.name).collect();
    // A restore replaces the keys of all workloads, so `operator` runs alone.
    let alone = rng.random_bool(0.1);
    let workloads = if alone { vec!["operator"] } else { known.sample(rng, 2).copied().collect() };
    let faults = possible.sample(rng, 6).copied().collect();
    let servers = if rng.random_bool(0.25) { 5 } else { 3 };
    Drawn { workloads, faults, servers, seed: rng.random_range(0..u64::from(u32::MAX)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_its_choices_and_restores_run_alone() {
        let draws = |seed| {
            let mut rng = StdRng::seed_from_u64(seed);
            (0..200).map(|_| format!("{:?}", draw(&mut rng, Backend::Root))).collect::<Vec<_>>()
        };
        assert_eq!(draws(1), draws(1));
        assert_ne!(draws(1), draws(2));
        let mut rng = StdRng::seed_from_u64(3);
        for _ in 0..200 {
            let drawn = draw(&mut rng, Backend::Plain);
            assert!(!drawn.workloads.contains(&"operator") || drawn.workloads.len() == 1);
            assert!(!drawn.faults.iter().any(|fault| fault.starts_with("power")));
        }
    }
}
