//! Memory and restart time of three servers with many registered service instances without sidecars, and the CPU time
//! of one KV write meanwhile.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::{Cluster, Product, SERVERS};
use crate::http::Connection;
use crate::load::{self, Case};

/// The number of connections that register instances.
const WRITERS: usize = 32;

pub(crate) async fn run(product: &Product, short: bool) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(product, SERVERS).await?;
    let empty = cluster.resident_mib();
    let sizes: &[usize] = if short { &[100, 10_000] } else { &[100, 10_000, 100_000] };
    let mut registered = 0;
    for &size in sizes {
        let start = Instant::now();
        fill(&cluster, registered, size).await?;
        let rate = (size - registered) as f64 / start.elapsed().as_secs_f64();
        registered = size;
        let kib = (cluster.resident_mib() - empty) * 1024.0 / size as f64;
        let results = load::run(&cluster, Case::KvPut, 16, Duration::from_secs(4)).await?;
        println!(
            "footprint {:7} {size:6} instances ({rate:6.0}/s)  {kib:6.2} KiB per instance  one KV write: {:5} us CPU",
            product.name(),
            results.cpu_each.as_micros(),
        );
    }
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    let restart = cluster.restart(follower).await?;
    println!(
        "footprint {:7} {registered:6} instances: a killed follower accepts writes {restart:.2?} after its restart",
        product.name()
    );
    Ok(())
}

/// Registers the instances `from..to` with one health check each, 20 per node.
async fn fill(cluster: &Cluster, from: usize, to: usize) -> anyhow::Result<()> {
    let address = cluster.addresses()[cluster.leader().await?];
    let writers: Vec<_> = (0..WRITERS)
        .map(|place| {
            tokio::spawn(async move {
                let mut connection = Connection::open(address).await?;
                for number in (from + place..to).step_by(WRITERS) {
                    connection.put("/v1/catalog/register", &instance(number)).await?;
                }
                anyhow::Ok(())
            })
        })
        .collect();
    for writer in writers {
        writer.await??;
    }
    Ok(())
}

fn instance(number: usize) -> serde_json::Value {
    let id = format!("service-{}-{number}", number % 1000);
    json!({"Node": format!("node-{}", number / 20), "Address": "10.0.0.1",
        "Service": {"ID": id, "Service": format!("service-{}", number % 1000), "Port": 8080},
        "Check": {"CheckID": format!("{id}-check"), "Name": "alive", "Status": "passing", "ServiceID": id}})
}
