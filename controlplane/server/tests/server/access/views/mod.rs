//! The files of the web UI, and the views that it reads, each also with a token that may read only a part.

mod lint;
mod stream;
mod ui;

use std::time::Duration;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_proto::envoy::extension::tls::Secret;

use crate::access::{ROOT, as_root, start, token};
use crate::support::Client;
use crate::support::ads::Stream;

const NODES: &str = "node_prefix \"\" { policy = \"read\" }";

/// A service whose sidecar has these upstreams.
fn service(name: &str, upstreams: &Value) -> Value {
    let sidecar = json!({"Proxy": {"Upstreams": upstreams}, "Check": {"TTL": "1h", "Status": "passing"}});
    json!({"Name": name, "Port": 8080, "Connect": {"SidecarService": sidecar}})
}

fn upstream(name: &str, port: u16) -> Value {
    json!({"DestinationName": name, "LocalBindPort": port})
}

async fn register(client: &Client, service: &Value) {
    as_root(client, "PUT", "/v1/agent/service/register", service).await;
}

async fn write(client: &Client, entries: &Value) {
    for entry in entries.as_array().unwrap() {
        as_root(client, "PUT", "/v1/config", entry).await;
    }
}

/// The secret of a new token with these rules.
async fn token_with(client: &Client, name: &str, rules: &str) -> String {
    as_root(client, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules})).await;
    token(client, json!({"Policies": [{"Name": name}]})).await
}

/// The values of these fields in each row, separated by spaces.
fn lines(rows: &Value, fields: &[&str]) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |row: &Value| fields.iter().map(|field| text(&row[field])).collect::<Vec<_>>().join(" ");
    rows.as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn a_failover_tells_of_a_refusal_only_if_the_token_may_read_the_intention() {
    let (_agent, client, _dir) = start().await;
    for (name, upstreams) in [("web", json!([upstream("store", 9000)])), ("store", json!([])), ("backup", json!([]))] {
        register(&client, &service(name, &upstreams)).await;
    }
    let entries = json!([
        {"Kind": "service-resolver", "Name": "store", "Failover": {"*": {"Service": "backup"}}},
        {"Kind": "service-intentions", "Name": "store", "Sources": [{"Name": "web", "Action": "deny"}]},
    ]);
    write(&client, &entries).await;
    let secret = token_with(&client, "web", &format!("service \"web\" {{ policy = \"read\" }} {NODES}")).await;
    for (secret, failover) in [(ROOT, "backup active"), (&secret, "backup standby")] {
        let topology = client.get(&format!("/v1/weft/topology?token={secret}")).await.json();
        assert_eq!(lines(&topology["Calls"], &["To", "Failover"])[0], failover);
    }
}

#[tokio::test]
async fn a_report_counts_all_open_proxies_and_names_those_that_the_token_may_read() {
    let (agent, client, _dir) = start().await;
    for name in ["web", "api"] {
        register(&client, &service(name, &json!([]))).await;
    }
    let rules = format!("mesh = \"write\" service \"web\" {{ policy = \"read\" }} {NODES}");
    let secret = token_with(&client, "mesh", &rules).await;
    let entry = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}).to_string();
    let write =
        async |wait: &str| client.call("PUT", &format!("/v1/config?enforced={wait}&token={secret}"), &entry).await;

    let index = agent.store().current().touched_at(&weft_model::Topic::ConfigKind(Kind::ProxyDefaults));
    let refused = write("soon").await;
    assert!(refused.status == 400 && refused.body.contains("Invalid ?enforced"), "{}", refused.body);
    assert_eq!(agent.store().current().touched_at(&weft_model::Topic::ConfigKind(Kind::ProxyDefaults)), index);

    let written = write("0s").await;
    let asked = client.get(&format!("/v1/weft/changes/{}?token={secret}", written.json()["Change"])).await;
    assert_eq!((written.status, asked.status), (202, 200));
    for report in [written.json(), asked.json()] {
        assert_eq!((&report["Concerned"], lines(&report["Open"], &["Service"])), (&json!(2), vec!["web".to_owned()]));
    }
    assert_eq!(client.get(&format!("/v1/weft/changes/999999?token={secret}")).await.status, 404);
    agent.shutdown().await;
}

#[tokio::test]
async fn the_topology_has_each_declared_call_with_its_decision_for_those_who_may_read_it() {
    let (agent, client, _dir) = start().await;
    register(&client, &service("web", &json!([upstream("api", 5000), upstream("old-db", 5001)]))).await;
    register(&client, &service("api", &json!([upstream("db", 5002)]))).await;
    register(&client, &service("db", &json!([]))).await;
    register(&client, &json!({"Name": "db", "ID": "db-2", "Meta": {"group": "data"}, "Check": {"TTL": "1h"}})).await;
    let reads = json!([{"Action": "allow", "HTTP": {"Methods": ["GET"]}}]);
    let entries = json!([
        {"Kind": "service-defaults", "Name": "api", "Protocol": "http"},
        {"Kind": "service-resolver", "Name": "old-db", "Redirect": {"Service": "db"}},
        {"Kind": "service-intentions", "Name": "api", "Sources": [
            {"Name": "web", "Permissions": reads}, {"Name": "cron", "Action": "deny"}]},
        {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "api", "Action": "allow"}]},
    ]);
    write(&client, &entries).await;
    let of_web = token_with(&client, "web", &format!("service \"web\" {{ policy = \"read\" }} {NODES}")).await;
    let get = async |path: &str, secret: &str| client.get(&format!("/v1/weft/{path}token={secret}")).await.json();
    let services = ["Name", "Group", "Status", "Passing", "Mesh", "Protocol"];
    let calls = ["From", "To", "Upstream", "Decision", "Rule"];

    let all = get("topology?", ROOT).await;
    let wanted = ["api api passing 1 true http", "db data warning 1 true tcp", "web web passing 1 true tcp"];
    assert_eq!(lines(&all["Services"], &services), wanted);
    let wanted = [
        "api db true allow api → db",
        "cron api false deny cron → api",
        "web api true depends web → api",
        "web db true deny default policy",
    ];
    assert_eq!(lines(&all["Calls"], &calls), wanted);
    let own = get("topology?", &of_web).await;
    assert_eq!(lines(&own["Services"], &["Name"]), ["web"]);
    assert_eq!(lines(&own["Calls"], &calls), ["web api true depends web → api", "web db true null null"]);

    let counts = ["Node", "Status", "Instances", "Proxies", "ChecksCritical"];
    assert_eq!(lines(&get("nodes?", ROOT).await, &counts), ["n1 critical 5 3 1"]);
    assert_eq!(lines(&get("nodes?", &of_web).await, &counts), ["n1 passing 1 0 0"]);
    assert_eq!(get("nodes?", "").await, json!([]));
    assert_eq!(lines(&get("proxies?all&", &of_web).await["Proxies"], &["ID", "State"]), ["web-sidecar-proxy away"]);
    for (path, status) in [("web-sidecar-proxy/resources?", 403), ("api-sidecar-proxy/resources?", 404)] {
        assert_eq!(client.get(&format!("/v1/weft/proxies/n1/{path}token={of_web}")).await.status, status, "{path}");
    }
    let operator = token_with(&client, "operator", "operator = \"read\"").await;
    for (query, status) in [("", 200), ("full&", 403)] {
        let path = format!("/v1/weft/proxies/n1/web-sidecar-proxy/resources?{query}token={operator}");
        assert_eq!(client.get(&path).await.status, status, "{path}");
    }
    agent.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_resources_of_a_proxy_show_its_certificate_and_no_secret() {
    let agent = weft_server::Agent::start(crate::support::dev()).await.unwrap();
    let client = Client::of(&agent);
    register(&client, &service("web", &json!([upstream("web", 5000)]))).await;
    let entries = json!([
        {"Kind": "service-defaults", "Name": "web", "Protocol": "http"},
    ]);
    write(&client, &entries).await;
    let mut stream = Stream::open(agent.addresses().grpc.unwrap(), "web-sidecar-proxy").await;
    stream.until::<Secret>(|secrets| secrets.len() == 2).await;
    stream.quiet(Duration::from_millis(200)).await;
    let answer = client.get("/v1/weft/proxies/n1/web-sidecar-proxy/resources?full").await;
    assert!(!answer.body.contains("PRIVATE"), "{}", answer.body);
    for resource in answer.json()["Resources"].as_array().unwrap() {
        assert_eq!(resource["Body"].is_object(), resource["Type"] != "sds", "{resource:#}");
    }
    assert!(answer.body.contains("/svc/web\",\n") && answer.body.contains("NotAfter"), "{}", answer.body);
    drop(stream);
    agent.shutdown().await;
}
