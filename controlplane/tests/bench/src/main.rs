//! Benchmarks of weft with real processes over HTTP, gRPC and DNS. Each measurement prints one line. The Consul, etcd
//! and Envoy binaries of the command line are measured in the same run.
//!
//! Times are wall-clock times, which depend on the other load of the machine: compare only figures of the same run, and
//! publish ratios.

mod ads;
mod agent;
mod cases;
mod checks;
mod client;
mod cluster;
mod compare;
mod dns;
mod etcd;
mod failover;
mod footprint;
mod http;
mod load;
mod mesh;
mod process;
mod proxy;
mod push;
mod round_barrier;
mod scale;
mod stats;
mod store;
mod wake;
mod work;
mod write;

use std::path::PathBuf;

use anyhow::Context;
use clap::{Parser, Subcommand};

use cluster::Product;

/// Benchmark weft, and optionally Consul, etcd, Envoy and HAProxy for comparison
#[derive(Parser)]
struct Arguments {
    /// Path of the weft binary
    #[arg(long, global = true, default_value = "weft")]
    weft: PathBuf,
    /// Path of a Consul binary to measure too
    #[arg(long, global = true)]
    consul: Option<PathBuf>,
    /// Path of an etcd binary to measure too
    #[arg(long, global = true)]
    etcd: Option<PathBuf>,
    /// Path of an Envoy binary to run in `proxy`, `chain`, `gateway` and `mesh`
    #[arg(long, global = true, env = "WEFT_ENVOY")]
    envoy: Option<PathBuf>,
    /// Skip weft in `store`, `failover`, `footprint` and `gateway`
    #[arg(long, global = true)]
    peers_only: bool,
    /// Run fewer and shorter measurements
    #[arg(long, global = true)]
    short: bool,
    /// Run only the cases of `store`, `proxy`, `chain`, `gateway` and `compare` whose names start with this prefix
    #[arg(long, global = true, default_value = "")]
    case: String,
    /// Number of servers [default: 3 in `store`, 1 in `mesh`]
    #[arg(long, global = true, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: Option<u8>,
    /// Numbers of concurrent clients in `store` and `compare`, comma-separated
    #[arg(long, global = true, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    clients: Vec<u64>,
    #[command(subcommand)]
    bench: Bench,
}

#[derive(Subcommand)]
enum Bench {
    /// Measure the time from a registration until N ADS clients have received it
    Push,
    /// Measure the rate and latency of registrations with 1, 16, 64 and 256 clients
    Write,
    /// Measure the time from a write to the responses of N blocking queries
    Wake,
    /// Measure the rate and latency of DNS queries with 1, 64 and 256 clients
    Dns,
    /// Measure the CPU use of 5000 health checks: TTL (1 heartbeat/s each), TCP and HTTP (every 10 s)
    Checks,
    /// Measure registration, memory, restart and the cost of one change with up to 2000 services
    Scale,
    /// Measure what changes cost the servers of a mesh with thousands of simulated sidecars
    Mesh(mesh::Options),
    /// Measure the rate, latency and CPU time of reads and writes in a cluster
    Store,
    /// Measure the time without successful writes after the leader of three servers is killed
    Failover,
    /// Measure memory and restart time of three servers with many instances
    Footprint,
    /// Measure calls through two sidecars: the built-in proxy, Envoy with weft's and a minimal configuration, and
    /// HAProxy if it is on PATH. `--case reporting` measures instead what reports of calls and refusals cost an Envoy,
    /// and `--case names` what names on refusals cost it
    Proxy,
    /// Measure three grpc-go services in a chain at light load: without a mesh, with the built-in proxy, Envoy, and HAProxy if it
    /// is on PATH. With `perf` on PATH, it also counts the system calls of the sidecars
    Chain(proxy::chain::Options),
    /// Measure calls through a mesh gateway and an API gateway, and the time until a new route answers: the built-in proxy,
    /// Envoy, and HAProxy if it is on PATH
    Gateway(proxy::gateway::Options),
    /// Measure `proxy` and `store` in turns with another build of weft, and fail on a loss of more than 5 %
    Compare(compare::Options),
    /// Run all benchmarks
    All,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    cases::check(&arguments.bench, &arguments.case)?;
    if let Bench::Compare(options) = &arguments.bench {
        return compare::run(&arguments, options).await;
    }
    let run = |bench: &Bench| {
        matches!(arguments.bench, Bench::All)
            || std::mem::discriminant(bench) == std::mem::discriminant(&arguments.bench)
    };
    if run(&Bench::Push) {
        push::run(&arguments.weft, arguments.short).await?;
    }
    for binary in agent::AgentBinary::all(&arguments.weft, arguments.consul.as_deref()) {
        if run(&Bench::Write) {
            write::run(&binary, arguments.short).await?;
        }
        if run(&Bench::Wake) {
            wake::run(&binary, arguments.short).await?;
        }
        if run(&Bench::Dns) {
            dns::run(&binary, arguments.short).await?;
        }
        if run(&Bench::Checks) {
            checks::run(&binary, arguments.short).await?;
        }
    }
    if run(&Bench::Scale) {
        scale::run(&arguments.weft, arguments.short).await?;
    }
    if let Bench::Mesh(options) = &arguments.bench {
        mesh::run(&arguments, options).await?;
    } else if matches!(arguments.bench, Bench::All) {
        mesh::run(&arguments, &mesh::Options::parse_from(["mesh"])).await?;
    }
    if run(&Bench::Proxy) {
        proxy::run(&arguments.weft, arguments.envoy.as_deref(), &arguments.case, arguments.short).await?;
    }
    if let Bench::Chain(options) = &arguments.bench {
        let service = options.service.as_deref().context("chain needs --service")?;
        proxy::chain::run(&arguments, service).await?;
    } else if matches!(arguments.bench, Bench::All)
        && let Some(service) = proxy::chain::Options::parse_from(["chain"]).service
    {
        proxy::chain::run(&arguments, &service).await?;
    }
    if let Bench::Gateway(options) = &arguments.bench {
        proxy::gateway::run(&arguments, options).await?;
    } else if matches!(arguments.bench, Bench::All) {
        proxy::gateway::run(&arguments, &proxy::gateway::Options::parse_from(["gateway"])).await?;
    }
    for product in arguments.products() {
        if run(&Bench::Store) {
            let servers = arguments.servers.unwrap_or(cluster::SERVERS);
            store::run(&product, servers, &arguments.case, &arguments.clients, arguments.short).await?;
        }
        if run(&Bench::Failover) {
            failover::run(&product, arguments.short).await?;
        }
        if run(&Bench::Footprint) && !matches!(product, Product::Etcd(_)) {
            footprint::run(&product, arguments.short).await?;
        }
    }
    Ok(())
}

impl Arguments {
    /// The products to measure: weft first, then those from the command line.
    fn products(&self) -> Vec<Product> {
        let consul = self.consul.clone().map(Product::Consul);
        let etcd = self.etcd.clone().map(Product::Etcd);
        let weft = (!self.peers_only).then(|| Product::Weft(self.weft.clone()));
        weft.into_iter().chain(etcd).chain(consul).collect()
    }
}
