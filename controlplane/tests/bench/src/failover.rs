//! The time without successful writes after the leader of three servers is killed with SIGKILL.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::client::Client;
use crate::cluster::{Cluster, Product, SERVERS};
use crate::stats::Times;

const WRITERS: usize = 16;

/// The timeout of a request, after which a writer tries the next server.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn run(product: &Product, short: bool) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(product, SERVERS).await?;
    let mut gaps = Vec::new();
    for _ in 0..if short { 3 } else { 10 } {
        let leader = cluster.leader().await?;
        gaps.push(one(&mut cluster, leader).await?);
        cluster.restart(leader).await?;
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    let gaps = Times::new(gaps);
    println!(
        "failover {:7} {} kills of the leader: time until the next write succeeds: median {:7.0} ms, max {:7.0} ms",
        product.name(),
        gaps.count(),
        gaps.at(0.5),
        gaps.at(1.0),
    );
    Ok(())
}

/// The time from killing the leader to the acknowledgement of the first write that began afterwards.
async fn one(cluster: &mut Cluster, leader: usize) -> anyhow::Result<Duration> {
    let stop = Arc::new(AtomicBool::new(false));
    let (report, mut done) = mpsc::channel(WRITERS * 64);
    let writers: Vec<_> = (0..WRITERS)
        .map(|place| {
            let product = cluster.product.clone();
            let addresses = cluster.addresses();
            tokio::spawn(writer(product, addresses, place, Arc::clone(&stop), report.clone()))
        })
        .collect();
    let drain = |done: &mut mpsc::Receiver<(Instant, Instant)>| while done.try_recv().is_ok() {};
    tokio::time::sleep(Duration::from_secs(1)).await;
    drain(&mut done);
    let killed = Instant::now();
    cluster.kill(leader);
    // The leader may still have acknowledged a write that began before it was gone.
    let gone = Instant::now();
    let passed = timeout(Duration::from_secs(60), async {
        while let Some((began, ended)) = done.recv().await {
            if began > gone {
                return Some(ended);
            }
        }
        None
    });
    let ended = passed.await?.ok_or_else(|| anyhow::anyhow!("all writers have stopped"))?;
    stop.store(true, Ordering::Relaxed);
    drop(done);
    for writer in writers {
        writer.await?;
    }
    Ok(ended - killed)
}

/// Writes keys to the cluster without a pause, and switches to the next server after an error.
async fn writer(
    product: Product,
    addresses: Vec<SocketAddr>,
    place: usize,
    stop: Arc<AtomicBool>,
    report: mpsc::Sender<(Instant, Instant)>,
) {
    let mut turn = place;
    while !stop.load(Ordering::Relaxed) {
        let address = addresses[turn % addresses.len()];
        turn += 1;
        let Ok(Ok(mut client)) = timeout(TIMEOUT, Client::open(&product, address)).await else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        while !stop.load(Ordering::Relaxed) {
            let began = Instant::now();
            match timeout(TIMEOUT, client.put(&format!("failover/{place}"), b"x")).await {
                // If no measurement reads from the queue, it is full, and the result of the write is dropped.
                Ok(Ok(())) => drop(report.try_send((began, Instant::now()))),
                Ok(Err(_)) | Err(_) => break,
            }
        }
    }
}
