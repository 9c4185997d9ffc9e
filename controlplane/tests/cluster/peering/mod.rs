//! Cluster peering between independent clusters of real servers: tokens, imported services, and calls through gateways.

mod calls;
mod catalog;
mod routes;
mod transparent;

use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{Cluster, Server, Setup, run, until_ok};

const WAIT: Duration = Duration::from_secs(15);

/// The management token, which clusters without ACLs ignore.
const ROOT: &str = "0d0b5f0e-7f3c-4f55-8a43-5b7a2f6c1e90";

/// A setup with a new join secret and more configuration, so that its cluster shares nothing with another one.
async fn independent(mut setup: Setup, hcl: &str) -> Setup {
    let secret = run(&["keygen"]).await.stdout;
    setup.more.extend(["--encrypt", secret.trim(), "--hcl", hcl].map(str::to_owned));
    setup
}

/// Starts two clusters of one server each. Both have the datacenter `dc1`. `SUBNET` in `hcl` stands for the first three
/// bytes of their addresses.
async fn two_clusters(hcl: &str) -> Cluster {
    let mut cluster = Cluster::start(0);
    for number in [1, 2] {
        let setup = independent(cluster.alone(number), &hcl.replace("SUBNET", &cluster.subnet())).await;
        cluster.add(setup);
    }
    for server in &cluster.servers {
        until_ready(server).await;
    }
    cluster
}

/// Waits until a cluster has a CA and can store peerings.
async fn until_ready(server: &Server) {
    until(server, "/v1/agent/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;
    until_ok("peerings can be stored", WAIT, async || weft(server, "peering delete --name nobody").await).await;
}

/// Peers two clusters. Each calls the other one by a name that the other one does not use for itself.
async fn peer(acceptor: &Server, dialer: &Server) -> String {
    let token = weft(acceptor, "peering generate-token --name customer").await.unwrap();
    weft(dialer, &format!("peering establish --name supplier --peering-token {token}")).await.unwrap();
    until_state(acceptor, "customer", "ACTIVE").await;
    until_state(dialer, "supplier", "ACTIVE").await;
    token
}

async fn until_state(server: &Server, peer: &str, state: &str) -> Value {
    until(server, &format!("/v1/peering/{peer}"), |peering| peering["State"] == state).await
}

/// Replaces the exported services.
async fn export(server: &Server, peer: &str, services: &[&str]) {
    let services: Vec<_> = services.iter().map(|name| json!({"Name": name, "Consumers": [{"Peer": peer}]})).collect();
    put(server, "/v1/config", json!({"Kind": "exported-services", "Name": "default", "Services": services})).await;
}

/// Sends a request with the management token, which must succeed. Returns the JSON of the answer.
async fn send(server: &Server, method: &str, path: &str, body: Value) -> Value {
    let reply = server.try_send(method, &with_root(path), &body.to_string()).await.unwrap();
    assert_eq!(reply.status, 200, "{method} {path}: {}", reply.text());
    serde_json::from_str(&reply.text()).unwrap_or_default()
}

async fn put(server: &Server, path: &str, body: Value) -> Value {
    send(server, "PUT", path, body).await
}

async fn get(server: &Server, path: &str) -> Value {
    server.get(&with_root(path)).await
}

fn with_root(path: &str) -> String {
    format!("{path}{}token={ROOT}", if path.contains('?') { '&' } else { '?' })
}

/// Repeats a GET request until its answer fits, and returns that.
async fn until(server: &Server, path: &str, fits: impl Fn(&Value) -> bool) -> Value {
    server.until(&with_root(path), fits).await
}

/// Runs a command with the management token. Returns its output, or what it has printed as an error.
async fn weft(server: &Server, command: &str) -> Result<String, String> {
    let address = format!("{}:8500", server.setup.address);
    let words: Vec<_> = command.split(' ').chain(["--http-addr", &address, "--token", ROOT]).collect();
    let ended = run(&words).await;
    if ended.code == 0 { Ok(ended.stdout.trim().to_owned()) } else { Err(ended.stderr) }
}
