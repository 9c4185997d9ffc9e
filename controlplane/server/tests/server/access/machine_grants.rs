//! Which services a group of machines may be granted, and which group tokens are refused.

use super::auth_methods::kubernetes_method;
use super::*;

const GROUPS: &str = "/v1/weft/group-tokens";
const GRANTS: &str = "/v1/weft/machine-services";

#[tokio::test]
async fn a_grant_adds_services_to_one_group_and_changes_the_kind_of_none() {
    let (_agent, client) = start_with(&flags_with("")).await;
    as_root(&client, "POST", GROUPS, &json!({"Group": "edge", "Gateways": {"cache": "mesh-gateway"}})).await;
    as_root(&client, "POST", GROUPS, &json!({"Group": "web", "Services": ["web"]})).await;
    let numbered = |count: usize| Vec::from_iter((0..count).map(|number| format!("service-{number}")));

    as_root(&client, "POST", GRANTS, &json!({"Group": "web", "Services": ["cache", "web"]})).await;
    for (grant, reason) in [
        (json!({"Group": "web", "Gateways": {"web": "mesh-gateway"}}), "web is already granted as another kind"),
        (json!({"Group": "web", "Gateways": {"db": "connect-proxy"}}), "Gateways: expected one of"),
        (json!({"Group": "web", "Services": ["db"], "Gateways": {"db": "mesh-gateway"}}), "db is in Services too"),
        (json!({"Group": "web", "Services": numbered(255)}), "at most 256 for a machine, found 257"),
        (json!({"Group": "web", "Services": numbered(257)}), "at most 256, found 257"),
        (json!({"Group": "web"}), "at least one service"),
        (json!({"Group": "other", "Services": ["db"]}), "No group has the name other"),
        (json!({"Group": "web", "Node": "web-1", "Services": ["db"]}), "either Node or Group"),
        (json!({"Services": ["db"]}), "either Node or Group"),
    ] {
        assert_refused(&client, "POST", GRANTS, &grant, reason).await;
    }

    let groups = client.get(&format!("{GROUPS}?token={ROOT}")).await.json();
    assert_eq!(groups[0]["Services"], json!(["cache"]));
    assert_eq!(groups[1]["Services"], json!(["cache", "web"]));

    as_root(&client, "POST", GRANTS, &json!({"Group": "web", "Services": numbered(254)})).await;
}

#[tokio::test]
async fn no_group_may_cover_the_name_of_a_server() {
    let (_agent, client) = start_with(&Flags { node: Some("Control-1".into()), ..flags_with("") }).await;
    client.until_node("Control-1", ROOT).await;
    as_root(&client, "PUT", "/v1/catalog/register", &json!({"Node": "web-1", "Address": "127.0.0.2"})).await;

    for group in ["web", "con"] {
        as_root(&client, "POST", GROUPS, &json!({"Group": group})).await;
    }
    assert_refused(&client, "POST", GROUPS, &json!({"Group": "control"}), "begins with control-").await;
}

#[tokio::test]
async fn a_group_that_admits_by_jwt_needs_a_selector() {
    let (_agent, client) = start_with(&flags_with("")).await;
    as_root(&client, "PUT", "/v1/acl/auth-method", &kubernetes_method()).await;
    let group = |selector: &str| json!({"Group": "web", "JWT": {"AuthMethod": "pods", "Selector": selector}});

    for selector in ["", " "] {
        assert_refused(&client, "POST", GROUPS, &group(selector), "expected a condition on the claims").await;
    }

    let selector = "serviceaccount.namespace == shop";
    as_root(&client, "POST", GROUPS, &group(selector)).await;
    assert_eq!(client.get(&format!("{GROUPS}?token={ROOT}")).await.json()[0]["JWT"]["Selector"], selector);
}

#[tokio::test]
async fn join_tokens_need_acls() {
    let (_secured_agent, secured) = start_with(&flags_with("")).await;
    let (_open_agent, open) = start_with(&support::joinable()).await;

    for (path, body) in [(GROUPS, json!({"Group": "web"})), ("/v1/weft/machines", json!({"Node": "db-1"}))] {
        as_root(&secured, "POST", path, &body).await;
        assert_refused(&open, "POST", path, &body, "join tokens of machines need ACLs").await;
    }
}

#[tokio::test]
async fn at_most_1024_group_tokens_are_valid_at_a_time() {
    let (_agent, client) = start_with(&flags_with("")).await;
    let group = json!({"Group": "web"});
    for _ in 0..32 {
        futures::future::join_all((0..32).map(|_| as_root(&client, "POST", GROUPS, &group))).await;
    }

    assert_refused(&client, "POST", GROUPS, &json!({"Group": "db"}), "there are 1024 group tokens already").await;
}
