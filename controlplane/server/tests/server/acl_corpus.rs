//! Requests with tokens of every kind, compared with the recorded answers of a real Consul 1.8.7 with ACLs
//! (`acl/record.py`).
//!
//! A step with `weft` has another expected answer, with the reason in `why`. One difference needs no `weft`: refusals
//! name the missing permission, where Consul 1.8.7 answers only `Permission denied`.

use weft_settings::Flags;

use crate::support;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regex as _; // what `like` compares with
use serde_json::{Value, json};
use support::Client;
use weft_server::Agent;
use weft_testkit::like;

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

#[tokio::test]
async fn answers_with_access_control_are_like_the_recorded_ones() {
    let dir = tempfile::tempdir().unwrap();
    let server = server("n1", dir.path()).await;
    replay(Client::of(&server)).await;
    server.shutdown().await;
}

#[tokio::test]
async fn a_client_agent_gives_the_same_answers() {
    let dir = tempfile::tempdir().unwrap();
    let server = server("s1", dir.path()).await;
    let agent =
        support::client_agent(&server, "n1", &dir.path().join("data"), vec![acl_file(dir.path(), "agent")]).await;
    Client::of(&agent).until_node("n1", ROOT).await;

    replay(Client::of(&agent)).await;
    agent.shutdown().await;
    server.shutdown().await;
}

/// Writes a configuration that denies by default, with the management token under this key of `acl.tokens`.
fn acl_file(dir: &Path, token_key: &str) -> PathBuf {
    let file = dir.join(format!("{token_key}.json"));
    let config = json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": {token_key: ROOT}}});
    std::fs::write(&file, config.to_string()).unwrap();
    file
}

async fn server(name: &str, dir: &Path) -> Agent {
    let flags =
        Flags { node: Some(name.into()), config: vec![acl_file(dir, "initial_management")], ..support::joinable() };
    Agent::start(weft_settings::load(&flags).unwrap()).await.unwrap()
}

async fn replay(client: Client) {
    let steps: Vec<Value> = serde_json::from_str(include_str!("../acl/steps.json")).unwrap();
    assert!(steps.len() > 150, "{} steps", steps.len());
    let mut known = BTreeMap::from([("root".to_owned(), ROOT.to_owned())]);
    let mut failures = Vec::new();
    for step in &steps {
        assert_eq!(step.get("weft").is_some(), step["why"].is_string(), "{step}: `weft` and `why` need each other");
        let (status, answer) = send(&client, &step["request"], &known).await;
        for (name, field) in step["take"].as_object().into_iter().flatten() {
            if let Some(value) = answer["json"][field.as_str().unwrap()].as_str() {
                known.insert(name.clone(), value.to_owned());
            }
        }
        let faults = unlike(step, status, &answer);
        if !faults.is_empty() {
            failures.push(format!("{}\n    {}", step["request"], faults.join("\n    ")));
        }
    }
    assert!(failures.is_empty(), "{} of {} steps:\n{}", failures.len(), steps.len(), failures.join("\n"));
}

/// Sends a request. Returns the status of the response, and its body as `json` or as `text`.
async fn send(client: &Client, request: &Value, known: &BTreeMap<String, String>) -> (u16, Value) {
    let filled =
        known.iter().fold(request.to_string(), |text, (name, value)| text.replace(&format!("{{{name}}}"), value));
    let request: Value = serde_json::from_str(&filled).unwrap();
    let method = request["method"].as_str().unwrap();
    let path = request["path"].as_str().unwrap();
    let mark = if path.contains('?') { '&' } else { '?' };
    let path = match request["token"].as_str() {
        Some(token) => format!("{path}{mark}token={}", known.get(token).map_or(token, String::as_str)),
        None => path.to_owned(),
    };
    let body = match (&request["json"], &request["text"]) {
        (Value::Null, text) => text.as_str().unwrap_or_default().to_owned(),
        (document, _) => document.to_string(),
    };
    let answer = client.call(method, &path, &body).await;
    let shown = match serde_json::from_str::<Value>(&answer.body) {
        Ok(json) => json!({"json": sorted(json)}),
        Err(_) => json!({"text": answer.body.trim()}),
    };
    (answer.status, shown)
}

fn unlike(step: &Value, status: u16, answer: &Value) -> Vec<String> {
    let expected = step.get("weft").unwrap_or(&step["consul"]);
    if expected["status"] != status {
        return vec![format!("status {status}, not {}: {answer}", expected["status"])];
    }
    match (expected["text"].as_str(), answer["text"].as_str()) {
        (Some(wanted), Some(found)) => {
            let denied = |text: &str| text.starts_with("Permission denied");
            let is_like =
                like::text_is_like(wanted, found) || (step.get("weft").is_none() && denied(wanted) && denied(found));
            if is_like { Vec::new() } else { vec![format!("text {found:?}, not {wanted:?}")] }
        }
        _ => like::differences(&sorted(expected["json"].clone()), &answer["json"]),
    }
}

/// Sorts a list of objects by content: in the response they are ordered by their IDs, which are random.
fn sorted(mut value: Value) -> Value {
    if let Value::Array(rows) = &mut value {
        rows.sort_by_cached_key(|row| like::masked(row, &BTreeMap::new()).to_string());
    }
    value
}
