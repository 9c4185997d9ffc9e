//! The time until N ADS clients have received a changed registration, measured from the start of the HTTP request and
//! from its response. Clients often receive the change before the HTTP response is sent.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::ads::Client;
use crate::agent::{Agent, AgentBinary};
use crate::http::Connection;
use crate::round_barrier::RoundBarrier;
use crate::stats::{Times, cpu, resident_mib};

pub(crate) async fn run(weft: &Path, short: bool) -> anyhow::Result<()> {
    let rounds = if short { 10 } else { 50 };
    for clients in [1usize, 100, 1000] {
        let agent = Agent::start(&AgentBinary::Weft(weft.to_owned())).await?;
        let mut writer = Connection::open(agent.http).await?;
        for instance in 0..10 {
            writer.put("/v1/agent/service/register", &backend(instance, 1)).await?;
        }
        for caller in 0..clients {
            writer.put("/v1/agent/service/register", &caller_body(caller)).await?;
        }
        let before = resident_mib(agent.pid());
        let PushTimes { all, whole, last, busy } = push(&agent, &mut writer, clients, rounds).await?;
        println!(
            "push   weft    {clients:4} clients  after the response: p50 {:6.2} ms, p99 {:6.2} ms, last {:6.2} ms  from the request: p50 {:6.2} ms, last {:6.2} ms  {:4.0} us CPU per client  {:6.1} KiB per stream",
            all.at(0.5),
            all.at(0.99),
            last.at(0.5),
            whole.at(0.5),
            whole.at(1.0),
            busy.as_micros() as f64 / (clients * rounds) as f64,
            (resident_mib(agent.pid()) - before) * 1024.0 / clients as f64,
        );
    }
    Ok(())
}

/// The port of the changed backend in this round.
fn port(round: usize) -> usize {
    30000 + round
}

fn backend(instance: usize, round: usize) -> serde_json::Value {
    json!({"Name": "backend", "ID": format!("backend-{instance}"), "Port": 8000, "Connect": {"SidecarService": {
        "Port": port(round) + instance, "Checks": [{"TTL": "1h", "Status": "passing"}]}}})
}

fn caller_body(caller: usize) -> serde_json::Value {
    json!({"Name": "caller", "ID": format!("caller-{caller}"), "Port": 7000, "Connect": {"SidecarService": {
        "Port": 20000, "Checks": [{"TTL": "1h", "Status": "passing"}],
        "Proxy": {"Upstreams": [{"DestinationName": "backend", "LocalBindPort": 9191}]}}}})
}

/// The times that changed registrations took to reach the ADS clients, and the server's CPU time.
struct PushTimes {
    /// The time from the HTTP response until a client has the change, per client and round. Zero if the client received
    /// the change earlier.
    all: Times,
    /// The time from the start of the HTTP request until a client has the change, per client and round.
    whole: Times,
    /// The time from the HTTP response until the last client has the change, per round.
    last: Times,
    /// CPU time of the server.
    busy: Duration,
}

async fn push(agent: &Agent, writer: &mut Connection, clients: usize, rounds: usize) -> anyhow::Result<PushTimes> {
    let barrier = Arc::new(RoundBarrier::with(clients));
    let tasks: Vec<_> = (0..clients)
        .map(|caller| {
            let id = format!("caller-{caller}-sidecar-proxy");
            tokio::spawn(client(agent.grpc, id, rounds, Arc::clone(&barrier)))
        })
        .collect();
    let mut writes = Vec::new();
    barrier.wait().await?;
    let busy = cpu(agent.pid());
    for round in 0..rounds {
        let start = Instant::now();
        writer.put("/v1/agent/service/register", &backend(0, 100 * (round + 1))).await?;
        writes.push((start, Instant::now()));
        barrier.wait().await?;
    }
    let busy = cpu(agent.pid()) - busy;
    let mut all = Vec::new();
    let mut whole = Vec::new();
    let mut last = vec![Duration::ZERO; rounds];
    for task in tasks {
        for ((at, (start, answered)), last) in task.await??.into_iter().zip(&writes).zip(&mut last) {
            let time = at.saturating_duration_since(*answered);
            *last = time.max(*last);
            all.push(time);
            whole.push(at - *start);
        }
    }
    Ok(PushTimes { all: Times::new(all), whole: Times::new(whole), last: Times::new(last), busy })
}

/// Returns the times at which this client received the changed endpoints of each round.
async fn client(
    address: std::net::SocketAddr,
    id: String,
    rounds: usize,
    barrier: Arc<RoundBarrier>,
) -> anyhow::Result<Vec<Instant>> {
    let mut client = Client::open(address, &id).await;
    client.settle(Duration::from_secs(2)).await?;
    barrier.wait().await?;
    let mut times = Vec::with_capacity(rounds);
    for round in 0..rounds {
        times.push(client.until_port(u32::try_from(port(100 * (round + 1)))?).await?);
        barrier.wait().await?;
    }
    Ok(times)
}
