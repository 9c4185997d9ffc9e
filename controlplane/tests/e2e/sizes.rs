//! A long list of permissions works in both proxies, and input that is too large is refused with its limit.

use serde_json::{Value, json};
use weft_testkit::{Agent, BuiltInProxy, Http1, Plan, Protocol, SECOND, caller, until};

/// Permission N decides about the paths N and N + 1, so that each one overlaps the next one, which has the other action.
fn alternating(count: usize) -> Value {
    let action = |number: usize| if number.is_multiple_of(2) { "allow" } else { "deny" };
    (0..count).map(|at| json!({"Action": action(at), "HTTP": {"PathRegex": format!("/({at}|{})", at + 1)}})).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_of_many_alternating_permissions_decides() {
    for plan in [Plan::of(Protocol::Http), Plan::of(Protocol::Http).denying().with_built_in(BuiltInProxy::Both)] {
        let mesh = plan.start().await;
        mesh.agent.permit("web", "api", &alternating(120)).await;
        let status =
            async |path: usize| Http1::to(mesh.upstream).get(&format!("/{path}")).await.map(|reply| reply.status);
        until("the permissions apply", 5 * SECOND, async || status(1).await == Ok(200) && status(2).await == Ok(403))
            .await;
        for path in 1..=120 {
            assert_eq!(status(path).await, Ok(if path % 2 == 1 { 200 } else { 403 }), "/{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn input_beyond_a_limit_is_refused_with_the_limit() {
    let agent = Agent::standalone(&[]).await;
    let upstreams: Value =
        (0..2049).map(|at| json!({"DestinationName": format!("s{at}"), "LocalBindPort": 30_000 + at})).collect();
    let keys: Value = (0..513).map(|at| (format!("key{at}"), at)).collect();
    let filter = format!("/v1/catalog/nodes?filter={}", ["Node+matches+a"; 33].join("+or+"));
    let patterns = ["Service.ID matches a"; 33].join(" or ");
    let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Config": keys});
    let proxy = json!({"DestinationServiceName": "web", "Upstreams": upstreams});
    let sidecar = json!({"Kind": "connect-proxy", "Service": "p", "Port": 1, "Proxy": proxy});
    let exact = "/v1/connect/intentions/exact?source=a&destination=b";
    for (method, path, body, limit) in [
        ("PUT", "/v1/agent/service/register", caller("web", 21000, &upstreams), 2048),
        ("PUT", "/v1/catalog/register", json!({"Node": "n", "Address": "127.0.0.2", "Service": sidecar}), 2048),
        ("PUT", "/v1/txn", json!([{"Service": {"Verb": "set", "Node": "n", "Service": sidecar}}]), 2048),
        ("PUT", "/v1/txn", json!([{"Config": {"Verb": "set", "Entry": defaults}}]), 512),
        ("PUT", "/v1/config", defaults.clone(), 512),
        (
            "PUT",
            "/v1/config",
            json!({"Kind": "service-resolver", "Name": "a", "Subsets": {"v": {"Filter": patterns}}}),
            32,
        ),
        ("PUT", exact, json!({"Permissions": alternating(1025)}), 1024),
        ("GET", &filter, Value::Null, 32),
    ] {
        let reply = agent.send(method, path, body.to_string()).await;
        let text = reply.text();
        assert!(text.contains(&format!("has {} ", limit + 1)) && text.contains(&format!("at most {limit} ")), "{text}");
        assert_eq!(reply.status, if path == "/v1/txn" { 409 } else { 400 }, "{text}");
    }

    // Each of the permissions that deny repeats the long one.
    let permission = |action, path: String| json!({"Action": action, "HTTP": {"PathExact": path}});
    let long = std::iter::once(permission("allow", "/a".repeat(15_000)));
    let repeating: Value = long.chain((0..200).map(|at| permission("deny", format!("/{at}")))).collect();
    let text = agent.send("PUT", exact, json!({"Permissions": repeating}).to_string()).await.text();
    assert!(text.contains("bytes of compiled rules") && text.contains("at most 4194304 "), "{text}");

    let mut unknown: Value = (0..5000).map(|at| (format!("key{at}"), 1)).collect();
    (unknown["Kind"], unknown["Name"]) = (json!("service-defaults"), json!("a"));
    for body in [unknown, json!({"Kind": "é".repeat(100_000)})] {
        let reply = agent.send("PUT", "/v1/config", body.to_string()).await;
        assert!(reply.status == 400 && reply.text().len() <= 32 * 1024, "{} {}", reply.status, reply.text().len());
    }
}
