//! Permissions that the table of endpoints does not show: those of proxies, of key lists and of the web UI's questions.

use super::*;

const AUTHORIZE: &str = "/v1/internal/acl/authorize";

pub(super) async fn token_with_rules(client: &Client, rules: &str) -> String {
    let name = format!("rules-{}", uuid::Uuid::new_v4());
    as_root(client, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules})).await;
    token(client, json!({"Policies": [{"Name": name}]})).await
}

#[tokio::test]
async fn the_token_of_a_proxy_reads_only_what_a_proxy_needs_to_start() {
    let (_agent, client, _dir) = start().await;
    as_root(&client, "PUT", "/v1/agent/service/register", &json!({"Name": "web"})).await;
    as_root(&client, "PUT", "/v1/config", &json!({"Kind": "proxy-defaults", "Name": "global"})).await;
    as_root(&client, "PUT", "/v1/config", &json!({"Kind": "service-defaults", "Name": "web"})).await;
    let grants =
        json!({"Policies": [{"Name": "global-management"}], "TemplatedPolicies": [{"TemplateName": "weft/proxy"}]});
    let proxy = token(&client, grants).await;

    for path in [
        "acl/token/self",
        "agent/self",
        "agent/xds",
        "agent/services",
        "agent/service/web",
        "catalog/node-services/n1",
        "config/proxy-defaults/global",
        "weft/report-interval",
        // This endpoint needs no token.
        "status/leader",
    ] {
        let answer = client.get(&format!("/v1/{path}?token={proxy}")).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
    }

    for (verb, path) in [
        ("GET", "acl/tokens"),
        ("GET", "catalog/services"),
        ("GET", "health/service/web"),
        ("GET", "config/proxy-defaults"),
        ("GET", "config/service-defaults/web"),
        ("DELETE", "config/proxy-defaults/global"),
        ("PUT", "agent/service/deregister/web"),
        ("PUT", "kv/key"),
    ] {
        let refused = client.call(verb, &format!("/v1/{path}?token={proxy}"), "").await;
        assert_eq!(refused.status, 403, "{verb} {path}");
        assert!(refused.body.contains("weft/proxy can only run a proxy"), "{verb} {path}: {}", refused.body);
        assert_eq!(client.call(verb, &format!("/v1/{path}?token={ROOT}"), "").await.status, 200, "{verb} {path}");
    }
}

#[tokio::test]
async fn listing_keys_needs_the_list_permission_only_with_the_key_list_policy() {
    for (is_enabled, status_of_reader) in [(false, 200), (true, 403)] {
        let (_agent, client) = start_with(&flags_with(&format!("enable_key_list_policy = {is_enabled}"))).await;
        let rules = r#"key_prefix "read/" { policy = "read" } key_prefix "list/" { policy = "list" }"#;
        let secret = token_with_rules(&client, rules).await;
        for key in ["read/a", "list/a"] {
            as_root(&client, "PUT", &format!("/v1/kv/{key}"), &json!(1)).await;
        }

        for (path, status) in [
            ("read/a?raw", 200),
            ("read/?keys", status_of_reader),
            ("read/?recurse", status_of_reader),
            ("list/?keys", 200),
            ("list/?recurse", 200),
        ] {
            let answer = client.get(&format!("/v1/kv/{path}&token={secret}")).await;
            assert_eq!(answer.status, status, "{path}: {}", answer.body);
            assert_eq!(answer.body.contains("key:list"), status == 403, "{path}: {}", answer.body);
        }
    }
}

#[tokio::test]
async fn a_reading_transaction_with_a_denied_operation_returns_no_results() {
    let (_agent, client, _dir) = start().await;
    let secret = token_with_rules(&client, r#"key "own" { policy = "read" }"#).await;
    for key in ["own", "other"] {
        as_root(&client, "PUT", &format!("/v1/kv/{key}"), &json!(1)).await;
    }
    let read_with_check = async |key: &str| {
        let operations = json!([{"KV": {"Verb": "get", "Key": "own"}}, {"KV": {"Verb": "check-session", "Key": key}}]);
        client.call("PUT", &format!("/v1/txn?token={secret}"), &operations.to_string()).await
    };

    let allowed = read_with_check("own").await;
    assert_eq!(allowed.status, 200, "{}", allowed.body);

    let denied = read_with_check("other").await;
    assert_eq!(denied.status, 409);
    assert!(denied.body.contains("Permission denied"), "{}", denied.body);
    assert_eq!(denied.json()["Errors"][0]["OpIndex"], 1);
    assert_eq!(denied.json()["Results"], Value::Null);
}

#[tokio::test]
async fn questions_about_permissions_are_answered_from_the_rules_of_the_token() {
    let (_agent, client, _dir) = start().await;
    let rules = r#"operator = "read" key "a" { policy = "list" } key "b" { policy = "read" }
        service "web" { policy = "read" intentions = "write" }"#;
    let path = format!("{AUTHORIZE}?token={}", token_with_rules(&client, rules).await);

    for (resource, namespace, segment, access, is_allowed) in [
        ("operator", "", "", "read", true),
        ("operator", "", "", "write", false),
        ("acl", "", "", "read", false),
        ("key", "", "a", "list", true),
        ("key", "", "a", "write", false),
        ("key", "", "b", "list", false),
        ("key", "", "c", "read", false),
        ("service", "", "", "read", true),
        ("service", "", "web", "read", true),
        ("service", "", "web", "write", false),
        ("service", "team", "web", "read", false),
        ("intention", "", "web", "write", true),
        ("intention", "", "db", "read", false),
        ("intention", "team", "web", "write", false),
    ] {
        let questions = json!([{"Resource": resource, "Namespace": namespace, "Segment": segment, "Access": access}]);
        let answer = client.call("POST", &path, &questions.to_string()).await;
        assert_eq!(answer.json()[0]["Allow"], is_allowed, "{questions}");
    }
}

#[tokio::test]
async fn invalid_or_too_many_questions_about_permissions_are_refused() {
    let (_agent, client, _dir) = start().await;
    let question = json!({"Resource": "acl", "Access": "read"});
    let repeated = |count| Value::Array(vec![question.clone(); count]);
    assert_eq!(as_root(&client, "POST", AUTHORIZE, &repeated(64)).await.as_array().unwrap().len(), 64);

    for (body, reason) in [
        (repeated(65), "more than 64 authorizations"),
        (json!({}), "expected a list"),
        (json!([{"Resource": "acl", "Access": "deny"}]), "Invalid access level"),
        (json!([{"Resource": "disk", "Access": "read"}]), "Invalid ACL resource"),
    ] {
        assert_refused(&client, "POST", AUTHORIZE, &body, reason).await;
    }
}
