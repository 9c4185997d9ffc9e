//! A patch of an instance undoes no concurrent write.

use futures::future::join_all;
use serde_json::{Value, json};
use weft_model::Command;
use weft_model::feature::LEVEL;

use crate::support::Agent;

#[tokio::test]
async fn concurrent_patches_keep_each_other_and_a_registration() {
    let agent = Agent::start().await;
    let register =
        |port: u16| agent.done("/v1/agent/service/register", json!({"Name": "web", "Port": port, "Meta": {"a": "1"}}));
    let patch = |key: u8| agent.done("/v1/agent/service/patch/web", json!({"Set": [[format!("/Meta/k{key}"), "1"]]}));
    let read = async || serde_json::from_str::<Value>(&agent.get("/v1/agent/service/web").await.text).unwrap();

    register(80).await;
    join_all((0..8).map(patch)).await;
    assert_eq!(read().await["Meta"].as_object().unwrap().len(), 9);

    tokio::join!(register(81), patch(9));
    assert_eq!(read().await["Port"], 81);
}

#[tokio::test]
async fn a_patch_keeps_a_concurrent_write_to_the_catalog() {
    let agent = Agent::start().await;
    agent.store.propose(Command::Level(LEVEL)).await.unwrap();
    let read = async |path: &str| serde_json::from_str::<Value>(&agent.get(path).await.text).unwrap();
    agent.done("/v1/agent/service/register", json!({"Name": "web", "Port": 80, "Meta": {"a": "1"}})).await;
    let node = read("/v1/catalog/service/web").await[0]["Node"].clone();
    let patch = || agent.put("/v1/agent/service/patch/web", json!({"Set": [["/Meta/b", "1"]]}));

    let service = json!({"Service": "web", "Port": 81, "Meta": {"a": "1"}});
    let write = agent.put("/v1/catalog/register", json!({"Node": node, "SkipNodeUpdate": true, "Service": service}));
    tokio::join!(write, patch());
    let web = read("/v1/agent/service/web").await;
    assert_eq!(web["Port"], 81);
    assert_eq!(web["Meta"]["b"], "1");

    tokio::join!(agent.put("/v1/catalog/deregister", json!({"Node": node, "ServiceID": "web"})), patch());
    assert_eq!(read("/v1/catalog/service/web").await, json!([]));
}

#[tokio::test]
async fn a_sidecar_has_no_check_of_its_listener_and_gets_no_calls_until_its_service_has_a_port() {
    let agent = Agent::start().await;
    let read = async |path: &str| serde_json::from_str::<Value>(&agent.get(path).await.text).unwrap();
    let is_outbound_only =
        async || read("/v1/agent/service/job-sidecar-proxy").await["Meta"]["weft-outbound-only"] == "true";

    agent.done("/v1/agent/service/register", json!({"Name": "job", "Connect": {"SidecarService": {}}})).await;
    let checks = read("/v1/agent/checks").await;
    assert_eq!(Vec::from_iter(checks.as_object().unwrap().keys()), ["service:job-sidecar-proxy:2"]);
    assert!(is_outbound_only().await);

    let path = "/v1/agent/service/patch/job-sidecar-proxy";
    for change in [json!(["/Proxy/LocalServicePort", 80]), json!(["/Meta/weft-outbound-only", "false"])] {
        let refused = agent.put(path, json!({"Set": [change]})).await;
        assert_eq!(refused.status, 400);
        assert!(refused.text.contains("Register its service again with a port"), "{}", refused.text);
    }
    agent.done(path, json!({"Set": [["/Meta/team", "a"]]})).await;
    assert!(is_outbound_only().await);

    agent
        .done("/v1/agent/service/register", json!({"Name": "job", "Port": 80, "Connect": {"SidecarService": {}}}))
        .await;
    assert_eq!(read("/v1/agent/checks").await["service:job-sidecar-proxy:1"]["Name"], "Connect Sidecar Listening");
    assert!(!is_outbound_only().await);
}
