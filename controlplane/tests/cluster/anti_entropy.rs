//! What reaches the catalog from a client agent, and when: tags with `EnableTagOverride`, and writes with limited tokens.

use serde_json::{Value, json};
use weft_testkit::{Cluster, Server, Setup};

const ROOT: &str = "5bd6d2a4-5b31-4a5c-9d0e-1f3f0c7a9e11";

/// Registers `pg` with a check and a sidecar, which inherits the tag.
async fn register(agent: &Server, tag: &str) {
    let service = json!({
        "Name": "pg", "Port": 5432, "Tags": [tag], "EnableTagOverride": true, "Check": {"TTL": "10m"},
        "Connect": {"SidecarService": {"EnableTagOverride": true}},
    });
    agent.put("/v1/agent/service/register", &service.to_string()).await;
}

async fn override_tag(server: &Server, node: &str, tag: &str) {
    let service = json!({"Service": "pg", "Port": 5432, "Tags": [tag], "EnableTagOverride": true});
    server
        .put("/v1/catalog/register", &json!({"Node": node, "SkipNodeUpdate": true, "Service": service}).to_string())
        .await;
}

async fn catalog_tags(agent: &Server, id: &str) -> Value {
    agent.get(&format!("/v1/catalog/node/{}", agent.setup.name)).await["Services"][id]["Tags"].take()
}

/// Waits until the agent has synced its state, and then until it and the catalog have this tag.
async fn until_tag(agent: &Server, tag: &str) {
    let node = format!("/v1/catalog/node/{}", agent.setup.name);
    agent.put("/v1/agent/service/register", r#"{"Name": "probe"}"#).await;
    agent.until(&node, |node| node["Services"]["probe"].is_object()).await;
    agent.put("/v1/agent/service/deregister/probe", "").await;

    agent.until(&node, |node| node["Services"]["pg"]["Tags"] == json!([tag])).await;
    agent.until("/v1/agent/service/pg", |service| service["Tags"] == json!([tag])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_later_write_of_tags_wins() {
    let mut cluster = Cluster::formed(1).await;
    let mut agent = cluster.agent(1).await;
    let server = &mut cluster.servers[0];
    for tag in ["replica", "primary"] {
        register(&agent, tag).await;
        assert_eq!(catalog_tags(&agent, "pg").await, json!([tag]));
        assert_eq!(catalog_tags(&agent, "pg-sidecar-proxy").await, json!([tag]));
    }

    // The registration races with the adoption of the other tag.
    for _ in 0..10 {
        override_tag(server, "c1", "theirs").await;
        register(&agent, "primary").await;
        assert_eq!(catalog_tags(&agent, "pg").await, json!(["primary"]));
    }
    override_tag(server, "c1", "theirs").await;
    until_tag(&agent, "theirs").await;

    register(&agent, "primary").await;
    agent.kill();
    override_tag(server, "c1", "without-agent").await;
    agent.restart();
    until_tag(&agent, "without-agent").await;

    server.kill();
    register(&agent, "without-server").await;
    agent.kill();
    server.restart();
    agent.restart();
    until_tag(&agent, "without-server").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tags_of_a_file_apply_at_a_reload_and_after_a_change() {
    let file =
        |tag: &str| format!(r#"service {{ name = "pg" port = 5432 tags = ["{tag}"] enable_tag_override = true }}"#);
    let mut cluster = Cluster::configured(1, &file("first"));
    let path = cluster.path().join("more.hcl");
    let mut client = cluster.agent(1).await;
    until_tag(&client, "first").await;

    client.kill();
    override_tag(&cluster.servers[0], "c1", "without-agent").await;
    client.restart();
    until_tag(&client, "without-agent").await;

    for agent in [&mut client, &mut cluster.servers[0]] {
        std::fs::write(&path, file("first")).unwrap();
        override_tag(agent, &agent.setup.name, "theirs").await;
        until_tag(agent, "theirs").await;
        agent.kill();
        agent.restart();
        until_tag(agent, "theirs").await;

        agent.put("/v1/agent/reload", "").await;
        until_tag(agent, "first").await;

        agent.kill();
        std::fs::write(&path, file("second")).unwrap();
        agent.restart();
        until_tag(agent, "second").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_checks_reach_the_catalog_if_the_default_token_may_not_write_them() {
    let acl = |tokens: &str| format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ {tokens} }} }}"#);
    let cluster = Cluster::configured(1, &acl(&format!(r#"initial_management = "{ROOT}""#)));
    let (token, _) = cluster.servers[0].api().until_answered("PUT", &format!("/v1/acl/token?token={ROOT}"), "{}").await;
    let token: Value = serde_json::from_str(&token).unwrap();

    let tokens = acl(&format!(r#"agent = "{ROOT}" default = {}"#, token["SecretID"]));
    let check = format!(r#"check {{ name = "disk" ttl = "10m" token = "{ROOT}" }}"#);
    let more = vec!["--hcl".to_owned(), format!("{tokens}\n{check}")];
    let agent = Server::start(Setup { is_server: false, more, ..cluster.setup(9) }, cluster.path());
    let health = format!("/v1/health/node/n9?token={ROOT}");
    let has = |checks: &Value, id: &str| checks.as_array().unwrap().iter().any(|check| check["CheckID"] == id);
    agent.until(&health, |checks| has(checks, "disk")).await;

    for enable in [true, false] {
        agent.put(&format!("/v1/agent/maintenance?enable={enable}&token={ROOT}"), "").await;
        assert_eq!(has(&agent.get(&health).await, "_node_maintenance"), enable);
    }
}
