//! What the sidecars add to real programs at light load: three grpc-go services in a chain. The first one takes HTTP requests,
//! so each request makes two gRPC calls. No process is bound to a core.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use tempfile::TempDir;
use weft_testkit::{Process, free_port, try_until};

use super::cores::Cores;
use super::pair::{BenchSetup, ProxyKind, START_TIMEOUT, Sidecars};
use super::{Protocol, WARM_UP, haproxy, loopback};
use crate::Arguments;
use crate::agent::{Agent, AgentBinary};
use crate::http::Connection;
use crate::stats::{self, Times};
use crate::work::{self, SystemCalls, Work};

/// The number of gRPC calls for one request.
const CALLS: usize = 2;

/// The names of the cases, each with the time between two requests.
const CASES: [(&str, Option<Duration>); 2] = [("serial", None), ("paced", Some(Duration::from_millis(5)))];

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// Path of the program `chain`, which scripts/grpc-go.sh builds
    #[arg(long, env = "WEFT_GRPC_CHAIN")]
    pub(crate) service: Option<PathBuf>,
}

/// The running services, with or without sidecars.
struct Chain {
    name: &'static str,
    services: Vec<Process>,
    proxies: Vec<Process>,
    entry: SocketAddr,
}

/// The figures of one round, or the medians of several.
#[derive(Clone, Copy)]
struct Figures {
    /// Of a request, in milliseconds.
    p50: f64,
    p99: f64,
    /// Of all programs for a request, in microseconds.
    cpu: f64,
    /// Of the two sidecars for a call.
    proxy_cpu: f64,
    wake_ups: f64,
    /// TCP segments of the whole machine for a request.
    packets: f64,
}

pub(crate) fn case_names() -> impl Iterator<Item = &'static str> {
    CASES.into_iter().map(|(name, _)| name)
}

pub(crate) async fn run(arguments: &Arguments, service: &Path) -> anyhow::Result<()> {
    let Arguments { weft, envoy, short, .. } = arguments;
    let cases = Vec::from_iter(CASES.into_iter().filter(|(name, _)| name.starts_with(&arguments.case)));
    if cases.is_empty() {
        return Ok(());
    }

    let agent = Agent::start(&AgentBinary::Weft(weft.clone())).await?;
    let setup = BenchSetup { weft, agent, cores: Cores::split()? };
    let home = TempDir::new()?;

    let mut kinds = vec![None, Some(ProxyKind::Weft)];
    kinds.extend(haproxy::is_installed().then_some(Some(ProxyKind::HaProxy)));
    kinds.extend(envoy.clone().map(|path| Some(ProxyKind::Envoy(path))));
    let mut chains = Vec::new();
    for kind in &kinds {
        chains.push(Chain::start(&setup, kind.as_ref(), service, home.path()).await?);
    }

    let rounds = if *short { 3 } else { 7 };
    let length = Duration::from_secs(if *short { 1 } else { 3 });
    for (case, pace) in cases {
        let mut runs = vec![Vec::new(); chains.len()];
        for _ in 0..rounds {
            for (chain, figures) in chains.iter().zip(&mut runs) {
                chain.load(pace, WARM_UP).await?;
                figures.push(chain.measure(pace, length).await?);
            }
        }

        let without_mesh = Figures::medians(&runs[0]);
        for (chain, figures) in chains.iter().zip(&runs) {
            let system_calls = chain.count_system_calls(pace, length).await?;
            println!("chain  {:7} {case:6} {}", chain.name, Figures::medians(figures).text(without_mesh, system_calls));
        }
    }
    Ok(())
}

impl Chain {
    /// Starts the services from the last to the first, and waits for a successful request.
    async fn start(
        setup: &BenchSetup<'_>,
        kind: Option<&ProxyKind>,
        service: &Path,
        home: &Path,
    ) -> anyhow::Result<Self> {
        let name = kind.map_or("none", ProxyKind::name);
        let mut services = Vec::new();
        let mut proxies = Vec::new();
        let mut start_service = |flags: &[&str]| {
            let address = loopback(free_port());
            let mut command = Command::new(service);
            command.args(["-listen", &address.to_string()]).args(flags);
            services.push(Process::start(&format!("{name}-{}", services.len()), &mut command, home));
            address
        };

        let mut entry = start_service(&[]);
        for call in (0..CALLS).rev() {
            if let Some(kind) = kind {
                let called = format!("chain-{name}-{call}");
                let sidecars = Sidecars::prepare(setup, kind, &called, (Protocol::Http2, entry), home).await?;
                for (number, mut command) in sidecars.commands.into_iter().enumerate() {
                    let mut proxy = Process::start(&format!("{called}-{number}"), &mut command, home);
                    proxy.expect_complaint("");
                    proxies.push(proxy);
                }
                entry = sidecars.entry;
            }
            entry = start_service(&["-next", &entry.to_string(), &format!("-http={}", call == 0)]);
        }

        let request = async || Connection::open(entry).await?.send("GET", "/", "").await;
        try_until(START_TIMEOUT, request).await.context(name)?;
        Ok(Self { name, services, proxies, entry })
    }

    /// Sends one request at a time, and returns how long each has taken.
    async fn load(&self, pace: Option<Duration>, length: Duration) -> anyhow::Result<Times> {
        let mut connection = Connection::open(self.entry).await?;
        let mut ticks = pace.map(tokio::time::interval);
        let mut times = Vec::new();

        let end = Instant::now() + length;
        while Instant::now() < end {
            if let Some(ticks) = &mut ticks {
                ticks.tick().await;
            }
            let begin = Instant::now();
            connection.send("GET", "/", "").await.context(self.name)?;
            times.push(begin.elapsed());
        }
        Ok(Times::new(times))
    }

    async fn measure(&self, pace: Option<Duration>, length: Duration) -> anyhow::Result<Figures> {
        let services = pids(&self.services);
        let proxies = pids(&self.proxies);
        let services_before = Work::of(&services);
        let proxies_before = Work::of(&proxies);
        let packets_before = work::sent_segments()?;

        let times = self.load(pace, length).await?;

        let of_services = Work::of(&services).since(services_before);
        let of_proxies = Work::of(&proxies).since(proxies_before);
        let requests = times.count() as f64;
        let calls = requests * CALLS as f64;
        Ok(Figures {
            p50: times.at(0.5),
            p99: times.at(0.99),
            cpu: (of_services.cpu + of_proxies.cpu).as_secs_f64() * 1e6 / requests,
            proxy_cpu: of_proxies.cpu.as_secs_f64() * 1e6 / calls,
            wake_ups: of_proxies.wake_ups as f64 / calls,
            packets: (work::sent_segments()? - packets_before) as f64 / requests,
        })
    }

    /// The system calls of two sidecars for a call, in a round of its own, because counting them takes time.
    async fn count_system_calls(&self, pace: Option<Duration>, length: Duration) -> anyhow::Result<Option<f64>> {
        let Some(counter) = SystemCalls::start(&pids(&self.proxies)).await else { return Ok(None) };
        let calls = self.load(pace, length).await?.count() * CALLS;
        Ok(counter.stop().await.map(|count| count as f64 / calls as f64))
    }
}

/// The processes with their helpers.
fn pids(processes: &[Process]) -> Vec<u32> {
    processes.iter().flat_map(|process| stats::with_children(process.id())).collect()
}

impl Figures {
    fn medians(runs: &[Self]) -> Self {
        let median = |of: fn(&Self) -> f64| stats::median(runs.iter().map(of));
        Self {
            p50: median(|run| run.p50),
            p99: median(|run| run.p99),
            cpu: median(|run| run.cpu),
            proxy_cpu: median(|run| run.proxy_cpu),
            wake_ups: median(|run| run.wake_ups),
            packets: median(|run| run.packets),
        }
    }

    fn text(self, without_mesh: Self, system_calls: Option<f64>) -> String {
        let Self { p50, p99, cpu, proxy_cpu, wake_ups, packets } = self;
        let of_request = format!("p50 {p50:5.2} ms  p99 {p99:5.2} ms  {cpu:5.0} us CPU  {packets:4.1} packets");
        if proxy_cpu == 0.0 {
            return of_request;
        }

        let system_calls = system_calls.map_or_else(String::new, |count| format!(", {count:.1} system calls"));
        format!(
            "{of_request}  mesh / none: {:.2} p50, {:.2} CPU  \
             sidecars per call: {proxy_cpu:.0} us, {wake_ups:.1} wake-ups{system_calls}",
            p50 / without_mesh.p50,
            cpu / without_mesh.cpu,
        )
    }
}
