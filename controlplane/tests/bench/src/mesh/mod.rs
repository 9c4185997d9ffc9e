//! What changes cost the servers of a large mesh. The servers run with ACLs and with TLS on the xDS port. Each simulated
//! sidecar has a connection and a token of its own, and reports calls. Each step prints one row.

mod catalog;
mod changes;
mod cpu;
mod faults;
mod probe;
mod real;
mod row;
mod servers;
mod sidecar;
mod steps;

use std::time::Duration;

use anyhow::ensure;
use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::Arguments;
use catalog::Catalog;
use steps::{Run, Step};

/// The open files of a server or of the benchmark, besides the connections of sidecars.
const OTHER_FILES: usize = 300;

#[derive(Parser)]
pub(crate) struct Options {
    /// Number of services, each with 5 to 10 upstreams and an intention for each [default: 200; 20 with --short]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(2..=60_000))]
    services: Option<usize>,
    /// Number of instances of each service, each with a sidecar and a check
    #[arg(long, default_value_t = 10, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    instances: usize,
    /// Number of sidecars that connect, beginning with those of the first service [default: all]
    #[arg(long)]
    connected: Option<usize>,
    /// Proxy to simulate
    #[arg(long, value_enum, default_value_t = ProxyKind::Envoy)]
    proxy: ProxyKind,
    /// Content of the report that each simulated sidecar sends
    #[arg(long, value_enum, default_value_t = Reports::Busy)]
    reports: Reports,
    /// Seconds between two reports of a simulated sidecar [default: what the servers choose]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    report_interval: Option<u64>,
    /// Use transparent proxies instead of declared upstreams; each begins with the addresses that it calls
    #[arg(long)]
    transparent: bool,
    /// Allow calls by default, and register no intentions
    #[arg(long)]
    allow: bool,
    /// Number of real proxies that call each other during all steps; half of them are Envoys if --envoy is given
    #[arg(long, default_value_t = 0)]
    real: usize,
    /// Steps to run after the registration, comma-separated
    #[arg(long, value_enum, value_delimiter = ',', default_value = steps::DEFAULT)]
    steps: Vec<Step>,
    /// Number of times that a small change is made; its row shows the medians [default: 9; 3 with --short]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: Option<usize>,
    /// Time limit of each step, in seconds
    #[arg(long, default_value_t = 120)]
    timeout: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ProxyKind {
    Envoy,
    /// The built-in proxy, which has a certificate signed for its own key
    Own,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Reports {
    /// Calls to each upstream
    Busy,
    /// No calls
    Idle,
    /// No reports are sent
    Off,
}

pub(crate) async fn run(arguments: &Arguments, options: &Options) -> anyhow::Result<()> {
    let catalog = Catalog {
        services: options.services.unwrap_or(if arguments.short { 20 } else { 200 }),
        instances: options.instances,
        is_transparent: options.transparent,
        allows_by_default: options.allow,
    };
    let connects = options.steps.iter().filter(|step| **step == Step::Connect).count();
    ensure!(connects <= 1, "--steps may have `connect` only once");
    let connected = connects * options.connected.unwrap_or(usize::MAX).min(catalog.sidecars());
    raise_file_limit(connected + 3 * options.real + OTHER_FILES)?;
    let mut run = Run::prepare(arguments, options, catalog, connected).await?;
    let mut failed = 0;
    for &step in &options.steps {
        let row = run.measure(step).await;
        println!("{row}");
        failed += usize::from(!row.faults.is_empty());
    }
    ensure!(failed == 0, "{failed} of {} steps had faults", options.steps.len());
    Ok(())
}

fn raise_file_limit(needed: usize) -> anyhow::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let limit = maximum.unwrap_or(u64::MAX);
    ensure!(needed as u64 <= limit, "this size needs {needed} open files, but `ulimit -Hn` is {limit}");
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

fn median<T: Ord + Default>(values: impl Iterator<Item = T>) -> T {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    let middle = values.len() / 2;
    values.into_iter().nth(middle).unwrap_or_default()
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
