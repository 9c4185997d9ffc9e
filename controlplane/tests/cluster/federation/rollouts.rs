//! Writes of policy in a federation: what they may contain, and which proxies of other datacenters their reports name.

use serde_json::{Value, json};

use super::{ACLS, defaults, federation, ok, send, status, until};

#[tokio::test(flavor = "multi_thread")]
async fn another_datacenter_names_only_the_proxies_that_the_token_may_read_there() {
    let cluster = federation(2, ACLS).await;
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    let proxy = json!({"Kind": "connect-proxy", "Name": "absent-proxy", "Port": 1, "Proxy": {"DestinationServiceName": "api", "LocalServicePort": 2}});
    ok(dc2, "PUT", "/v1/agent/service/register", &proxy).await;

    ok(dc1, "PUT", "/v1/connect/intentions/exact?source=web&destination=api", &json!({"Action": "allow"})).await;
    let entry = ok(dc1, "GET", "/v1/config/service-intentions/api", &Value::Null).await;
    let path = format!("/v1/weft/changes/{}", entry["ModifyIndex"]);
    until(dc1, &path, |report| report.to_string().contains("absent-proxy")).await;

    for (name, rule, is_local, is_named) in [
        ("operator", r#"operator = "read""#, false, true),
        ("nodes", r#"node_prefix "" { policy = "read" }"#, false, true),
        ("services", "", false, false),
        ("local", r#"operator = "read""#, true, false),
    ] {
        let rules = format!(r#"service_prefix "" {{ policy = "read" }} {rule}"#);
        ok(dc1, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules})).await;
        let token = ok(dc1, "PUT", "/v1/acl/token", &json!({"Local": is_local, "Policies": [{"Name": name}]})).await;
        let secret = token["SecretID"].as_str().unwrap();
        if !is_local {
            until(dc2, &format!("/v1/acl/token/self?token={secret}"), Value::is_object).await;
        }

        let report = ok(dc1, "GET", &format!("{path}?token={secret}"), &Value::Null).await.to_string();
        assert_eq!(report.contains("absent-proxy"), is_named, "{name}: {report}");
        assert!(report.contains(r#""Concerned":1"#), "{name}: {report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_refuses_a_transaction_of_config_entries_and_keys() {
    let cluster = federation(2, "").await;
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    let ops =
        json!([{"Config": {"Verb": "set", "Entry": defaults("api", "http")}}, {"KV": {"Verb": "set", "Key": "key"}}]);

    let (code, text) = send(dc2, "PUT", "/v1/txn", &ops).await;
    assert!(code == 400 && text.contains("Config entries belong to the primary"), "{code} {text}");
    assert_eq!([status(dc1, "/v1/kv/key").await, status(dc2, "/v1/kv/key").await], [404, 404]);

    ok(dc1, "PUT", "/v1/txn", &ops).await;
}
