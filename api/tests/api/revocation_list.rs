//! Revocations while servers of version 0.3 remain, which know only the list in the CA.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;
use weft_host::now;
use weft_model::ca::{CaState, Revocation};
use weft_model::intention::DefaultPolicy;
use weft_model::{Command, ServiceName, feature};
use weft_state::StateView;
use weft_state::holders::holder_text;

use crate::author::OneToken;
use crate::support::Agent;

const PATH: &str = "/v1/weft/ca/revocations";
const HOUR: Duration = Duration::from_secs(3600);

async fn start(has_revocable_leaves: bool) -> Agent {
    let agent = Agent::start_with_access(DefaultPolicy::Deny, Arc::new(OneToken)).await;
    agent.store.propose(Command::Level(feature::REVOCABLE_LEAVES)).await.unwrap();

    let config = json!({"revocable_leaves": has_revocable_leaves});
    agent.done("/v1/config", json!({"Kind": "proxy-defaults", "Name": "global", "Config": config})).await;
    agent
}

/// Creates a token that has certificates for these services, and returns its accessor ID.
async fn holder(agent: &Agent, services: &[&str], lifetime: Duration) -> Uuid {
    let accessor = Uuid::new_v4();
    agent.done("/v1/acl/token", json!({"AccessorID": accessor})).await;

    let until = Some(now().plus(lifetime));
    for &service in services {
        agent.store.propose(Command::CaIssue { service: service.into(), holder: Some(accessor), until }).await.unwrap();
    }
    accessor
}

fn revoked(agent: &Agent) -> BTreeMap<String, Revocation> {
    StateView::new(&agent.store.current()).ca().unwrap().value.revoked.clone()
}

fn services(revocation: &Revocation) -> Vec<&str> {
    revocation.services.iter().map(ServiceName::as_str).collect()
}

#[tokio::test]
async fn a_deletion_revokes_only_the_certificates_of_its_token() {
    let agent = start(true).await;
    let stolen = holder(&agent, &["db", "web"], HOUR).await;
    let replaced = holder(&agent, &["web"], HOUR).await;
    let unused = holder(&agent, &[], HOUR).await;

    for (accessor, revokes) in [(stolen, true), (replaced, false), (unused, true)] {
        let answer = agent.send("DELETE", &format!("/v1/acl/token/{accessor}?revoke={revokes}"), &[], "").await;
        assert_eq!(answer.status, 200, "{}", answer.text);
        assert!(StateView::new(&agent.store.current()).token(accessor).is_none());
    }

    let list = revoked(&agent);
    assert_eq!(list.len(), 1);
    assert_eq!(services(&list[&holder_text(stolen)]), ["db", "web"]);
    assert_eq!(list[&holder_text(stolen)].subject, format!("token {stolen}"));
}

#[tokio::test]
async fn a_revocation_outlasts_the_certificates() {
    let agent = start(true).await;

    // A revocation lasts twice the CA's `LeafCertTTL` of 72 hours, or an hour longer than the last certificate.
    for (valid_hours, revoked_hours) in [(1, 144), (200, 201)] {
        let accessor = holder(&agent, &["web"], valid_hours * HOUR).await;
        agent.done(PATH, json!([{"AccessorID": accessor}])).await;

        let revocation = &revoked(&agent)[&holder_text(accessor)];
        let left = revocation.until.since(now());
        assert!(left.abs_diff(revoked_hours * HOUR) < HOUR / 6, "{left:?}");
        assert_eq!(services(revocation), ["web"]);
        assert_eq!(revocation.subject, format!("token {accessor}"));
    }
}

#[tokio::test]
async fn without_revocable_leaves_only_known_certificates_are_revoked() {
    let agent = start(false).await;
    let accessor = Uuid::new_v4();

    let refused = agent.put(PATH, json!([{"AccessorID": accessor}])).await;
    assert_eq!(refused.status, 409);
    assert!(refused.text.contains("revocable_leaves = true"), "{}", refused.text);
    assert!(revoked(&agent).is_empty());

    agent.done(PATH, json!([{"AccessorID": accessor, "Services": ["web"], "Subject": "machine web-1"}])).await;
    assert_eq!(revoked(&agent)[&holder_text(accessor)].subject, "machine web-1");
}

#[tokio::test]
async fn the_list_has_room_for_a_thousand_revocations_that_have_not_expired() {
    let agent = start(true).await;
    let stored = StateView::new(&agent.store.current()).ca().unwrap();
    let mut ca = Box::new(CaState::clone(&stored.value));
    let expired = Revocation { services: ["web".into()].into(), subject: String::new(), until: now().minus(HOUR) };
    ca.revoked.insert(holder_text(Uuid::new_v4()), expired);
    agent.store.propose(Command::CaUpdate { expected_modify_index: stored.modify_index, ca }).await.unwrap();
    assert_eq!(revoked(&agent).len(), 1);

    // The whole list would exceed the size limit of a request.
    for _ in 0..2 {
        let requests =
            (0..Revocation::COUNT_MAX / 2).map(|_| json!({"AccessorID": Uuid::new_v4(), "Services": ["web"]}));
        agent.done(PATH, Value::from_iter(requests)).await;
    }
    let accessor = holder(&agent, &["web"], HOUR).await;

    let refused = agent.send("DELETE", &format!("/v1/acl/token/{accessor}?revoke=true"), &[], "").await;
    for words in ["its certificates are not revoked", "1000 revocations", &format!("revoke --accessor-id {accessor}")] {
        assert!(refused.text.contains(words), "{}", refused.text);
    }
    assert_eq!(agent.put(PATH, json!([{"AccessorID": accessor}])).await.status, 409);
    assert_eq!(revoked(&agent).len(), Revocation::COUNT_MAX);
}
