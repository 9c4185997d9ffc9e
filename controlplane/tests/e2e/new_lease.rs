//! Agents notice that their machine has lost the address that they advertise.

use serde_json::{Value, json};
use weft_testkit::{Process, SECOND, Scratch, binary, in_own_network, until_ok};

use crate::transparent::sh;
use crate::transparent_machine::{call, command, neighbour};

const JOIN_SECRET: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

#[tokio::test]
async fn a_client_agent_follows_its_address_and_a_server_fails_a_check() {
    if !in_own_network() {
        return;
    }
    let scratch = Scratch::new();
    let (_namespace, there) = neighbour(&scratch, 78).await;
    let start = |prefix: &str, name: &str, flags: &str| {
        let mut agent = command(&format!("{prefix} {} agent --node {name} {flags}", binary().display()));
        agent.args(["--encrypt", JOIN_SECRET, "--data-dir"]).arg(scratch.path().join(name));
        Process::start(name, &mut agent, scratch.path())
    };
    let _server = start("env", "server", "--server --bootstrap-expect 1");
    let _client = start(&there, "client", "--retry-join 10.78.0.1");
    until_read("env", "catalog/node/client", "/Node/Address", json!("10.78.0.2")).await;

    sh(&format!("{there} ip addr del 10.78.0.2/24 dev own"));
    until_read(&there, "agent/checks", "/_lost_address/Status", json!("critical")).await;
    sh(&format!("{there} ip addr add 10.78.0.7/24 dev own"));
    for field in ["/Node/Address", "/Node/TaggedAddresses/lan_ipv4"] {
        until_read("env", "catalog/node/client", field, json!("10.78.0.7")).await;
    }
    until_read(&there, "agent/self", "/Member/Addr", json!("10.78.0.7")).await;
    until_read("env", "health/state/critical", "", json!([])).await;

    sh("ip addr del 10.78.0.1/24 dev to78");
    until_read("env", "agent/checks", "/_lost_address/Status", json!("critical")).await;
    sh("ip addr add 10.78.0.1/24 dev to78");
    until_read("env", "agent/checks", "", json!({})).await;
}

/// Waits for a field in an answer of the agent in the namespace that `prefix` enters.
async fn until_read(prefix: &str, path: &str, field: &str, wanted: Value) {
    until_ok(&format!("{path}{field} is {wanted}"), 20 * SECOND, async || {
        let text = call(prefix, &format!("127.0.0.1:8500/v1/{path}")).await;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        if answer.pointer(field) == Some(&wanted) { Ok(()) } else { Err(text) }
    })
    .await;
}
