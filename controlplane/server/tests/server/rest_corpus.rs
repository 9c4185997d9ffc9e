//! Replays the REST requests that were recorded from Consul through a client agent, without a pause between them.
//!
//! The recorded agent `n1` was its own server. Here `n1` is the client agent, so the server is taken out of each response
//! before the comparison. `client_agent.table` lists the differences that remain.

use std::path::Path;

use futures::{StreamExt as _, stream};
use serde_json::Value;
use weft_server::Agent;
use weft_settings::Flags;
use weft_testkit::corpus::{self, Answered, Captured, unlike};
use weft_testkit::{Api, Reply, in_own_network};

use crate::support::{self, Client};

const SERVER: &str = "the-server";
const RECORDED_SERVER_PORT: &str = "28501";
const RECORDED_TRUST_DOMAIN: &str = r#"connect { ca_config { cluster_id = "11111111-2222-3333-4444-555555555555" } }"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_agent_gives_the_recorded_responses() {
    // The agent runs the checks of the corpus, whose addresses are not this test's.
    if !in_own_network() {
        return;
    }

    let table = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/client_agent.table");
    let table = std::fs::read_to_string(table).unwrap();
    let rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let allowed = regex::RegexSet::new(rows.map(|row| format!("^{row}"))).unwrap();

    // The other files have the responses of stubs, not of Consul.
    let mut files = corpus::files();
    files.retain(|file| !file.file_name().unwrap().to_string_lossy().starts_with("weft_"));
    assert!(files.len() >= 20);

    let differences = stream::iter(&files).map(|file| replay(file)).buffer_unordered(3).concat().await;
    let unexpected: Vec<_> = differences.into_iter().filter(|difference| !allowed.is_match(difference)).collect();
    assert!(unexpected.is_empty(), "\n{}", unexpected.join("\n"));
}

/// Returns the differences from the recorded responses, each as `FILE METHOD PATH: DIFFERENCE`.
async fn replay(file: &Path) -> Vec<String> {
    let mut flags = Flags { node: Some(SERVER.into()), ..support::joinable() };
    flags.hcl.push(RECORDED_TRUST_DOMAIN.to_owned());
    let server = Agent::start(weft_settings::load(&flags).unwrap()).await.unwrap();
    let data_dir = tempfile::tempdir().unwrap();
    let agent = support::client_agent(&server, "n1", data_dir.path(), Vec::new()).await;
    let client = Client::of(&agent);
    client.until_node("n1", "").await;

    let leader = client.get("/v1/status/leader").await.json();
    let (_, port) = leader.as_str().unwrap().rsplit_once(':').unwrap();
    let server_port = regex::Regex::new(&format!(r"\b{port}\b")).unwrap();

    let api = Api::at(&client.0.to_string());
    let name = file.file_stem().unwrap().to_string_lossy();
    let steps: Vec<Value> = serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let mut captured = Captured::default();
    let mut differences = Vec::new();
    for step in &steps {
        let request = captured.request(step);
        let body = request.body.clone().into();
        let reply = api.send_with(&request.method, &request.path, &request.headers(), body).await.unwrap();
        let mut answered = as_single_agent(&request.path, reply);
        answered.text = server_port.replace_all(&answered.text, RECORDED_SERVER_PORT).into_owned();
        captured.capture(step, &answered);

        let expected = without_server_instance(captured.expected(step));
        for difference in unlike(&expected, &answered) {
            differences.push(format!("{name} {} {}: {difference}", request.method, request.path));
        }
    }

    agent.shutdown().await;
    server.shutdown().await;
    differences
}

/// Removes the server from a list of nodes, checks or members, and gives it the name `n1` elsewhere.
fn as_single_agent(path: &str, reply: Reply) -> Answered {
    let mut text = reply.text();
    if !path.contains("/service/consul")
        && text.contains(SERVER)
        && let Ok(mut rows) = serde_json::from_str::<Vec<Value>>(&text)
    {
        rows.retain(|row| row["Node"] != SERVER && row["Name"] != SERVER);
        text = Value::from(rows).to_string();
    }
    Answered { status: reply.status, headers: reply.headers, text: text.replace(SERVER, "n1") }
}

/// Removes the service `consul` from the recorded services of a node.
fn without_server_instance(mut expected: Value) -> Value {
    match expected.pointer_mut("/json/Services") {
        Some(Value::Object(services)) => services.retain(|id, _| id != "consul"),
        Some(Value::Array(services)) => services.retain(|service| service["ID"] != "consul"),
        _ => {}
    }
    expected
}
