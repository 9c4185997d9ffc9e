//! The CPU and memory that thousands of health checks cost an agent while their results do not change.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::agent::{Agent, AgentBinary};
use crate::http::Connection;
use crate::stats;

/// The number of health checks of each type (TTL, TCP, HTTP).
const CHECKS: usize = 5000;

/// The number of heartbeats that are sent per second for all TTL checks together.
const HEARTBEATS: usize = 5000;
/// The interval of each TCP and HTTP check.
const INTERVAL: &str = "10s";

/// The number of connections of all clients together.
const CONNECTIONS: usize = 16;

pub(crate) async fn run(binary: &AgentBinary, short: bool) -> anyhow::Result<()> {
    let length = Duration::from_secs(if short { 10 } else { 30 });
    heartbeats(binary, length).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let at = listener.local_addr()?;
    let server = tokio::spawn(answer(listener));
    probes(binary, "TCP", &json!({"TCP": at.to_string()}), length).await?;
    probes(binary, "HTTP", &json!({"HTTP": format!("http://{at}/health")}), length).await?;
    server.abort();
    Ok(())
}

async fn heartbeats(binary: &AgentBinary, length: Duration) -> anyhow::Result<()> {
    let agent = Agent::start(binary).await?;
    register(agent.http, &json!({"TTL": "600s"})).await?;
    // The first heartbeat of each check changes its status and causes a write.
    beat(agent.http, CHECKS, Duration::from_secs(1)).await?;
    sleep(Duration::from_secs(2)).await;
    let written = index(agent.http).await?;
    let busy = stats::cpu(agent.pid());
    let start = Instant::now();
    let count = HEARTBEATS * usize::try_from(length.as_secs())?;
    beat(agent.http, count, length).await?;
    let busy = stats::cpu(agent.pid()) - busy;
    let took = start.elapsed();
    println!(
        "checks {:7} {CHECKS} TTL checks  {:6.0} heartbeats/s  {:5.1} % of a core  {} writes",
        binary.name(),
        count as f64 / took.as_secs_f64(),
        busy.as_secs_f64() / took.as_secs_f64() * 100.0,
        index(agent.http).await? - written,
    );
    Ok(())
}

async fn probes(binary: &AgentBinary, name: &str, how: &Value, length: Duration) -> anyhow::Result<()> {
    let agent = Agent::start(binary).await?;
    let mut definition = how.clone();
    definition["Interval"] = INTERVAL.into();
    register(agent.http, &definition).await?;
    // Wait until each check has its first result.
    sleep(Duration::from_secs(20)).await;
    let written = index(agent.http).await?;
    let busy = stats::cpu(agent.pid());
    let start = Instant::now();
    sleep(length).await;
    let busy = stats::cpu(agent.pid()) - busy;
    let took = start.elapsed();
    println!(
        "checks {:7} {CHECKS} {name} checks every {INTERVAL}  {:5.1} % of a core  {} writes  {:.0} MiB",
        binary.name(),
        busy.as_secs_f64() / took.as_secs_f64() * 100.0,
        index(agent.http).await? - written,
        stats::resident_mib(agent.pid()),
    );
    Ok(())
}

async fn register(api: SocketAddr, definition: &Value) -> anyhow::Result<()> {
    let writers: Vec<_> = (0..CONNECTIONS)
        .map(|place| {
            let definition = definition.clone();
            tokio::spawn(async move {
                let mut connection = Connection::open(api).await?;
                for number in (place..CHECKS).step_by(CONNECTIONS) {
                    let mut check = definition.clone();
                    check["CheckID"] = format!("c-{number}").into();
                    let body =
                        json!({"Name": format!("s-{}", number % 500), "ID": format!("s-{number}"), "Check": check});
                    connection.put("/v1/agent/service/register", &body).await?;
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

/// Sends `count` heartbeats of TTL checks evenly within the time `over`.
async fn beat(api: SocketAddr, count: usize, over: Duration) -> anyhow::Result<()> {
    let each = count / CONNECTIONS;
    let beaters: Vec<_> = (0..CONNECTIONS)
        .map(|place| {
            tokio::spawn(async move {
                let mut connection = Connection::open(api).await?;
                let mut pace = interval(over / u32::try_from(each)?);
                // After a delay, send the missed heartbeats at once, to keep the average rate.
                pace.set_missed_tick_behavior(MissedTickBehavior::Burst);
                for beat in 0..each {
                    pace.tick().await;
                    let path = format!("/v1/agent/check/pass/c-{}", (beat * CONNECTIONS + place) % CHECKS);
                    connection.send("PUT", &path, "").await?;
                }
                anyhow::Ok(())
            })
        })
        .collect();
    for beater in beaters {
        beater.await??;
    }
    Ok(())
}

/// The Raft index of the last write that changed a check.
async fn index(api: SocketAddr) -> anyhow::Result<u64> {
    Ok(Connection::open(api).await?.get("/v1/health/state/any").await?.0)
}

/// Answers each request with status 200.
async fn answer(listener: TcpListener) -> std::io::Result<()> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            let mut request = [0; 1024];
            // A TCP check sends no data, so the first read returns 0.
            while let Ok(1..) = stream.read(&mut request).await {
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await?;
            }
            Ok::<_, std::io::Error>(())
        });
    }
}
