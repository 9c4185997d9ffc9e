//! The secrets and lifetimes that a new ACL token may have, and how tokens are cloned, expanded and deleted.

use weft_model::acl::Token;

use super::*;

const TOKEN: &str = "/v1/acl/token";
const RESERVED: &str = "00000000-0000-0000-0000-000000000007";

#[tokio::test]
async fn a_chosen_secret_must_be_a_uuid_that_is_not_reserved() {
    let flags = Flags { hcl: vec!["acl { enabled = true }".to_owned()], ..Flags::ephemeral() };
    let (_agent, client) = start_with(&flags).await;

    for secret in ["password", RESERVED] {
        let answer = client.call("PUT", "/v1/acl/bootstrap", &json!({"BootstrapSecret": secret}).to_string()).await;
        assert_eq!((answer.status, answer.body.as_str()), (400, "Bad request: BootstrapSecret must be a UUID"));
    }
    assert_eq!(client.put("/v1/acl/bootstrap", &json!({"BootstrapSecret": ROOT})).await.json()["SecretID"], ROOT);

    for (secret, reason) in [("password", "SecretID is not a valid UUID"), (RESERVED, "are reserved")] {
        assert_refused(&client, "PUT", TOKEN, &json!({"SecretID": secret}), reason).await;
    }
    assert_eq!(token(&client, json!({"SecretID": ABSENT})).await, ABSENT);
}

#[tokio::test]
async fn a_lifetime_that_is_a_number_counts_nanoseconds() {
    const MINUTE: i64 = 60_000_000_000;
    let (_agent, client, _dir) = start().await;

    let created = as_root(&client, "PUT", TOKEN, &json!({"ExpirationTTL": MINUTE})).await;
    assert!(created["ExpirationTime"].is_string(), "{created}");
    let unlimited = as_root(&client, "PUT", TOKEN, &json!({"ExpirationTTL": 0})).await;
    assert_eq!(unlimited["ExpirationTime"], Value::Null);

    for (lifetime, reason) in [(MINUTE - 1, "less than 1m0s"), (-MINUTE, "'-1m0s' should be > 0")] {
        assert_refused(&client, "PUT", TOKEN, &json!({"ExpirationTTL": lifetime}), reason).await;
    }
}

#[tokio::test]
async fn the_anonymous_token_cannot_be_cloned() {
    let (_agent, client, _dir) = start().await;
    token(&client, json!({"AccessorID": ACCESSOR})).await;
    as_root(&client, "PUT", &format!("{TOKEN}/{ACCESSOR}/clone"), &json!({})).await;

    let path = format!("{TOKEN}/{}/clone", Token::ANONYMOUS);
    assert_refused(&client, "PUT", &path, &json!({}), "Cannot clone the anonymous token").await;
}

#[tokio::test]
async fn a_token_cannot_delete_itself() {
    let (_agent, client, _dir) = start().await;
    let secret = token(&client, json!({"AccessorID": ACCESSOR, "Policies": [{"Name": "global-management"}]})).await;
    let path = format!("{TOKEN}/{ACCESSOR}");
    let as_itself = format!("{path}?token={secret}");

    let refused = client.call("DELETE", &as_itself, "").await;
    assert_eq!(refused.body, "Deletion of the request's authorization token is not permitted");
    assert_eq!(client.get(&as_itself).await.status, 200);

    as_root(&client, "DELETE", &path, &Value::Null).await;
    assert_eq!(client.get(&as_itself).await.body, "ACL not found");
}

#[tokio::test]
async fn an_expanded_token_has_its_own_policies_and_those_of_its_roles_once() {
    let (_agent, client, _dir) = start().await;
    let rules = |name: &str| format!(r#"key "{name}" {{ policy = "read" }}"#);
    for name in ["both", "inherited", "own", "unrelated"] {
        as_root(&client, "PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules(name)})).await;
    }
    let role = json!({"Name": "team", "Policies": [{"Name": "inherited"}, {"Name": "both"}]});
    let role = as_root(&client, "PUT", "/v1/acl/role", &role).await;
    let policies = json!([{"Name": "both"}, {"Name": "own"}]);
    let secret =
        token(&client, json!({"AccessorID": ACCESSOR, "Policies": policies, "Roles": [{"Name": "team"}]})).await;
    let path = format!("{TOKEN}/{ACCESSOR}?token={ROOT}");
    assert!(!client.get(&path).await.body.contains("Expanded"));

    let answer = client.get(&format!("{path}&expanded=true")).await;
    let expanded = answer.json();
    let policies = expanded["ExpandedPolicies"].as_array().unwrap();
    let mut found = Vec::from_iter(policies.iter().map(|policy| policy["Rules"].as_str().unwrap()));
    found.sort_unstable();

    assert_eq!(found, ["both", "inherited", "own"].map(rules));
    assert_eq!(expanded["ExpandedRoles"], json!([role]));
    assert_eq!(expanded["AgentACLDefaultPolicy"], "deny");
    assert_eq!(expanded["AgentACLDownPolicy"], "extend-cache");
    assert_eq!(expanded["ResolvedByAgent"], "n1");
    assert!(!answer.body.contains(&secret));
}

#[tokio::test]
async fn an_agent_reports_the_policies_of_its_acls_and_not_that_of_intentions() {
    let mut flags = flags_with(r#"down_policy = "deny""#);
    flags.hcl.push(r#"default_intention_policy = "allow""#.to_owned());
    let (_agent, client) = start_with(&flags).await;
    token(&client, json!({"AccessorID": ACCESSOR})).await;

    let expanded = client.get(&format!("{TOKEN}/{ACCESSOR}?token={ROOT}&expanded=true")).await.json();
    assert_eq!(expanded["AgentACLDefaultPolicy"], "deny");
    assert_eq!(expanded["AgentACLDownPolicy"], "deny");

    let agent = client.get(&format!("/v1/agent/self?token={ROOT}")).await.json();
    assert_eq!(agent["DebugConfig"]["ACLDefaultPolicy"], "deny");
}
