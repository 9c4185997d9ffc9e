//! An agent is killed and restarted on the same data: calls continue, no data is lost, and unchanged xDS resources are
//! not sent again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{
    BackgroundCalls, BuiltInProxy, Mesh, Plan, Protocol, SECOND, Sidecar, caller, free_port, until, until_ok,
};

const RECONNECT: Duration = Duration::from_secs(30);

/// Envoy's counters of changed xDS resources, for all resource types.
const CHANGES: &str = "^(cluster_manager\\.cluster_(added|modified|removed)|\
    listener_manager\\.listener_(added|modified|removed|in_place_updated)|\
    .*\\.config_reload|cluster\\.api\\..*\\.(update_success|membership_change))$";
/// Envoy's counters of changed endpoints of `api`.
const ENDPOINT_CHANGES: &str = "^cluster\\.api\\..*\\.(update_success|membership_change)$";

/// The xDS version and the time of the last update of each listener, cluster, endpoint set and route.
async fn versions(envoy: &Sidecar) -> BTreeMap<String, String> {
    let dump = envoy.config_dump().await;
    let mut versions = BTreeMap::new();
    collect(&dump, &mut versions);
    versions.retain(|name, _| !name.contains("Secret"));
    versions
}

fn collect(value: &Value, versions: &mut BTreeMap<String, String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(item, versions)),
        Value::Object(fields) => {
            if let Some(version) = fields.get("version_info").and_then(Value::as_str) {
                // A `version_info` without a resource is the version of the last xDS response for a resource type.
                if let Some(resource) = fields.values().find(|value| value.get("@type").is_some()) {
                    let key = format!("{} {}", resource["@type"], resource["name"]);
                    versions.insert(key, format!("{version} {:?}", fields.get("last_updated")));
                }
            }
            fields.values().for_each(|field| collect(field, versions));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

async fn reconnected(envoy: &Sidecar) {
    until("the proxy has reconnected", RECONNECT, async || envoy.stat("control_plane.connected_state").await == 1)
        .await;
}

async fn disconnected(mesh: &Mesh) {
    for envoy in [&mesh.web, &mesh.api.envoy] {
        until("the proxy is disconnected", RECONNECT, async || envoy.stat("control_plane.connected_state").await == 0)
            .await;
    }
}

#[tokio::test]
async fn calls_and_data_survive_the_kill_of_the_agent() {
    survives_agent_kill(Plan::of(Protocol::Http)).await;
}

#[tokio::test]
async fn calls_between_the_built_in_proxies_survive_the_kill_of_the_agent() {
    survives_agent_kill(Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both)).await;
}

async fn survives_agent_kill(plan: Plan) {
    let mut mesh = plan.durable().start().await;
    mesh.agent.intend("nobody", "api", "deny").await;
    let services = mesh.agent.get("/v1/agent/services").await;
    let catalog = mesh.agent.get("/v1/catalog/services").await;
    let intentions = mesh.agent.get("/v1/connect/intentions").await;
    let roots = mesh.agent.get("/v1/connect/ca/roots").await;
    let background = BackgroundCalls::http(mesh.upstream);

    mesh.agent.kill();
    disconnected(&mesh).await;
    for _ in 0..100 {
        mesh.call().await.unwrap();
    }
    mesh.agent.restart().await;
    assert_eq!(mesh.agent.get("/v1/agent/services").await, services);
    assert_eq!(mesh.agent.get("/v1/catalog/services").await, catalog);
    assert_eq!(mesh.agent.get("/v1/connect/intentions").await, intentions);
    assert_eq!(mesh.agent.get("/v1/connect/ca/roots").await, roots);
    let passing = mesh.agent.get("/v1/health/service/api?passing").await;
    assert_eq!(passing.as_array().map(Vec::len), Some(1), "{passing}");

    for envoy in [&mesh.web, &mesh.api.envoy] {
        reconnected(envoy).await;
    }
    let _second = mesh.add_instance("api-2").await;
    mesh.agent.deregister("api-1").await;
    until_ok("the change has reached the caller", SECOND, async || match mesh.call().await? {
        text if text.starts_with("api-2") => Ok(()),
        text => Err(text),
    })
    .await;
    background.end_after(200).await.assert_none_failed();
    mesh.agent.intend("web", "api", "deny").await;
    until_ok("an intention written after the restart takes effect", SECOND, async || match mesh.call().await {
        Err(text) if text.starts_with("403") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

#[tokio::test]
async fn unchanged_resources_are_not_sent_again_after_a_restart() {
    let mut mesh = Plan::of(Protocol::Http).with_all_stats().durable().start().await;
    let state = async |envoy: &Sidecar, stats: &str| (versions(envoy).await, envoy.stats(stats).await);
    let web = state(&mesh.web, ENDPOINT_CHANGES).await;
    let api = state(&mesh.api.envoy, CHANGES).await;
    // web has two listeners, two clusters, and at least one update of endpoints.
    assert!(web.0.len() >= 4 && web.1.values().sum::<u64>() > 0, "{web:?}");
    assert!(api.0.len() >= 2 && api.1.values().sum::<u64>() > 0, "{api:?}");
    mesh.agent.kill();
    disconnected(&mesh).await;
    mesh.agent.restart().await;
    for envoy in [&mesh.web, &mesh.api.envoy] {
        reconnected(envoy).await;
    }
    // Wait until the caller's proxy has another change: by then, all earlier xDS responses have arrived.
    let port = free_port();
    let upstreams = json!([
        { "DestinationName": "api", "LocalBindPort": mesh.upstream },
        { "DestinationName": "other", "LocalBindPort": port },
    ]);
    mesh.agent.register(&caller("web", mesh.web_public, &upstreams)).await;
    until_ok("the caller has the new upstream", RECONNECT, async || {
        let found = versions(&mesh.web).await;
        if found.keys().any(|key| key.contains("other")) { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
    let mut after = state(&mesh.web, ENDPOINT_CHANGES).await;
    after.0.retain(|key, _| !key.contains("other"));
    assert_eq!(after, web);
    assert_eq!(state(&mesh.api.envoy, CHANGES).await, api);
}

#[tokio::test]
async fn an_agent_exits_with_code_0_on_sigterm_and_keeps_its_data() {
    let mut mesh = Plan::of(Protocol::Tcp).durable().start().await;
    let status = mesh.agent.terminate().await;
    assert_eq!(status.code(), Some(0), "{status:?}");
    mesh.call().await.unwrap();
    mesh.agent.restart().await;
    assert!(mesh.agent.get("/v1/agent/services").await.get("api-1").is_some());
}
