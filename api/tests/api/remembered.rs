//! Which remembered calls without TLS a request forgets.

use serde_json::json;
use weft_model::Command;
use weft_model::feature::LEVEL;
use weft_model::remembered::{Counterpart, EdgesOp, Sighting};

use crate::support::{Agent, Answered};

/// Each call has its service and the address of its caller. Only `10.0.0.2` has a sidecar.
const CALLS: [&str; 4] = ["db 10.0.0.1", "db 10.0.0.2", "web 10.0.0.1", "web 10.0.0.2"];

/// Sends a deletion to an agent that remembers [`CALLS`]. Returns its answer and the calls that are gone.
async fn forget(query: &str) -> (Answered, Vec<&'static str>) {
    let agent = Agent::start().await;
    agent.store.propose(Command::Level(LEVEL)).await.unwrap();
    let joined = json!({"Name": "app", "Address": "10.0.0.2", "Port": 80, "Connect": {"SidecarService": {}}});
    agent.done("/v1/agent/service/register", joined).await;

    let sightings = CALLS.map(|call| {
        let (service, address) = call.split_once(' ').unwrap();
        let caller = Counterpart::Plain { address: address.parse().unwrap(), port: Some(80) };
        Sighting::at(service.into(), Some(caller), weft_host::now())
    });
    agent.store.propose(Command::Edges(EdgesOp::Seen(sightings.into()))).await.unwrap();

    let answer = agent.send("DELETE", &format!("/v1/weft/edges/remembered?{query}"), &[], "").await;

    let state = agent.store.current();
    let mut forgotten = Vec::from(CALLS);
    for (service, counterpart, _) in state.edge_memory().edges() {
        forgotten.retain(|call| *call != format!("{service} {}", counterpart.caller().unwrap()));
    }
    (answer, forgotten)
}

#[tokio::test]
async fn only_the_selected_callers_are_forgotten() {
    for (query, expected) in [
        ("address=10.0.0.1", &["db 10.0.0.1", "web 10.0.0.1"][..]),
        ("address=::ffff:10.0.0.1", &["db 10.0.0.1", "web 10.0.0.1"]),
        ("address=10.0.0.1&to=db", &["db 10.0.0.1"]),
        ("address=10.0.0.1&to=other", &[]),
        ("address=10.0.0.3", &[]),
        ("joined=true", &["db 10.0.0.2", "web 10.0.0.2"]),
        ("joined=true&to=web", &["web 10.0.0.2"]),
        ("joined=true&address=10.0.0.1", &[]),
        ("to=db", &["db 10.0.0.1", "db 10.0.0.2"]),
    ] {
        let (answer, forgotten) = forget(&format!("kind=plain&{query}")).await;
        assert_eq!(forgotten, expected, "{query}");
        assert_eq!(answer.json(), !expected.is_empty(), "{query}");
    }
}

#[tokio::test]
async fn an_invalid_selection_forgets_nothing() {
    for (query, reason) in [
        ("kind=plain", "expected to, address or joined"),
        ("kind=plain&joined=false", "expected to, address or joined"),
        ("kind=plain&address=web", "expected an IP address"),
        ("kind=plain&address=", "expected an IP address"),
        ("kind=plain&address=10.0.0.1&from=web", "expected the kind plain, and no from"),
        ("address=10.0.0.1", "expected the kind plain"),
        ("kind=host&from=web&to=db", "forgotten together"),
        ("kind=all&to=db", "expected service, host or plain"),
    ] {
        let (answer, forgotten) = forget(query).await;
        assert!(forgotten.is_empty(), "{query}: {forgotten:?}");
        assert_eq!(answer.status, 400, "{query}");
        assert!(answer.text.contains(reason), "{query}: {}", answer.text);
    }
}
