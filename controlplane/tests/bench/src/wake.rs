//! The time from the start of a write to the responses of the blocking queries that wait for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::Mutex;

use crate::agent::{Agent, AgentBinary};
use crate::http::Connection;
use crate::round_barrier::RoundBarrier;
use crate::stats::{Times, cpu, resident_mib};

pub(crate) async fn run(binary: &AgentBinary, short: bool) -> anyhow::Result<()> {
    let rounds = if short { 5 } else { 20 };
    for waiters in [1usize, 100, 1000, 5000] {
        let agent = Agent::start(binary).await?;
        let mut writer = Connection::open(agent.http).await?;
        for instance in 0..10 {
            writer.put("/v1/agent/service/register", &instance_body(instance, 1)).await?;
        }
        let before = resident_mib(agent.pid());
        let busy = cpu(agent.pid());
        let (all, last) = wake(&agent, &mut writer, waiters, rounds).await?;
        println!(
            "wake   {:7} {waiters:4} waiters  p50 {:8.2} ms  p99 {:8.2} ms  last {:8.2} ms  {:6.0} us CPU per waiter  {:6.1} KiB per waiter",
            binary.name(),
            all.at(0.5),
            all.at(0.99),
            last.at(0.5),
            (cpu(agent.pid()) - busy).as_micros() as f64 / (waiters * rounds) as f64,
            (resident_mib(agent.pid()) - before) * 1024.0 / waiters as f64,
        );
    }
    Ok(())
}

fn instance_body(instance: usize, port: usize) -> serde_json::Value {
    json!({"Name": "watched", "ID": format!("watched-{instance}"), "Port": 1000 + port % 60000})
}

/// Returns the response times of all blocking queries, and the longest of each round.
async fn wake(agent: &Agent, writer: &mut Connection, waiters: usize, rounds: usize) -> anyhow::Result<(Times, Times)> {
    let barrier = Arc::new(RoundBarrier::with(waiters));
    let woken = Arc::new(Mutex::new(Vec::with_capacity(waiters)));
    let tasks: Vec<_> = (0..waiters)
        .map(|_| tokio::spawn(waiter(agent.http, rounds, Arc::clone(&barrier), Arc::clone(&woken))))
        .collect();
    let mut all = Vec::new();
    let mut slowest = Vec::new();
    for round in 0..rounds {
        barrier.wait().await?;
        // Give the server time to receive all blocking queries.
        tokio::time::sleep(Duration::from_millis(300 + waiters as u64 / 2)).await;
        let start = Instant::now();
        writer.put("/v1/agent/service/register", &instance_body(0, round + 2)).await?;
        barrier.wait().await?;
        let times: Vec<Duration> = woken.lock().await.drain(..).map(|at: Instant| at - start).collect();
        slowest.extend(times.iter().max().copied());
        all.extend(times);
    }
    for task in tasks {
        task.await??;
    }
    Ok((Times::new(all), Times::new(slowest)))
}

async fn waiter(
    address: SocketAddr,
    rounds: usize,
    barrier: Arc<RoundBarrier>,
    woken: Arc<Mutex<Vec<Instant>>>,
) -> anyhow::Result<()> {
    let mut connection = Connection::open(address).await?;
    let (mut index, _) = connection.get("/v1/health/service/watched").await?;
    for _ in 0..rounds {
        barrier.wait().await?;
        let path = format!("/v1/health/service/watched?index={index}&wait=60s");
        let answer = connection.send("GET", &path, "").await?;
        woken.lock().await.push(Instant::now());
        index = answer.index;
        barrier.wait().await?;
    }
    Ok(())
}
