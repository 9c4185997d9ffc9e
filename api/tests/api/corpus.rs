//! Replays requests whose responses were recorded from a real Consul 1.8.7 (`tests/corpus/record.py`), and validates
//! every response against the OpenAPI document.
//!
//! In a step, `weft` holds the response where weft deliberately differs, and `why` the reason: later versions of Consul
//! changed it, 1.8.7 has a bug, or its text contains Go types. Steps without `consul` are for endpoints that Consul
//! does not have. `UPDATE_GOLDEN=1` writes the current responses; review the diff, and replace each `?` by a reason.

use crate::support;

use std::collections::BTreeMap;

use serde_json::Value;

use support::{Agent, Answered};
use weft_testkit::corpus::{self, Captured, unlike};
use weft_testkit::like::{self, text_is_like};
use weft_testkit::schema;

#[tokio::test]
async fn responses_match_the_recorded_ones() {
    let mut steps = 0;
    let mut failures = Vec::new();
    for file in corpus::files() {
        let name = file.file_stem().unwrap().to_string_lossy().into_owned();
        let mut recorded: Vec<Value> = serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        steps += recorded.len();
        failures.extend(replay(&mut recorded).await.into_iter().map(|failure| format!("{name} {failure}")));
        if updating() {
            let lines: Vec<_> = recorded.iter().map(ToString::to_string).collect();
            std::fs::write(&file, format!("[\n{}\n]\n", lines.join(",\n"))).unwrap();
        }
    }
    assert!(steps > 100, "{steps} steps");
    assert!(failures.is_empty(), "{} of {steps} steps:\n{}", failures.len(), failures.join("\n"));
}

fn updating() -> bool {
    std::env::var_os("UPDATE_GOLDEN").is_some()
}

async fn replay(steps: &mut [Value]) -> Vec<String> {
    let agent = Agent::start().await;
    let document = agent.get("/v1/weft/openapi.json").await.json();
    let mut captured = Captured::default();
    let mut failures = Vec::new();
    for step in steps {
        let request = captured.request(step);
        let method = request.method.as_str();
        let path = request.path.as_str();
        let answered = agent.send(method, path, &request.headers(), &request.body).await;
        captured.capture(step, &answered);
        let mut faults = unlike(&captured.expected(step), &answered);
        if !faults.is_empty() && updating() {
            step["weft"] = ours(step, &answered, &captured.ids);
            faults.clear();
        }
        let differs = step.get("weft").is_some() && step.get("consul").is_some();
        if let (true, None | Some("" | "?")) = (differs, step["why"].as_str()) {
            if updating() { step["why"] = "?".into() } else { faults.push("the step has no `why`".into()) }
        }
        let is_json =
            answered.header("content-type") == "application/json" && answered.header("content-encoding").is_empty();
        let body = is_json.then(|| answered.json());
        if !matches!(answered.status, 301) && !matches!(method, "OPTIONS" | "HEAD") {
            faults.extend(schema::faults(&document, method, path, answered.status, body.as_ref()));
        }
        if !faults.is_empty() {
            let body = step["request"].get("json").or(step["request"].get("text")).unwrap_or(&Value::Null);
            failures.push(format!("{method} {path} {body}\n    {}", faults.join("\n    ")));
        }
    }
    failures
}

/// The fields in which the response differs from Consul's.
fn ours(step: &Value, answered: &Answered, known: &BTreeMap<String, String>) -> Value {
    let mut ours = serde_json::Map::new();
    if step["consul"]["status"] != answered.status {
        ours.insert("status".into(), answered.status.into());
    }
    let mut headers = serde_json::Map::new();
    for (name, value) in step["consul"]["headers"].as_object().into_iter().flatten() {
        let kept = match answered.headers.get(name) {
            Some(found) => !text_is_like(value.as_str().unwrap(), found.to_str().unwrap()),
            None => true,
        };
        if kept {
            let found = answered.headers.get(name).map(|found| found.to_str().unwrap().to_owned());
            headers.insert(name.clone(), found.into());
        }
    }
    if !headers.is_empty() {
        ours.insert("headers".into(), headers.into());
    }
    match serde_json::from_str::<Value>(&answered.text) {
        Ok(json) if answered.header("content-type") == "application/json" => {
            ours.insert("json".into(), like::masked(&json, known));
        }
        _ => {
            ours.insert("text".into(), like::masked_text(&answered.text, known).into());
        }
    }
    ours.into()
}
