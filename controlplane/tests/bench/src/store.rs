//! The rate, latency and CPU time of reads and writes in a cluster, by number of clients.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::client::Consistency::{Linearizable, Stale};
use crate::cluster::{Cluster, Product, SERVERS};
use crate::compare::{Losses, Measurement, ROUND};
use crate::http::Connection;
use crate::load::{self, Case, Via};

pub(crate) const CASES: [Case; 9] = [
    Case::KvPut,
    Case::KvGet(Linearizable),
    Case::KvGet(Stale),
    Case::CatalogRegister,
    Case::AgentRegister(Via::Leader),
    Case::AgentRegister(Via::Follower),
    Case::Health(Linearizable),
    Case::Health(Stale),
    Case::CatalogService,
];

/// The number of instances of the service `web`.
const INSTANCES: u32 = 10;

pub(crate) async fn run(
    product: &Product,
    servers: u8,
    cases: &str,
    counts: &[u64],
    short: bool,
) -> anyhow::Result<()> {
    let cluster = Cluster::start(product, servers).await?;
    prepare(&cluster).await?;
    let length = Duration::from_secs(if short { 2 } else { 6 });
    if CASES.iter().any(|case| matches!(case, Case::KvGet(_)) && case.name().starts_with(cases)) {
        load::fill(&cluster).await?;
    }
    for case in CASES {
        if !case.name().starts_with(cases) || matches!(product, Product::Etcd(_)) && !case.is_kv() {
            continue;
        }
        for &clients in counts {
            let results = load::run(&cluster, case, clients, length).await?;
            println!(
                "store  {:7} {:16} {clients:4} clients {:9.0}/s  p50 {:8.2} ms  p99 {:8.2} ms  max {:8.2} ms  longest gap {:4} ms  {:6} us CPU per request",
                product.name(),
                case.name(),
                results.per_second,
                results.times.at(0.5),
                results.times.at(0.99),
                results.times.at(1.0),
                results.silence.as_millis(),
                results.cpu_each.as_micros(),
            );
        }
    }
    Ok(())
}

pub(crate) async fn compare_builds(
    builds: [&Path; 2],
    cases: &str,
    counts: &[u64],
    losses: &mut Losses,
) -> anyhow::Result<()> {
    let mut clusters = Vec::new();
    for case in CASES.into_iter().filter(|case| case.name().starts_with(cases)) {
        for build in &builds[clusters.len()..] {
            let cluster = Cluster::start(&Product::Weft(build.into()), SERVERS).await?;
            prepare(&cluster).await?;
            load::fill(&cluster).await?;
            clusters.push(cluster);
        }
        for &clients in counts {
            let measure = async |build: usize| {
                let results = load::run(&clusters[build], case, clients, ROUND).await?;
                Ok(Measurement { per_second: results.per_second, cpu_each: results.cpu_each.as_secs_f64() * 1e6 })
            };
            losses.judge(format!("store {}, {clients} clients", case.name()), measure).await?;
        }
    }
    Ok(())
}

/// Registers the service `web` with healthy instances.
async fn prepare(cluster: &Cluster) -> anyhow::Result<()> {
    if matches!(cluster.product, Product::Etcd(_)) {
        return Ok(());
    }
    let leader = cluster.leader().await?;
    let mut connection = Connection::open(cluster.addresses()[leader]).await?;
    for number in 0..INSTANCES {
        let id = format!("web-{number}");
        let body = json!({"Node": format!("node-{number}"), "Address": "127.0.0.1",
            "Service": {"ID": id, "Service": "web", "Address": "10.0.0.1", "Port": 8080, "Meta": {"version": "1"}},
            "Check": {"CheckID": id, "Status": "passing", "Name": "alive", "ServiceID": id}});
        connection.put("/v1/catalog/register", &body).await?;
    }
    Ok(())
}
