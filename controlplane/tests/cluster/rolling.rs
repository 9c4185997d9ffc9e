//! Rolling restarts of servers, without errors for clients that try several servers or for proxies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::JoinHandle;
use weft_testkit::{Answer, Backend, BackgroundCalls, Client, Cluster, Sidecar, first_call, free_port, pair};

const WRITERS: usize = 6;
/// How long clients send requests before each restart of a server.
const LOAD: Duration = Duration::from_millis(2500);
/// A server has certainly received a request after this time, even on a busy machine.
const RECEIVED: Duration = Duration::from_secs(2);

pub(crate) fn client(cluster: &Cluster, first: usize) -> Client {
    Client::new(cluster.servers.iter().map(|server| server.api()).collect(), first % cluster.servers.len())
}

/// Increments the value of a key with check-and-set and reads each value back. A write that failed but was applied
/// makes the next check-and-set fail. Returns the number of writes.
pub(crate) async fn count_up(mut client: Client, key: String, stop: Arc<AtomicBool>) -> Result<u64, String> {
    let mut count = 0_u64;
    let mut index = 0_u64;
    while !stop.load(Ordering::SeqCst) {
        count += 1;
        let wrote = client.ask("PUT", &format!("/v1/kv/{key}?cas={index}"), &count.to_string()).await?;
        if wrote.text() != "true" {
            return Err(format!(
                "{key} = {count}: check-and-set failed, so a write was applied although it returned an error: {}",
                wrote.text()
            ));
        }
        // Read every third value from another server than the one that answered the write.
        if count.is_multiple_of(3) {
            client.next_server();
        }
        let read = client.ask("GET", &format!("/v1/kv/{key}"), "").await?.json();
        if read[0]["Value"] != json!(base64(&count.to_string())) {
            return Err(format!("{key} = {count}: read {read}"));
        }
        index = read[0]["ModifyIndex"].as_u64().unwrap_or(0);
    }
    Ok(count)
}

/// A minimal base64 encoder for short texts.
fn base64(text: &str) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let groups = text.as_bytes().chunks(3).map(|group| {
        let bits = (0..3).fold(0_usize, |bits, at| bits << 8 | usize::from(group.get(at).copied().unwrap_or(0)));
        let digit = |at: usize| if at <= group.len() { char::from(DIGITS[bits >> (18 - 6 * at) & 63]) } else { '=' };
        (0..4).map(digit).collect::<String>()
    });
    groups.collect()
}

/// Sends blocking queries for a key that never changes. A server that shuts down may answer early or refuse a query,
/// but must not drop one that it has received. Returns the number of responses.
async fn watch(mut client: Client, stop: Arc<AtomicBool>) -> Result<u64, String> {
    let mut answers = 0;
    let mut index = "1".to_owned();
    while !stop.load(Ordering::SeqCst) {
        let asked = Instant::now();
        match client.try_once("GET", &format!("/v1/kv/quiet?index={index}&wait=5s"), "").await {
            Answer::Response(reply) if reply.status == 200 => {
                answers += 1;
                index = reply.header("x-consul-index").unwrap_or("1").to_owned();
                continue;
            }
            Answer::Failed(error) if asked.elapsed() > RECEIVED => {
                return Err(format!("no answer after {:?}: {error}", asked.elapsed()));
            }
            Answer::Response(_) | Answer::Refused | Answer::Failed(_) => client.next_server(),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(answers)
}

pub(crate) async fn sum(tasks: Vec<JoinHandle<Result<u64, String>>>) -> u64 {
    let mut sum = 0;
    for task in tasks {
        sum += task.await.unwrap().unwrap_or_else(|failure| panic!("{failure}"));
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_causes_no_errors_for_clients_of_several_servers() {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[0].put("/v1/kv/quiet", "x").await;
    let stop = Arc::new(AtomicBool::new(false));
    let writers = (0..WRITERS)
        .map(|writer| tokio::spawn(count_up(client(&cluster, writer), format!("count/{writer}"), Arc::clone(&stop))));
    let writers: Vec<_> = writers.collect();
    let watchers: Vec<_> =
        (0..3).map(|first| tokio::spawn(watch(client(&cluster, first), Arc::clone(&stop)))).collect();
    for (number, server) in cluster.servers.iter_mut().enumerate() {
        tokio::time::sleep(LOAD).await;
        let began = Instant::now();
        server.terminate().await;
        eprintln!("server {number} took {:?} to stop", began.elapsed());
        server.restart();
        server.wait_healthy(3).await;
    }
    tokio::time::sleep(LOAD).await;
    stop.store(true, Ordering::SeqCst);
    let writes = sum(writers).await;
    let answers = sum(watchers).await;
    eprintln!("{writes} writes, {answers} responses to blocking queries");
    assert!(writes > 60 && answers >= 6, "{writes} writes, {answers} responses");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_when_servers_restart_or_are_killed() {
    let mut cluster = Cluster::formed(3).await;
    let backend = Backend::http("api-1").await;
    let upstream = free_port();
    cluster.servers[0]
        .put("/v1/config", &json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" }).to_string())
        .await;
    for service in pair(backend.port, upstream) {
        cluster.servers[0].put("/v1/agent/service/register", &service).await;
    }
    let addresses: Vec<_> = cluster.servers.iter().map(|server| server.setup.address.clone()).collect();
    let api = Sidecar::start(cluster.path(), "api", &addresses).await;
    let web = Sidecar::start(cluster.path(), "web", &addresses).await;
    first_call(upstream).await;

    let background = BackgroundCalls::http(upstream);
    // The services are registered on the node of server 0, which is only stopped with SIGTERM: after a kill, the node
    // and its services would be marked as failed within 5 seconds.
    for (round, ended) in [0, 1, 2, 1, 2].into_iter().enumerate() {
        let other = (ended + 1) % 3;
        tokio::time::sleep(LOAD).await;
        if round < 3 {
            cluster.servers[ended].terminate().await;
        } else {
            cluster.servers[ended].kill();
        }
        // An intention that is written during the outage reaches the proxies, including those that were connected to
        // the stopped server.
        let word = format!("nobody-{round}");
        let path = format!("/v1/connect/intentions/exact?source={word}&destination=api");
        cluster.servers[other].put(&path, r#"{ "Action": "deny" }"#).await;
        let took = api.wait_for(&word).await;
        if round == 0 {
            tokio::time::sleep(Duration::from_secs(8)).await;
        }
        eprintln!("round {round}: the change reached the proxy after {took:?}");
        cluster.servers[ended].restart();
        cluster.servers[ended].wait_healthy(3).await;
    }
    web.wait_for("api").await;
    background.end_after(500).await.assert_none_failed();
}
