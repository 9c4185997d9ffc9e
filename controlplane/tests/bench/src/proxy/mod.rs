//! The cost of a call through two sidecars, for the built-in proxy, Envoy with weft's configuration and with a minimal
//! one, and HAProxy. All pairs of sidecars for a protocol run at the same time and get load in turn for several rounds,
//! so that other processes of the machine affect all of them.

pub(crate) mod backend;
pub(crate) mod chain;
mod cores;
mod entry;
pub(crate) mod envoy;
pub(crate) mod gateway;
mod hand_configured;
mod haproxy;
mod http1;
mod http2;
pub(crate) mod load;
mod pair;
mod reporting;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use tempfile::TempDir;
use tokio::runtime::Handle;

use crate::agent::{Agent, AgentBinary};
use crate::compare::{Losses, Measurement, ROUND};
use cores::Cores;
use load::{Load, ProxyResults};
use pair::{BenchSetup, Pair, ProxyKind};

/// The protocol between the application and its caller.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http1,
    Http2,
    /// HTTP/1.1 through TCP proxies.
    Tcp,
}

impl Protocol {
    const ALL: [Self; 3] = [Self::Http1, Self::Http2, Self::Tcp];

    const fn name(self) -> &'static str {
        match self {
            Self::Http1 => "http1",
            Self::Http2 => "http2",
            Self::Tcp => "tcp",
        }
    }

    fn alpn(self) -> Vec<u8> {
        if self == Self::Http2 { "h2" } else { "http/1.1" }.into()
    }

    /// The cases of this protocol, with their names.
    const fn cases(self) -> &'static [(&'static str, Load)] {
        match self {
            Self::Http1 => {
                &[("http1", Load::Requests), ("http1-connections", Load::Connections), ("http1-bulk", Load::Bulk)]
            }
            Self::Http2 => &[("http2", Load::Requests)],
            Self::Tcp => &[("tcp", Load::Requests), ("tcp-bulk", Load::Bulk)],
        }
    }
}

/// How long each pair of sidecars gets load before the measurement.
const WARM_UP: Duration = Duration::from_millis(500);

/// The number of measurements of each pair of sidecars, and the length of each.
#[derive(Clone, Copy)]
struct Rounds {
    count: u32,
    length: Duration,
}

impl Rounds {
    /// Gives the pairs load in turn, and returns the results of each pair.
    async fn run(
        self,
        generator: &Handle,
        load: (Protocol, Load),
        pairs: &[Pair],
    ) -> anyhow::Result<Vec<Vec<ProxyResults>>> {
        let mut runs: Vec<Vec<ProxyResults>> = pairs.iter().map(|_| Vec::new()).collect();
        for round in 0..=self.count {
            for (pair, results) in pairs.iter().zip(&mut runs) {
                let length = if round == 0 { WARM_UP } else { self.length };
                let run = load::run(generator, load, pair, length).await.with_context(|| pair.name.clone())?;
                if round > 0 {
                    results.push(run);
                }
            }
        }
        Ok(runs)
    }
}

/// The cases that only their full name selects.
pub(crate) const ENVOY_CASES: [&str; 2] = ["reporting", "names"];

pub(crate) fn case_names() -> impl Iterator<Item = &'static str> {
    Protocol::ALL.into_iter().flat_map(Protocol::cases).map(|(name, _)| *name)
}

pub(crate) async fn run(weft: &Path, envoy: Option<&Path>, cases: &str, short: bool) -> anyhow::Result<()> {
    let needs_envoy = ENVOY_CASES.contains(&cases);
    ensure!(envoy.is_some() || !needs_envoy, "--case {cases} needs --envoy");

    let cores = Cores::split()?;
    let setup = BenchSetup { weft, agent: Agent::start(&AgentBinary::Weft(weft.to_owned())).await?, cores };
    let generator = cores.generator()?;
    let rounds = if short {
        Rounds { count: 3, length: Duration::from_secs(2) }
    } else {
        Rounds { count: 7, length: Duration::from_secs(4) }
    };
    let mut outcome = compare(&setup, &ProxyKind::all(envoy), cases, generator.handle(), rounds).await;
    if let Some(envoy) = envoy
        && outcome.is_ok()
        && needs_envoy
    {
        let kind = if cases == "names" { ProxyKind::NamingEnvoy } else { ProxyKind::Envoy }(envoy.to_owned());
        outcome = reporting::compare(&setup, (kind, envoy), generator.handle(), short).await;
    }
    // Dropping a tokio runtime blocks, which panics inside another runtime.
    generator.shutdown_background();
    outcome
}

async fn compare(
    setup: &BenchSetup<'_>,
    kinds: &[ProxyKind],
    cases: &str,
    generator: &Handle,
    rounds: Rounds,
) -> anyhow::Result<()> {
    for protocol in Protocol::ALL {
        let chosen = Vec::from_iter(protocol.cases().iter().filter(|(name, _)| name.starts_with(cases)));
        if chosen.is_empty() {
            continue;
        }
        let home = TempDir::new()?;
        let backend = generator.spawn(backend::start(protocol)).await??;
        let mut pairs = Vec::new();
        let mut kinds = kinds.to_vec();
        kinds.retain(|kind| protocol == Protocol::Http1 || !matches!(kind, ProxyKind::Http2Envoy(_)));
        for kind in &kinds {
            pairs.push(Pair::start(setup, kind, protocol, backend, home.path()).await?);
        }
        for &(case, load) in chosen {
            let runs = rounds.run(generator, (protocol, load), &pairs).await.context(case)?;
            print_results(("proxy", case), &kinds, &pairs, &runs);
        }
    }
    Ok(())
}

/// Compares the sidecars of two builds of weft, each with its own agent: the built-in proxy, or `envoy` with the
/// configuration of each build.
pub(crate) async fn compare_builds(
    builds: [&Path; 2],
    envoy: Option<&Path>,
    cases: &str,
    losses: &mut Losses,
) -> anyhow::Result<()> {
    let kind = envoy.map_or(ProxyKind::Weft, |path| ProxyKind::Envoy(path.to_owned()));
    let label = if envoy.is_some() { "envoy" } else { "proxy" };
    let cores = Cores::split()?;
    let generator = cores.generator()?;
    let compared = async {
        for protocol in Protocol::ALL {
            let backend = generator.spawn(backend::start(protocol)).await??;
            let mut running = Vec::new();
            for &(case, load) in protocol.cases().iter().filter(|(name, _)| name.starts_with(cases)) {
                for &weft in &builds[running.len()..] {
                    let agent = Agent::start(&AgentBinary::Weft(weft.to_owned())).await?;
                    let home = TempDir::new()?;
                    let setup = BenchSetup { weft, agent, cores };
                    let pair = Pair::start(&setup, &kind, protocol, backend, home.path()).await?;
                    load::run(generator.handle(), (protocol, load), &pair, WARM_UP).await?;
                    running.push((pair, setup, home));
                }
                let measure = async |build: usize| {
                    let results = load::run(generator.handle(), (protocol, load), &running[build].0, ROUND).await?;
                    Ok(Measurement { per_second: results.per_second, cpu_each: results.cpu_each })
                };
                losses.judge(format!("{label} {case}"), measure).await?;
            }
        }
        Ok(())
    };
    let outcome = compared.await;
    generator.shutdown_background();
    outcome
}

/// Prints one line per pair of sidecars. The lines of Envoy and HAProxy end with the ratios of weft's figures to
/// theirs.
fn print_results((bench, case): (&str, &str), kinds: &[ProxyKind], pairs: &[Pair], runs: &[Vec<ProxyResults>]) {
    let mut of_weft = None;
    for ((kind, pair), runs) in kinds.iter().zip(pairs).zip(runs) {
        let own = ProxyResults::medians(runs);
        let all = [own.per_second, own.p50, own.p99, own.cpu_each, pair.idle_mib];
        let ratios = match of_weft {
            None => String::new(),
            Some(of_weft) => ratios(of_weft, all),
        };
        println!(
            "{bench}  {:7} {case:5} {:7.0}/s  p50 {:6.2} ms  p99 {:6.2} ms  {:5.1} us CPU per request  {:4.1} MiB idle{ratios}",
            kind.name(),
            own.per_second,
            own.p50,
            own.p99,
            own.cpu_each,
            pair.idle_mib,
        );
        of_weft = of_weft.or(matches!(kind, ProxyKind::Weft).then_some(all));
    }
}

fn ratios(of_weft: [f64; 5], of_peer: [f64; 5]) -> String {
    let [requests, p50, p99, cpu, memory] = std::array::from_fn(|place| of_weft[place] / of_peer[place]);
    format!("  weft / peer: {requests:.2} requests, {p50:.2} p50, {p99:.2} p99, {cpu:.2} CPU, {memory:.2} memory")
}

const fn loopback(port: u16) -> SocketAddr {
    SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::LOCALHOST, port))
}
