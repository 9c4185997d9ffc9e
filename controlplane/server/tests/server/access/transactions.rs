//! Transactions that are refused as a whole, for their form or their size.

use super::*;

#[tokio::test]
async fn a_malformed_operation_keeps_the_others_from_being_written() {
    let (_agent, client, _dir) = start().await;
    let write = json!({"KV": {"Verb": "set", "Key": "key"}});
    let refused = async |query: &str, ops: Value, status: u16, reason: &str| {
        let answer = client.call("PUT", &format!("/v1/txn?token={ROOT}{query}"), &ops.to_string()).await;
        assert!(answer.status == status && answer.body.contains(reason), "{reason}: {} {}", answer.status, answer.body);
        assert_eq!(client.get(&format!("/v1/kv/key?token={ROOT}")).await.status, 404, "{reason}");
    };

    let entry = json!({"Kind": "service-defaults", "Name": "web"});
    for (op, status, reason) in [
        (json!({"KV": write["KV"], "Node": {"Verb": "get"}}), 400, "only one of KV, Node, Service and Check"),
        (json!({"KV": write["KV"], "Config": {"Verb": "set", "Entry": entry}}), 400, "with Config must not have KV"),
        (json!({"KV": {"Verb": "set", "Key": "key", "Namespace": "shop"}}), 400, "keys have no namespaces"),
        (json!({"KV": {"Verb": "unlock", "Key": "key", "Session": "none"}}), 409, "lock isn't held"),
        (json!({"KV": {"Verb": "check-session", "Key": "key", "Session": "none"}}), 409, "is not a session ID"),
        (json!({"Node": {"Verb": "set", "Node": {"Address": "127.0.0.2"}}}), 409, "Must provide node"),
        (json!({"Node": {"Verb": "set", "Node": {"Node": "n2", "ID": "short"}}}), 409, "node ID"),
        (json!({"Service": {"Verb": "put", "Node": "n1", "Service": {"Service": "web"}}}), 409, "unknown Service verb"),
        (json!({"Config": {"Verb": "put", "Entry": entry}}), 409, "unknown Config verb"),
    ] {
        refused("", json!([write, op]), status, reason).await;
    }
    refused("&dry-run", json!([write]), 400, "Config operations only").await;
    refused("", Value::Array(vec![write.clone(); 129]), 413, "too many operations (129 > 128)").await;

    as_root(&client, "PUT", "/v1/txn", &Value::Array(vec![write; 128])).await;
    assert_eq!(client.get(&format!("/v1/kv/key?token={ROOT}")).await.status, 200);
}

#[tokio::test]
async fn the_size_limit_of_values_applies_in_a_transaction() {
    let mut flags = flags_with("");
    flags.hcl.push("limits { kv_max_value_size = 3072 }".to_owned());
    let (_agent, client) = start_with(&flags).await;
    let write = |base64: &str| json!([{"KV": {"Verb": "set", "Key": "key", "Value": base64}}]);
    let largest = "AAAA".repeat(1024);

    as_root(&client, "PUT", "/v1/txn", &write(&largest)).await;
    assert_refused(&client, "PUT", "/v1/txn", &write(&format!("{largest}AA==")), "too large (3073 > 3072 bytes)").await;
}
