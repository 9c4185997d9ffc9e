//! The command `weft-jepsen ci`: runs the test scenarios that every change must pass.

use std::time::Instant;

use anyhow::Result;
use clap::Args;

use super::namespaces;
use super::probe::Probe;
use super::run::RunOptions;
use crate::nemesis;
use crate::runner::Backend;
use crate::scenario::{SCENARIOS, Scenario};

/// The exit code of a test run in which no checker found an error but the result of at least one is unknown.
const UNKNOWN: u8 = 2;

/// Run the scenarios that every change must pass
#[derive(Debug, Args)]
pub(super) struct Ci {
    /// Seed of all random choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only these scenarios of `weft-jepsen list`, comma-separated
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Seconds during which faults are injected; default: those of each scenario
    #[arg(long)]
    seconds: Option<u64>,
    #[command(flatten)]
    options: RunOptions,
}

impl Ci {
    pub(super) fn execute(&self) -> Result<u8> {
        let begin = Instant::now();
        let Some(backend) = self.backend()? else { return Ok(3) };
        let options = RunOptions { backend: Some(backend), ..self.options.clone() };
        let mut verdicts = Vec::new();
        let mut left_out = Vec::new();
        for (name, every, build) in SCENARIOS {
            let wanted = if self.only.is_empty() { *every } else { self.only.iter().any(|only| only == name) };
            if !wanted {
                continue;
            }
            let scenario = build();
            if options.lacks_released(&scenario) {
                left_out.push(format!("{name} (needs the released weft binary: set --released)"));
                continue;
            }
            let lacking = lacking(&scenario, backend);
            if !lacking.is_empty() {
                left_out.push(format!("{name} (the backend cannot inject {})", lacking.join(", ")));
                continue;
            }
            let mut args = vec!["run".to_owned(), (*name).to_owned(), "--seed".to_owned(), self.seed.to_string()];
            args.extend(self.seconds.map(|seconds| format!("--seconds={seconds}")));
            args.extend(options.args());
            let since = Instant::now();
            let mut code = namespaces::run_self(&args, backend == Backend::Root)?;
            if code == UNKNOWN {
                eprintln!("  {name}: the result is unknown, running the scenario once more");
                code = namespaces::run_self(&args, backend == Backend::Root)?;
            }
            verdicts.push((*name, code, since.elapsed().as_secs_f64()));
        }
        eprintln!(
            "\n{:.0} s in total, backend `{}`, seed {}",
            begin.elapsed().as_secs_f64(),
            backend.name(),
            self.seed
        );
        for (name, code, seconds) in &verdicts {
            eprintln!("  {name:<18} {:<8} {seconds:>4.0} s", word(*code));
        }
        for what in &left_out {
            eprintln!("  NOT RUN: {what}");
        }
        Ok(worst(verdicts.iter().map(|(_, code, _)| *code)))
    }

    /// The fault injection backend for the scenarios: that of --backend, or by default the first of `root` and `plain`
    /// that works on this machine. `None`: no such backend works.
    fn backend(&self) -> Result<Option<Backend>> {
        let works = |backend| Ok::<_, anyhow::Error>(Probe::new(backend).execute()? == 0);
        if let Some(asked) = self.options.backend {
            return Ok(works(asked)?.then_some(asked));
        }
        if namespaces::is_root() && works(Backend::Root)? {
            return Ok(Some(Backend::Root));
        }
        weft_testkit::skip("the backend `root` does not work here: run as root, or see the MISSING lines above");
        eprintln!("!!! Falling back to the backend `plain`. Scenarios that it cannot run are listed as NOT RUN.\n");
        Ok(works(Backend::Plain)?.then_some(Backend::Plain))
    }
}

/// The faults of a test scenario that the backend cannot inject.
fn lacking(scenario: &Scenario, backend: Backend) -> Vec<&'static str> {
    let rows = scenario.faults.iter().filter_map(|name| nemesis::named(name));
    rows.filter(|row| !row.needs.iter().all(|need| backend.meets(*need))).map(|row| row.name).collect()
}

/// The verdict that the exit code of a test run stands for.
pub(super) fn word(code: u8) -> &'static str {
    ["true", "FALSE", "unknown"].get(usize::from(code)).copied().unwrap_or("the harness failed")
}

/// The exit code of several test runs together. In order of precedence: false, harness failure, unknown, true. No runs
/// at all are unknown.
pub(super) fn worst(codes: impl Iterator<Item = u8>) -> u8 {
    let weight = |code: &u8| match *code {
        0 => 0,
        UNKNOWN => 1,
        1 => 3,
        _ => 2,
    };
    codes.max_by_key(weight).unwrap_or(UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::{lacking, worst};
    use crate::runner::Backend;
    use crate::scenario::named;

    #[test]
    fn one_false_run_makes_all_false_and_no_runs_are_unknown() {
        assert_eq!(worst([0, 2, 1, 3].into_iter()), 1);
        assert_eq!(worst([0, 2].into_iter()), 2);
        assert_eq!(worst([0, 0].into_iter()), 0);
        assert_eq!(worst([].into_iter()), 2);
    }

    #[test]
    fn only_power_cuts_need_root() {
        let lacks = |name, backend| named(name).map(|scenario| lacking(&scenario, backend));
        assert_eq!(lacks("S2", Backend::Plain), Some(vec!["power", "power-all"]));
        for name in ["S1", "S3", "S4", "S5", "S6", "S7", "S8", "S9", "federation", "tokens"] {
            assert_eq!(lacks(name, Backend::Plain), Some(Vec::new()), "{name}");
        }
        assert_eq!(lacks("S2", Backend::Root), Some(Vec::new()));
    }
}
