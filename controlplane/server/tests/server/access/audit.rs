//! What the audit log records about requests to real agents.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use tempfile::TempDir;
use weft_jwt::Signer;
use weft_testkit::{SECOND, until};

use super::*;

/// The operations without the method GET that write nothing.
const QUESTIONS: [&str; 11] = [
    "/v1/acl/oidc/auth-url",
    "/v1/acl/rules/translate",
    "/v1/acl/templated-policy/preview/",
    "/v1/agent/connect/authorize",
    "/v1/discovery-chain/",
    "/v1/internal/acl/authorize",
    "/v1/weft/federation/check-join",
    "/v1/weft/impact/detach",
    "/v1/weft/lint",
    "/v1/weft/prove",
    "/v1/weft/snapshot/dry-run",
];

/// A folder with the settings and the audit log of one agent.
struct Audited(TempDir);

impl Audited {
    fn new() -> Self {
        let this = Self(TempDir::new().unwrap());
        let settings = json!({
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}},
            "audit": {"enabled": true, "sink": {"test": {"path": this.path("audit.json")}}},
            "primary_datacenter": "dc1",
        });
        std::fs::write(this.path("settings.json"), settings.to_string()).unwrap();
        this
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    async fn server(&self, more: &str) -> Agent {
        let mut flags =
            Flags { node: Some("n1".into()), config: vec![self.path("settings.json")], ..support::joinable() };
        flags.hcl.push(more.to_owned());
        Agent::start(weft_settings::load(&flags).unwrap()).await.unwrap()
    }

    /// The records of an agent that has stopped. None may have one of these secrets.
    fn records(&self, secrets: &[&str]) -> Vec<Value> {
        let text = std::fs::read_to_string(self.path("audit.json")).unwrap();
        for secret in secrets.iter().chain([&ROOT]) {
            assert_eq!(text.lines().find(|line| line.contains(secret)), None);
        }
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Whether `value` has all that `pattern` has.
fn fits(value: &Value, pattern: &Value) -> bool {
    if let Some(fields) = pattern.as_object() {
        return fields.iter().all(|(name, pattern)| fits(&value[name], pattern));
    }
    if let (Some(items), Some(patterns)) = (value.as_array(), pattern.as_array()) {
        return patterns.iter().all(|pattern| items.iter().any(|item| fits(item, pattern)));
    }
    value == pattern
}

fn assert_recorded(records: &[Value], patterns: &[Value]) {
    for pattern in patterns {
        assert!(records.iter().any(|record| fits(record, pattern)), "{pattern} is not in {}", json!(records));
    }
}

#[tokio::test]
async fn every_write_and_its_refusal_is_recorded() {
    let audited = Audited::new();
    let agent = audited.server("").await;
    let client = Client::of(&agent);
    create_objects(&client).await;

    let mut expected = Vec::new();
    for (kind, secret) in [("none", ""), ("root", ROOT)] {
        for (number, (verb, path, body)) in requests().into_iter().enumerate() {
            // The note of a TTL check is its output, and heartbeats are summarized. The next test has transactions.
            let is_heartbeat = ["/pass/", "/warn/", "/fail/", "/coordinate/"].iter().any(|part| path.contains(part));
            if verb.ends_with("GET") || is_heartbeat || path.starts_with("/v1/txn") {
                continue;
            }

            let note = format!("{kind}-{number}");
            let mark = if path.contains('?') { '&' } else { '?' };
            let status = verdict(&client, kind, secret, verb, &format!("{path}{mark}note={note}"), &body).await;
            let is_question = QUESTIONS.iter().any(|question| path.starts_with(question)) || path.contains("dry-run");
            expected.push((note, status == "403" || (status != "-" && !is_question), path));
        }
    }
    agent.shutdown().await;

    let records = audited.records(&[]);
    expected.retain(|(note, is_recorded, _)| records.iter().any(|record| record["note"] == *note) != *is_recorded);
    assert!(expected.is_empty(), "{expected:?}");
}

#[tokio::test]
async fn records_name_objects_and_results_and_no_secret() {
    let audited = Audited::new();
    let key = audited.path("seal.key");
    std::fs::write(&key, weft_settings::join_secret::generate()).unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
    let more = json!({
        "acl": {"reveal_secrets": true}, "connect": {"ca_seal_key_file": key},
        "http_config": {"block_endpoints": ["/v1/event"]},
    });
    let agent = audited.server(&more.to_string()).await;
    let client = Client::of(&agent);

    let secret = token(&client, json!({"AccessorID": ACCESSOR, "Policies": [{"Name": "global-management"}]})).await;
    let query =
        as_root(&client, "POST", "/v1/query", &json!({"Name": "q", "Token": secret, "Service": {"Service": "db"}}))
            .await;
    let query = query["ID"].as_str().unwrap();
    for (verb, path, body) in [
        ("PUT", "/v1/kv/app/a?cas=9".to_owned(), "hunter2"),
        ("PUT", "/v1/kv/app/b?x=%zz".to_owned(), ""),
        ("DELETE", "/v1/kv/app/?recurse".to_owned(), ""),
        ("GET", "/v1/kv/unrecorded?raw".to_owned(), ""),
        ("PUT", "/v1/txn?note=unrecorded".to_owned(), r#"[{"KV": {"Verb": "get-tree", "Key": "a"}}]"#),
        ("PUT", "/v1/acl/token?".to_owned(), r#"{"Local": "hunter2"}"#),
        ("DELETE", format!("/v1/acl/token/{secret}?"), ""),
        ("GET", format!("/v1/query/{query}?"), ""),
        ("GET", "/v1/agent/connect/ca/leaf/web?".to_owned(), ""),
        ("PUT", "/v1/event/fire/a?".to_owned(), ""),
    ] {
        client.call(verb, &format!("{path}&token={secret}"), body).await;
    }
    client.get(&format!("/v1/acl/token/{ACCESSOR}?token={ROOT}")).await;
    client.begin("GET", &format!("/v1/snapshot?token={secret}")).await;
    client.call("PUT", "/v1/txn", r#"[{"KV": {"Verb": "delete", "Key": "a"}}]"#).await;
    client.get("/v1/agent/connect/ca/leaf/a//b").await;
    support::ads::Stream::open(agent.addresses().grpc.unwrap(), "p").await.ended().await;
    for _ in 0..25 {
        client.get(&format!("/v1/kv/a?token={ABSENT}")).await;
    }
    agent.shutdown().await;

    assert_recorded(
        &audited.records(&[&secret, query, ABSENT, "hunter2", "unrecorded", "PRIVATE"]),
        &[
            json!({"description": "Initial Management Token", "address": "127.0.0.1", "result": "ok",
                "changes": [{"action": "create", "name": ACCESSOR, "detail": "policy global-management"}]}),
            json!({"accessor": ACCESSOR, "verb": "PUT", "object": "/v1/kv/app/a?cas=9", "result": "unchanged"}),
            json!({"accessor": ACCESSOR, "changes": [{"action": "delete-tree", "name": "app/"}]}),
            json!({"accessor": ACCESSOR, "object": "/v1/kv/app/b", "result": "failed", "status": 400}),
            json!({"object": "/v1/acl/token", "result": "failed", "status": 400}),
            json!({"kind": "secret", "changes": [{"action": "reveal", "name": ACCESSOR}]}),
            json!({"kind": "secret", "changes": [{"action": "reveal", "type": "query"}]}),
            json!({"kind": "secret", "object": "/v1/agent/connect/ca/leaf/web"}),
            json!({"kind": "secret", "object": "/v1/snapshot", "accessor": ACCESSOR}),
            json!({"object": "/v1/event/", "result": "denied", "accessor": ACCESSOR}),
            json!({"object": "/v1/txn", "result": "denied", "accessor": "anonymous"}),
            json!({"object": "/v1/kv/{key}", "result": "denied", "count": 5}),
            json!({"object": "/v1/agent/connect/ca/leaf/a//b", "result": "denied"}),
            json!({"object": "proxy p on n1", "result": "denied", "address": "127.0.0.1"}),
            json!({"kind": "log", "verb": "stop"}),
        ],
    );
}

#[tokio::test]
async fn the_person_of_a_login_is_named_through_a_client_agent_and_in_another_datacenter() {
    let [first, second, third] = [(); 3].map(|()| Audited::new());
    let primary = first.server("").await;
    let address = Client::of(&primary).get("/v1/status/leader").await.json();
    let secondary = second.server(&format!("datacenter = \"dc2\" retry_join_wan = [{address}]")).await;
    let agent = support::client_agent(&primary, "c1", &third.path("data"), vec![third.path("settings.json")]).await;
    let client = Client::of(&agent);

    // The issuer publishes its keys in the key/value store.
    let signer = Signer::new("one");
    as_root(&client, "PUT", "/v1/kv/keys", &signer.key_set()).await;
    let keys = format!("http://{}/v1/kv/keys?raw&token={ROOT}", client.0);
    let method = json!({"Name": "m", "Type": "jwt", "TokenLocality": "global", "Config": {"JWKSURL": keys}});
    as_root(&client, "PUT", "/v1/acl/auth-method", &method).await;
    let rule = json!({"AuthMethod": "m", "BindType": "policy", "BindName": "global-management"});
    as_root(&client, "PUT", "/v1/acl/binding-rule", &rule).await;

    let jwt = signer.sign(&json!({"sub": "dana", "iat": weft_host::now().seconds()}));
    client.call("POST", "/v1/acl/login", &json!({"AuthMethod": "m", "BearerToken": "hunter2"}).to_string()).await;
    let mut login = as_root(&client, "POST", "/v1/acl/login", &json!({"AuthMethod": "m", "BearerToken": jwt})).await;
    login["Person"] = json!("kim");
    let path = format!("/v1/acl/token/{}", login["AccessorID"].as_str().unwrap());
    assert_eq!(as_root(&client, "PUT", &path, &login).await["Person"], "dana");

    let secret = login["SecretID"].as_str().unwrap();
    let is_written = async || client.call("PUT", &format!("/v1/kv/far?dc=dc2&token={secret}"), "").await.status == 200;
    until("dc2 knows the token", 30 * SECOND, is_written).await;
    client.put(&format!("/v1/agent/service/register?token={secret}"), &json!({"Name": "web"})).await;
    let is_synced = async || client.get(&format!("/v1/catalog/service/web?token={ROOT}")).await.body.contains("c1");
    until("the catalog has the service", 30 * SECOND, is_synced).await;
    let entry = json!({"Kind": "service-defaults", "Name": "web"});
    Client::of(&secondary).put(&format!("/v1/config?token={secret}"), &entry).await;
    assert!(client.get(&format!("/v1/weft/revisions?token={ROOT}")).await.body.contains("dana"));
    client.call("POST", &format!("/v1/acl/logout?token={secret}"), "").await;
    for agent in [agent, secondary, primary] {
        agent.shutdown().await;
    }

    let secrets = [secret, &jwt, "hunter2"];
    let origin = json!({"datacenter": "dc1", "agent": "c1", "address": "127.0.0.1"});
    assert_recorded(&third.records(&secrets), &[json!({"person": "dana", "object": "/v1/agent/service/register"})]);
    assert_recorded(
        &second.records(&secrets),
        &[json!({"person": "dana", "origin": origin, "changes": [{"name": "far"}]})],
    );
    assert_recorded(
        &first.records(&secrets),
        &[
            json!({"kind": "login", "result": "denied", "accessor": null, "changes": [{"name": "m"}]}),
            json!({"kind": "login", "person": "dana", "accessor": login["AccessorID"], "origin": {"agent": "c1"}}),
            json!({"person": "dana", "verb": "sync", "changes": [{"type": "service", "name": "web"}]}),
            json!({"person": "dana", "origin": {"datacenter": "dc2"}, "changes": [{"type": "service-defaults"}]}),
            json!({"person": "dana", "object": "/v1/acl/logout", "result": "ok"}),
        ],
    );
}
