//! Updates by ID of an intention in audit mode.

use serde_json::{Value, json};
use weft_model::config_entry::ServiceIntentions;
use weft_model::{Command, feature};
use weft_state::StateView;

use crate::support::Agent;

/// Creates the audited denial `web => db`, and returns the path with its ID.
async fn audited_denial(agent: &Agent) -> String {
    let created = agent.send("POST", "/v1/connect/intentions", &[], &denial("web", false).to_string()).await;
    assert_eq!(created.status, 200, "{}", created.text);

    let mut entry = StateView::new(&agent.store.current()).document::<ServiceIntentions>("db").cloned().unwrap();
    entry.sources[0].audit = true;
    agent.store.propose(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).await.unwrap();

    format!("/v1/connect/intentions/{}", created.json()["ID"].as_str().unwrap())
}

fn denial(source: &str, audit: bool) -> Value {
    json!({"SourceName": source, "DestinationName": "db", "Action": "deny", "Audit": audit})
}

#[tokio::test]
async fn a_rename_must_state_the_mode_that_the_intention_will_have() {
    for (level, stays_audited) in [(feature::RENAMED_SOURCES, true), (feature::RENAMED_SOURCES - 1, false)] {
        let agent = Agent::start().await;
        agent.store.propose(Command::Level(level)).await.unwrap();
        let path = audited_denial(&agent).await;

        let refused = agent.put(&path, denial("api", !stays_audited)).await;
        assert!(refused.text.contains("in audit mode: change Audit"), "level {level}: {}", refused.text);
        assert_eq!(agent.get(&path).await.json()["SourceName"], "web");

        agent.done(&path, denial("api", stays_audited)).await;
        let renamed = agent.get(&path).await.json();
        assert_eq!(renamed["SourceName"], "api");
        assert_eq!(renamed["Audit"] == true, stays_audited, "level {level}");
    }
}
