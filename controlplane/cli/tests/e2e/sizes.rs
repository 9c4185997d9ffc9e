//! A long list of permissions works in both proxies, and input that is too large is refused with its limit.

use serde_json::{Value, json};
use weft_testkit::{Agent, Http1, OwnProxy, Plan, Protocol, SECOND, caller, until};

/// Permission N decides about the paths N and N + 1, so that each one overlaps the next one, which has the other action.
fn alternating(count: usize) -> Value {
    let action = |number: usize| if number.is_multiple_of(2) { "allow" } else { "deny" };
    (0..count).map(|at| json!({"Action": action(at), "HTTP": {"PathRegex": format!("/({at}|{})", at + 1)}})).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_of_many_alternating_permissions_decides() {
    for plan in [Plan::of(Protocol::Http), Plan::of(Protocol::Http).denying().with_own(OwnProxy::Both)] {
        let mesh = plan.start().await;
        mesh.agent.permit("web", "api", &alternating(100)).await;
        let status =
            async |path: usize| Http1::to(mesh.upstream).get(&format!("/{path}")).await.map(|reply| reply.status);
        until("the permissions apply", 5 * SECOND, async || status(1).await == Ok(200) && status(2).await == Ok(403))
            .await;
        for path in 1..=100 {
            assert_eq!(status(path).await, Ok(if path % 2 == 1 { 200 } else { 403 }), "/{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn input_beyond_a_limit_is_refused_with_the_limit() {
    let agent = Agent::standalone(&[]).await;
    let upstreams =
        (0..2049).map(|at| json!({"DestinationName": format!("s{at}"), "LocalBindPort": 30_000 + at})).collect();
    let keys: Value = (0..513).map(|at| (format!("key{at}"), at)).collect();
    let filter = format!("/v1/catalog/nodes?filter={}", ["Node+matches+a"; 33].join("+or+"));
    for (method, path, body, limit) in [
        ("PUT", "/v1/agent/service/register", caller("web", 21000, &upstreams), 2048),
        ("PUT", "/v1/config", json!({"Kind": "proxy-defaults", "Name": "global", "Config": keys}), 512),
        ("PUT", "/v1/connect/intentions/exact?source=a&destination=b", json!({"Permissions": alternating(1025)}), 1024),
        ("GET", &filter, Value::Null, 32),
    ] {
        let text = agent.send(method, path, body.to_string()).await.text();
        assert!(text.contains(&format!("has {} ", limit + 1)) && text.contains(&format!("at most {limit} ")), "{text}");
    }
}
