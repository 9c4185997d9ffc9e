//! Agents notice that their machine has lost the address that they advertise.

use serde_json::{Value, json};
use weft_testkit::{Host, SECOND, Scratch, binary, in_own_network, until_ok};

const JOIN_SECRET: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

#[tokio::test]
async fn a_client_agent_follows_its_address_and_a_server_fails_a_check() {
    if !in_own_network() {
        return;
    }
    let scratch = Scratch::new();
    let there = Host::OWN.neighbour(78);
    let start = |host: Host, name: &str, flags: &str| {
        let data = scratch.path().join(name);
        let line = format!("{:?} agent --node {name} {flags} --encrypt {JOIN_SECRET} --data-dir {data:?}", binary());
        host.start(name, &line, scratch.path())
    };
    let _server = start(Host::OWN, "server", "--server --bootstrap-expect 1");
    let _client = start(there, "client", "--retry-join 10.78.0.1");
    until_read(Host::OWN, "catalog/node/client", "/Node/Address", json!("10.78.0.2")).await;

    there.sh("ip addr del 10.78.0.2/24 dev to78");
    until_read(there, "agent/checks", "/_lost_address/Status", json!("critical")).await;
    there.sh("ip addr add 10.78.0.7/24 dev to78");
    for field in ["/Node/Address", "/Node/TaggedAddresses/lan_ipv4"] {
        until_read(Host::OWN, "catalog/node/client", field, json!("10.78.0.7")).await;
    }
    until_read(there, "agent/self", "/Member/Addr", json!("10.78.0.7")).await;
    until_read(Host::OWN, "health/state/critical", "", json!([])).await;

    Host::OWN.sh("ip addr del 10.78.0.1/24 dev to78");
    until_read(Host::OWN, "agent/checks", "/_lost_address/Status", json!("critical")).await;
    Host::OWN.sh("ip addr add 10.78.0.1/24 dev to78");
    until_read(Host::OWN, "agent/checks", "", json!({})).await;
}

/// Waits for a field in an answer of the agent on this host.
async fn until_read(host: Host, path: &str, field: &str, wanted: Value) {
    until_ok(&format!("{path}{field} is {wanted}"), 20 * SECOND, async || {
        let text = host.curl(&format!("127.0.0.1:8500/v1/{path}")).await;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        if answer.pointer(field) == Some(&wanted) { Ok(()) } else { Err(text) }
    })
    .await;
}
