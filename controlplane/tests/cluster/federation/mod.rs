//! Several datacenters, each a cluster of real servers: requests for each other, replication, joining and promotion.

mod corpus;
mod departures;
mod detach;
mod forwarding;
mod joining;
mod lookups;
mod permissions;
mod problems;
mod promotion;
mod recovery;
mod replication;
mod rollouts;
mod sealing;
mod warnings;

use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{Cluster, Server, Setup, run};

const SECOND: Duration = Duration::from_secs(1);

/// The management token of tests with ACLs, and the configuration of their servers.
const ROOT: &str = "5bd6d2a4-5b31-4a5c-9d0e-1f3f0c7a9e11";
const ACLS: &str = r#"acl { enabled = true  default_policy = "deny"
    tokens { initial_management = "5bd6d2a4-5b31-4a5c-9d0e-1f3f0c7a9e11" } }"#;

/// The setup of the only server of a datacenter, with more configuration. It meets the first server of the test.
fn datacenter(cluster: &Cluster, number: u8, name: &str, hcl: &str) -> Setup {
    let mut setup = cluster.alone(number);
    let first = cluster.setup(1).address;
    setup.more.extend(["--datacenter", name, "--retry-join-wan", &first, "--hcl", hcl].map(str::to_owned));
    setup
}

/// Starts the datacenters `dc1`, `dc2` and so on, with one server each and `dc1` as their primary, and waits until all
/// have its roots.
async fn federation(count: u8, hcl: &str) -> Cluster {
    let mut cluster = Cluster::start(0);
    for number in 1..=count {
        let hcl = format!("primary_datacenter = \"dc1\"\n{hcl}");
        cluster.add(datacenter(&cluster, number, &format!("dc{number}"), &hcl));
    }
    for server in &cluster.servers {
        until(server, "/v1/agent/connect/ca/roots", |roots| {
            roots["ActiveRootID"].as_str().is_some_and(|id| !id.is_empty())
        })
        .await;
        until(server, "/v1/weft/datacenters", |all| reachable(all) == usize::from(count) - 1).await;
    }
    cluster
}

/// The number of other datacenters that answer, in an answer of `/v1/weft/datacenters`.
fn reachable(overview: &Value) -> usize {
    overview["Others"].as_array().unwrap().iter().filter(|other| other["Reachable"] == true).count()
}

/// Sends a request with the management token, and returns the status and the text of the answer.
async fn send(server: &Server, method: &str, path: &str, body: &Value) -> (u16, String) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = server.try_send(method, &with_root(path), &body).await.unwrap();
    (reply.status, reply.text())
}

/// Sends a request that must succeed, and returns its JSON.
async fn ok(server: &Server, method: &str, path: &str, body: &Value) -> Value {
    let (status, text) = send(server, method, path, body).await;
    assert_eq!(status, 200, "{method} {path}: {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

async fn status(server: &Server, path: &str) -> u16 {
    send(server, "GET", path, &Value::Null).await.0
}

fn with_root(path: &str) -> String {
    match (path.contains("token="), path.contains('?')) {
        (true, _) => path.to_owned(),
        (false, true) => format!("{path}&token={ROOT}"),
        (false, false) => format!("{path}?token={ROOT}"),
    }
}

/// Repeats a GET request until its answer fits, and returns that.
async fn until(server: &Server, path: &str, fits: impl Fn(&Value) -> bool) -> Value {
    server.until(&with_root(path), fits).await
}

/// Waits until `weft datacenter list` shows a problem with this text.
async fn until_problem(server: &Server, text: &str) {
    until(server, "/v1/weft/datacenters", |overview| overview.to_string().contains(text)).await;
    assert!(weft(server, "datacenter list").await.unwrap().contains(text));
}

/// Runs a command with the management token. Returns its output, or what it has printed as an error.
async fn weft(server: &Server, command: &str) -> Result<String, String> {
    let address = format!("{}:8500", server.setup.address);
    let words: Vec<_> = command.split(' ').chain(["--http-addr", &address, "--token", ROOT]).collect();
    let ended = run(&words).await;
    if ended.code == 0 { Ok(ended.stdout) } else { Err(ended.stderr) }
}

fn defaults(name: &str, protocol: &str) -> Value {
    json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol })
}

/// The names of the `service-defaults` entries of a datacenter.
fn names(entries: &Value) -> Vec<&str> {
    entries.as_array().unwrap().iter().map(|entry| entry["Name"].as_str().unwrap()).collect()
}

const DEFAULTS: &str = "/v1/config/service-defaults";
