//! The command `weft-jepsen run`: runs one test scenario.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use clap::Args;

use super::namespaces;
use crate::nemesis::{self, Need};
use crate::runner::{self, Backend, Plan, SystemKind};
use crate::scenario::{self, Scenario};

/// Options of every command that starts servers.
#[derive(Clone, Debug, Args)]
pub(super) struct RunOptions {
    /// Path of the weft binary to test
    #[arg(long, env = "WEFT_BIN", default_value = "weft")]
    pub(super) weft: PathBuf,
    /// Path of the weft binary of the released version, which upgrade tests start from
    #[arg(long, env = "WEFT_RELEASED")]
    pub(super) released: Option<PathBuf>,
    /// Path of the Envoy binary, which `recovery` needs, and which S6 then uses as one of its three sidecars
    #[arg(long, env = "WEFT_ENVOY")]
    pub(super) envoy: Option<PathBuf>,
    /// Path of the etcd binary, for the control tests of `selftest`
    #[arg(long, env = "WEFT_JEPSEN_ETCD", default_value = "etcd")]
    pub(super) etcd: PathBuf,
    /// Path of the Consul binary, for the control tests of `selftest`
    #[arg(long, env = "WEFT_JEPSEN_CONSUL", default_value = "consul")]
    pub(super) consul: PathBuf,
    /// Directory for the run folders
    #[arg(long, env = "WEFT_JEPSEN_OUT", default_value = "jepsen-runs")]
    pub(super) out: PathBuf,
    /// How servers are isolated and faults injected; default: `root` when run as root, else `plain`
    #[arg(long)]
    pub(super) backend: Option<Backend>,
}

impl RunOptions {
    pub(super) fn backend(&self) -> Backend {
        self.backend.unwrap_or(if namespaces::is_root() { Backend::Root } else { Backend::Plain })
    }

    /// The command-line arguments that give a child process the same options.
    pub(super) fn args(&self) -> Vec<String> {
        let paths = [("--weft", &self.weft), ("--etcd", &self.etcd), ("--consul", &self.consul), ("--out", &self.out)];
        let mut args: Vec<String> =
            paths.iter().flat_map(|(flag, path)| [(*flag).to_owned(), path.display().to_string()]).collect();
        args.extend(self.released.iter().flat_map(|path| ["--released".to_owned(), path.display().to_string()]));
        args.extend(self.envoy.iter().flat_map(|path| ["--envoy".to_owned(), path.display().to_string()]));
        args.extend(["--backend".to_owned(), self.backend().name().to_owned()]);
        args
    }

    fn program(&self, system: SystemKind) -> Result<PathBuf> {
        let path = match system {
            SystemKind::Weft => &self.weft,
            SystemKind::Etcd | SystemKind::EtcdNoSync => &self.etcd,
            SystemKind::Consul | SystemKind::ConsulStale | SystemKind::ConsulConsistent => &self.consul,
        };
        find(path).with_context(|| format!("no program {}: set --weft, --etcd or --consul to its path", path.display()))
    }

    /// Whether the test scenario needs the released weft binary and --released was not given.
    pub(super) fn lacks_released(&self, scenario: &Scenario) -> bool {
        self.released.is_none() && scenario.needs(Need::Released)
    }

    fn envoy(&self) -> Result<Option<PathBuf>> {
        let found =
            |path| find(path).with_context(|| format!("no program {}: set --envoy to its path", path.display()));
        self.envoy.as_ref().map(found).transpose()
    }

    fn released(&self) -> Result<PathBuf> {
        let path = self.released.as_ref().context("upgrade tests need the released weft binary: set --released")?;
        find(path).with_context(|| format!("no program {}: set --released to its path", path.display()))
    }
}

/// The program at the given path, or the first program of that name on PATH.
pub(super) fn find(program: &PathBuf) -> Option<PathBuf> {
    if program.components().count() > 1 {
        return program.canonicalize().ok();
    }
    let paths = std::env::var_os("PATH")?;
    std::env::split_paths(&paths).map(|dir| dir.join(program)).find(|path| path.is_file())
}

/// Run one test scenario
#[derive(Debug, Args)]
pub(super) struct Run {
    /// Scenario of `weft-jepsen list`, or a new name together with --workloads and --faults
    scenario: String,
    /// Seed of all random choices; default: derived from the clock
    #[arg(long)]
    seed: Option<u64>,
    /// System under test
    #[arg(long, value_enum, default_value = "weft")]
    system: SystemKind,
    /// Workloads to run instead of the scenario's, comma-separated
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<String>,
    /// Faults to inject instead of the scenario's, comma-separated
    #[arg(long, value_delimiter = ',')]
    faults: Vec<String>,
    /// Seconds during which faults are injected
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of servers in each datacenter
    #[arg(long)]
    servers: Option<u8>,
    /// Number of faults in force at the same time
    #[arg(long)]
    tracks: Option<usize>,
    /// Number of the mutant to activate, e.g. M3; needs a weft binary built with the feature `mutants`
    #[arg(long)]
    mutant: Option<String>,
    /// Folder of this run; default: a new folder in the directory of --out
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    options: RunOptions,
}

/// Returns at the first SIGINT or SIGTERM.
async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};

    let interrupt = signal(SignalKind::interrupt());
    let terminate = signal(SignalKind::terminate());
    let Ok(mut interrupt) = interrupt else { return std::future::pending().await };
    let Ok(mut terminate) = terminate else { return std::future::pending().await };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

impl Run {
    pub(super) fn execute(&self) -> Result<u8> {
        let plan = self.plan()?;
        if plan.backend == Backend::Root && !namespaces::is_inside() {
            if !namespaces::is_root() {
                bail!("the backend `root` must run as root: use sudo or --backend plain");
            }
            let mut args: Vec<String> = std::env::args().skip(1).collect();
            args.extend([
                "--seed".to_owned(),
                plan.seed.to_string(),
                "--dir".to_owned(),
                plan.dir.display().to_string(),
            ]);
            // Each flag may occur only once, and `args` already contains `--seed` and `--dir` if the user gave them.
            if self.seed.is_some() {
                args.truncate(args.len() - 4);
                args.extend(["--dir".to_owned(), plan.dir.display().to_string()]);
            }
            if self.dir.is_some() {
                args.truncate(args.len() - 2);
            }
            return namespaces::run_self(&args, true);
        }
        let code = tokio::runtime::Runtime::new()?.block_on(async {
            // With the backend `root`, this is the first process of a PID namespace. The kernel does not kill it by a
            // signal that it has no handler for, so SIGINT and SIGTERM need one.
            tokio::select! {
                code = runner::run(&plan) => code,
                () = interrupted() => bail!("interrupted"),
            }
        })?;
        if code == 0 {
            // Keep the servers' data only if the run did not pass, as evidence.
            let _ = std::fs::remove_dir_all(plan.dir.join("data"));
        }
        eprintln!(
            "  verdict {} for {}",
            ["true", "FALSE", "unknown"].get(usize::from(code)).unwrap_or(&"none"),
            plan.scenario.name
        );
        eprintln!("  replay: {}", plan.replay());
        Ok(code)
    }

    fn plan(&self) -> Result<Plan> {
        let known = scenario::named(&self.scenario);
        if known.is_none() && (self.workloads.is_empty() || self.faults.is_empty()) {
            bail!("unknown scenario {}: see `weft-jepsen list`, or give both --workloads and --faults", self.scenario);
        }
        let mut scenario = known
            .unwrap_or_else(|| Scenario::new(&self.scenario, "workloads and faults of the command line", &[], &[], 30));
        if !self.workloads.is_empty() {
            scenario.workloads.clone_from(&self.workloads);
        }
        if !self.faults.is_empty() {
            scenario.faults.clone_from(&self.faults);
            scenario.both_leader_cases.clear();
            scenario.disks = self.faults.iter().any(|fault| fault.starts_with("power") || fault == "full-disk");
        }
        if let Some(unknown) = scenario.faults.iter().find(|fault| nemesis::named(fault).is_none()) {
            bail!("unknown fault {unknown}: see `weft-jepsen list`");
        }
        scenario.seconds = self.seconds.unwrap_or(scenario.seconds);
        scenario.servers = self.servers.unwrap_or(scenario.servers);
        scenario.tracks = self.tracks.unwrap_or(scenario.tracks);
        let released = scenario.needs(Need::Released).then(|| self.options.released()).transpose()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
        let seed = self.seed.unwrap_or_else(|| u64::from(now.subsec_nanos()) ^ now.as_secs());
        let dir = match &self.dir {
            Some(dir) => dir.clone(),
            None => self.options.out.join(format!("{}-{}-{seed}", now.as_secs(), scenario.name)),
        };
        std::fs::create_dir_all(&dir)?;
        Ok(Plan {
            seed,
            system: self.system,
            backend: self.options.backend(),
            program: self.options.program(self.system)?,
            released,
            envoy: if scenario.has_sidecars() || scenario.has_mesh() { self.options.envoy()? } else { None },
            mutant: self.mutant.clone(),
            dir: dir.canonicalize()?,
            scenario,
        })
    }
}
