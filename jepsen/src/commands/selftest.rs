//! The command `weft-jepsen selftest`: tests the harness itself. The listed checker must report each mutant (deliberate
//! bug), correct systems must pass, and incorrect ones must fail.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::namespaces;
use super::run::{RunOptions, find};
use crate::check::{self, Verdict};
use crate::history::RunData;
use crate::mutants::{MUTANTS, Mutant};
use crate::runner::Backend;
use crate::scenario;

/// Test the harness itself with mutants (deliberate bugs) of weft, and with etcd and Consul
#[derive(Debug, Args)]
pub(super) struct Selftest {
    /// Test only these mutants, by number, comma-separated, e.g. M1,M4
    #[arg(long, value_delimiter = ',')]
    mutants: Vec<String>,
    /// Test only the mutants that are tested every night
    #[arg(long)]
    quick: bool,
    /// Also test etcd and Consul, correct and misconfigured, and require the right verdicts
    #[arg(long)]
    controls: bool,
    /// Path of a weft binary built with the feature `mutants`; default: cargo builds it from this workspace
    #[arg(long, env = "WEFT_MUTANTS_BIN")]
    mutants_bin: Option<PathBuf>,
    /// Number of runs in which a mutant must be caught at least once
    #[arg(long, default_value_t = 3)]
    runs: u64,
    /// Seconds during which faults are injected in each run
    #[arg(long, default_value_t = 25)]
    seconds: u64,
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    options: RunOptions,
}

/// A control test: a system other than weft whose correctness is known.
struct Control {
    system: &'static str,
    scenario: &'static str,
    /// The checkers that decide: the system is incorrect if one of them returns false.
    checkers: &'static [&'static str],
    holds: bool,
}

const CONTROLS: [Control; 4] = [
    Control { system: "etcd", scenario: "control-power", checkers: &["C2", "C11"], holds: true },
    // etcd without syncs loses acknowledged writes (C2), or never answers again (C11), so that the loss cannot be read.
    Control { system: "etcd-no-sync", scenario: "control-power", checkers: &["C2", "C11"], holds: false },
    Control { system: "consul-consistent", scenario: "control-partition", checkers: &["C1"], holds: true },
    Control { system: "consul-stale", scenario: "control-partition", checkers: &["C1"], holds: false },
];

/// cargo's arguments to build weft as `make build` does. Without a test among the targets, cargo would select other
/// features and compile the dependencies again.
const BUILD: [&str; 7] = ["build", "--workspace", "--locked", "--test", "published_descriptors", "--bin", "weft"];

impl Selftest {
    pub(super) fn execute(&self) -> Result<u8> {
        let mut lines = Vec::new();
        let mut broken = false;
        if self.controls {
            for control in &CONTROLS {
                let right = self.control(control)?;
                broken |= !right;
                let word = if right { "right verdict" } else { "WRONG VERDICT" };
                lines.push(format!(
                    "{:<18} {:<18} {} {word}",
                    control.system,
                    control.scenario,
                    control.checkers.join(" ")
                ));
            }
        }
        let wanted: Vec<&Mutant> = MUTANTS.iter().filter(|mutant| self.wants(mutant)).collect();
        if !wanted.is_empty() {
            let program = self.program()?;
            for mutant in wanted {
                if scenario::named(mutant.scenario).is_some_and(|scenario| self.options.lacks_released(&scenario)) {
                    let why = "needs the released weft binary: set --released";
                    lines.push(format!(
                        "{:<4} {:<25} {:<10} NOT RUN, {why}",
                        mutant.number, mutant.name, mutant.scenario
                    ));
                    continue;
                }
                let caught = self.mutant(mutant, &program)?;
                broken |= caught.is_none();
                let word = caught.map_or("NOT CAUGHT".to_owned(), |run| format!("caught in run {run}"));
                lines.push(format!(
                    "{:<4} {:<25} {:<10} {:<4} {word}: {}",
                    mutant.number, mutant.name, mutant.scenario, mutant.checker, mutant.bug
                ));
            }
        }
        eprintln!("\nself-test");
        lines.iter().for_each(|line| eprintln!("  {line}"));
        Ok(u8::from(broken))
    }

    fn wants(&self, mutant: &Mutant) -> bool {
        if self.mutants.is_empty() {
            mutant.nightly || !self.quick
        } else {
            self.mutants.iter().any(|name| name == mutant.number)
        }
    }

    /// The number of the test run in which the mutant was caught; `None`: it was not caught.
    fn mutant(&self, mutant: &Mutant, program: &Path) -> Result<Option<u64>> {
        for run in 1..=self.runs {
            let dir = self.dir(&format!("{}-{run}", mutant.number))?;
            let mut extra =
                ["--mutant", mutant.number, "--seconds", &self.seconds.to_string()].map(str::to_owned).to_vec();
            extra.extend(mutant.faults.iter().map(|fault| format!("--faults={fault}")));
            let options = RunOptions { weft: program.to_owned(), ..self.options.clone() };
            self.run(mutant.scenario, self.seed + run, &dir, &extra, &options)?;
            if is_false(&dir, mutant.checker)? {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    fn control(&self, control: &Control) -> Result<bool> {
        for run in 1..=self.runs {
            let dir = self.dir(&format!("{}-{run}", control.system))?;
            let extra = ["--system", control.system].map(str::to_owned);
            self.run(control.scenario, self.seed + run, &dir, &extra, &self.options)?;
            let each = |says: fn(&Path, &str) -> Result<bool>| {
                control.checkers.iter().map(|number| says(&dir, number)).collect::<Result<Vec<bool>>>()
            };
            let said = each(is_false)?.contains(&true);
            if control.holds {
                return Ok(!said && !each(is_true)?.contains(&false));
            }
            if said {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn run(&self, scenario: &str, seed: u64, dir: &Path, extra: &[String], options: &RunOptions) -> Result<u8> {
        let mut args: Vec<String> = ["run", scenario, "--seed", &seed.to_string(), "--dir"].map(str::to_owned).into();
        args.push(dir.display().to_string());
        args.extend(extra.iter().cloned());
        args.extend(options.args());
        namespaces::run_self(&args, self.options.backend() == Backend::Root)
    }

    fn dir(&self, name: &str) -> Result<PathBuf> {
        let dir = self.options.out.join("selftest").join(name);
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        std::fs::create_dir_all(&dir)?;
        Ok(dir)
    }

    /// Builds weft with the feature `mutants` and copies the binary to the output directory, where no other build
    /// overwrites it.
    fn program(&self) -> Result<PathBuf> {
        if let Some(program) = &self.mutants_bin {
            return find(program)
                .with_context(|| format!("no program {}: set --mutants-bin to its path", program.display()));
        }
        let built = Command::new("cargo")
            .args(BUILD)
            .args(["--features", "weft/mutants", "--message-format", "json-render-diagnostics"])
            .stderr(std::process::Stdio::inherit())
            .output()
            .context("cargo")?;
        ensure!(built.status.success(), "cargo could not build weft with the feature `mutants`");
        let text = String::from_utf8_lossy(&built.stdout);
        let program = text.lines().filter_map(executable).next_back().context("cargo reported no executable `weft`")?;
        let copy = self.options.out.join("weft-mutants");
        std::fs::create_dir_all(&self.options.out)?;
        std::fs::copy(&program, &copy).with_context(|| format!("copy {}", program.display()))?;
        // Put the binary without mutants back into the target directory.
        let again = Command::new("cargo").args(BUILD).status()?;
        ensure!(again.success(), "cargo could not build weft without mutants");
        Ok(copy.canonicalize()?)
    }
}

/// The path of the executable `weft` in one line of cargo's JSON messages.
fn executable(line: &str) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    let path = PathBuf::from(message.get("executable")?.as_str()?);
    (path.file_name()? == "weft").then_some(path)
}

fn verdict(dir: &Path, number: &str) -> Result<Option<Verdict>> {
    let run = RunData::load(dir)?;
    let named: Vec<_> =
        check::all().into_iter().filter(|checker| checker.name().split('-').next() == Some(number)).collect();
    Ok(check::run_checkers(&run, &named).pop().map(|checked| checked.verdict))
}

fn is_false(dir: &Path, number: &str) -> Result<bool> {
    Ok(matches!(verdict(dir, number)?, Some(Verdict::False(_))))
}

fn is_true(dir: &Path, number: &str) -> Result<bool> {
    Ok(verdict(dir, number)? == Some(Verdict::True))
}
