//! Randomly mutated API requests, with a seed.
//!
//! No request causes a panic, each response matches the OpenAPI document, and a refused request changes no
//! state. `WEFT_SEEDS=0..500 cargo test -p weft-api --test api fuzz_api` runs more seeds; a failure names its seed
//! and the request.

mod filters;
mod mutate;

use crate::support;

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use axum::http::{Method, Uri};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::Value;

use mutate::{Mutator, Request};
use support::Agent;
use weft_state::Changes;
use weft_testkit::schema;

/// The number of mutated requests for each recorded one.
const MUTATIONS: usize = 4;
/// The timeout of a request, longer than any blocking query waits. The tests run on a paused clock, which jumps to the
/// next timer.
const PATIENCE: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn mutated_requests_are_answered_as_documented_and_refusals_change_nothing() {
    let steps = recorded();
    let bodies: Vec<_> =
        steps.iter().flatten().map(|request| request.json.clone()).filter(|json| !json.is_null()).collect();
    let mut faults = Vec::new();
    for seed in seeds(0..2) {
        let mut dice = StdRng::seed_from_u64(seed);
        let file = steps.choose(&mut dice).unwrap();
        let agent = Agent::start().await;
        let document = agent.get("/v1/weft/openapi.json").await.json();
        let mut mutator = Mutator { dice, bodies: &bodies };
        for step in file {
            let mutated: Vec<_> = (0..MUTATIONS).map(|_| mutator.mutate(step)).collect();
            for request in mutated.into_iter().chain([step.clone()]) {
                let found = faults_of(&agent, &document, &request).await;
                faults.extend(found.map(|fault| format!("seed {seed}: {request}\n    {fault}")));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn any_filter_is_evaluated_or_refused() {
    let agent = Agent::start().await;
    let document = agent.get("/v1/weft/openapi.json").await.json();
    for seed in seeds(0..1) {
        let mut dice = StdRng::seed_from_u64(seed);
        for _ in 0..400 {
            let text = filters::draw(&mut dice);
            let place = ["/v1/agent/services", "/v1/catalog/nodes", "/v1/health/service/consul", "/v1/health/node/n1"]
                .choose(&mut dice)
                .unwrap();
            let request = Request::get(format!("{place}?filter={}", mutate::percent(&text)));
            let fault = faults_of(&agent, &document, &request).await;
            assert_eq!(fault, None, "seed {seed}: {text}");
        }
    }
}

/// Sends `request` and describes the first rule that its response breaks.
async fn faults_of(agent: &Agent, document: &Value, request: &Request) -> Option<String> {
    // Skip mutations that an HTTP client cannot send.
    let (Ok(_), Ok(method)) = (request.path.parse::<Uri>(), request.method.parse::<Method>()) else { return None };
    let before = agent.store.current();
    let body = request.body();
    let sent = agent.send(method.as_str(), &request.path, &[], &body);
    let Ok(answered) = tokio::time::timeout(PATIENCE, sent).await else { return Some("no response".into()) };
    let after = agent.store.current();
    let changes = after.changes_since(&before);
    if answered.status >= 400 && changes != Changes::default() {
        return Some(format!("{} {}: a refused request changed {changes:?}", answered.status, answered.text));
    }
    if answered.status >= 500 && answered.text.is_empty() {
        return Some(format!("{} with an empty body", answered.status));
    }
    let is_json =
        answered.header("content-type") == "application/json" && answered.header("content-encoding").is_empty();
    if matches!(method, Method::OPTIONS | Method::HEAD) || answered.status == 301 {
        return None;
    }
    let answer = if is_json {
        match serde_json::from_str::<Value>(&answered.text) {
            Ok(answer) => Some(answer),
            Err(error) => return Some(format!("the response is not valid JSON: {error}: {}", answered.text)),
        }
    } else {
        None
    };
    let faults = schema::faults(document, method.as_str(), &request.path, answered.status, answer.as_ref());
    (!faults.is_empty()).then(|| format!("{} {}: {}", answered.status, answered.text, faults.join(", ")))
}

/// The seeds in `WEFT_SEEDS`, or `usual` if it is not set.
fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(asked) = std::env::var("WEFT_SEEDS") else { return usual };
    let (start, end) = asked.split_once("..").expect("WEFT_SEEDS is FROM..TO");
    start.parse().unwrap()..end.parse().unwrap()
}

/// The API requests of the recorded test corpus, file by file.
fn recorded() -> Vec<Vec<Request>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/corpus");
    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    let read = |path: &std::path::PathBuf| -> Vec<Value> {
        serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
    };
    files.iter().map(|file| read(file).iter().map(|step| Request::recorded(&step["request"])).collect()).collect()
}
