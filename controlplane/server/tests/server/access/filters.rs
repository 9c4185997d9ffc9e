//! What diagnoses, proofs and the pages of gateways hide from a token.

use super::permissions::token_with_rules;
use super::*;

async fn read_with_rules(client: &Client, path: &str, rules: &str) -> support::Answer {
    let secret = token_with_rules(client, rules).await;
    let mark = if path.contains('?') { '&' } else { '?' };
    let answer = client.get(&format!("{path}{mark}token={secret}")).await;
    assert_eq!(answer.status, 200, "{rules}: {}", answer.body);
    answer
}

fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a str> {
    rows.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap()).collect()
}

#[tokio::test]
async fn a_gateway_lists_only_the_intentions_that_the_token_may_read() {
    let (_agent, client, _dir) = start().await;
    let gateway = json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}, {"Name": "pay"}]});
    as_root(&client, "PUT", "/v1/config", &gateway).await;
    for service in ["db", "pay", "unlinked"] {
        let path = format!("/v1/connect/intentions/exact?source=web&destination={service}");
        as_root(&client, "PUT", &path, &json!({"Action": "allow"})).await;
    }

    for (access, expected) in [("read", &["db", "pay"][..]), ("deny", &["db"])] {
        let rules = format!(
            r#"service_prefix "" {{ policy = "read" }} service "pay" {{ policy = "read" intentions = "{access}" }}"#
        );
        let answer = read_with_rules(&client, "/v1/internal/ui/gateway-intentions/exit", &rules).await;
        assert_eq!(column(&answer.json(), "DestinationName"), expected);
    }
}

#[tokio::test]
async fn a_diagnosis_follows_an_upstream_only_if_the_token_may_read_it_and_its_intentions() {
    let (_agent, client, _dir) = start().await;
    let proxy =
        json!({"DestinationServiceName": "web", "Upstreams": [{"DestinationName": "store", "LocalBindPort": 2}]});
    let sidecar = json!({"Kind": "connect-proxy", "Name": "web-proxy", "Port": 1, "Proxy": proxy});
    as_root(&client, "PUT", "/v1/agent/service/register", &sidecar).await;
    let redirect = json!({"Kind": "service-resolver", "Name": "store", "Redirect": {"Service": "db"}});
    as_root(&client, "PUT", "/v1/config", &redirect).await;

    for (service, intentions, is_followed) in [("read", "read", true), ("read", "deny", false), ("deny", "read", false)]
    {
        let rules = format!(
            r#"service_prefix "" {{ policy = "read" }}
            service "store" {{ policy = "{service}" intentions = "{intentions}" }}"#
        );
        let body = read_with_rules(&client, "/v1/weft/troubleshoot?from=web&to=db&wait=0s", &rules).await.body;
        assert_eq!(body.contains("web reaches db through its upstream store"), is_followed, "{rules}: {body}");
    }
}

#[tokio::test]
async fn an_unreadable_invariant_is_named_only_to_a_team_whose_writes_it_can_refuse() {
    let (_agent, client, _dir) = start().await;
    for entry in [
        json!({"Kind": "service-intentions", "Name": "shop/*", "Sources": [{"Name": "web", "Action": "deny"}]}),
        json!({"Kind": "invariant", "Name": "closed-shop", "Never": [{"From": "crawler", "To": "shop/db"}]}),
        json!({"Kind": "invariant", "Name": "closed-bank", "Never": [{"From": "crawler", "To": "bank/db"}]}),
    ] {
        as_root(&client, "PUT", "/v1/config", &entry).await;
    }
    let all = client.get(&format!("/v1/weft/prove?token={ROOT}")).await.body;
    assert!(all.contains("crawler") && all.contains("closed-bank"), "{all}");

    for (access, is_named) in [("write", true), ("read", false)] {
        let rules =
            format!(r#"namespace "shop" {{ service_prefix "" {{ policy = "write" intentions = "{access}" }} }}"#);
        let body = read_with_rules(&client, "/v1/weft/prove", &rules).await.body;
        assert_eq!(body.contains("closed-shop"), is_named, "{body}");
        assert!(!body.contains("crawler") && !body.contains("closed-bank"), "{body}");
    }
}
