//! What it costs an Envoy to report its calls and refusals, and to be ready for a tap; or only to name and report its
//! refusals. Two pairs of sidecars, with and without that, get load in turn.

use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tokio::runtime::Handle;

use super::pair::{BenchSetup, Pair, ProxyKind};
use super::{Protocol, WARM_UP, backend, load};

/// The number of pairs of runs.
const PAIRS: usize = 20;

pub(super) async fn compare(
    setup: &BenchSetup<'_>,
    (kind, envoy): (ProxyKind, &Path),
    generator: &Handle,
    short: bool,
) -> anyhow::Result<()> {
    // Envoy reports every five seconds, so most runs of the long form contain a report.
    let length = Duration::from_secs(if short { 1 } else { 4 });
    let home = TempDir::new()?;
    let protocol = Protocol::Http1;
    let backend = generator.spawn(backend::start(protocol)).await??;
    let mut pairs = Vec::new();
    let name = kind.name();
    for kind in [kind, ProxyKind::SilentEnvoy(envoy.to_owned())] {
        let pair = Pair::start(setup, &kind, protocol, backend, home.path()).await?;
        load::run(generator, (protocol, load::Load::Requests), &pair, WARM_UP).await?;
        pairs.push(pair);
    }
    let mut percents = Vec::new();
    for round in 0..PAIRS {
        let mut cpu = [0.0; 2];
        for position in [round % 2, 1 - round % 2] {
            cpu[position] =
                load::run(generator, (protocol, load::Load::Requests), &pairs[position], length).await?.cpu_each;
        }
        percents.push((cpu[0] / cpu[1] - 1.0) * 100.0);
    }
    percents.sort_by(f64::total_cmp);
    let quartile = |number: usize| percents[number * PAIRS / 4 - 1].midpoint(percents[number * PAIRS / 4]);
    println!(
        "proxy  {name} against silent envoy  CPU per request {:+.1} % in the median of {PAIRS} pairs of runs  \
         quartiles {:+.1} to {:+.1} %  all {:+.1} to {:+.1} %",
        quartile(2),
        quartile(1),
        quartile(3),
        percents[0],
        percents[PAIRS - 1],
    );
    Ok(())
}
