//! Intentions for TCP services: connections of denied callers are closed within a second after the write.

use serde_json::json;
use weft_testkit::{BackgroundCalls, Line, Plan, Protocol, SECOND, closing_tcp, print_times, tcp, until_ok};

#[tokio::test]
async fn deny_and_allow_reach_traffic_within_a_second() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let mut times = Vec::new();
    for _ in 0..10 {
        mesh.agent.intend("web", "api", "deny").await;
        times.push(until_ok("the denied call is closed", SECOND, async || closing_tcp(mesh.upstream).await).await.1);
        mesh.agent.intend("web", "api", "allow").await;
        times.push(until_ok("the allowed call succeeds", SECOND, async || tcp(mesh.upstream).await).await.1);
    }
    print_times("TCP", times);
}

#[tokio::test]
async fn denied_connections_never_reach_the_backend() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    mesh.agent.intend("web", "api", "deny").await;
    until_ok("the denied call is closed", SECOND, async || closing_tcp(mesh.upstream).await).await;
    let seen = mesh.api.backend.seen();
    for _ in 0..50 {
        closing_tcp(mesh.upstream).await.unwrap();
    }
    assert_eq!(mesh.api.backend.seen(), seen);
}

#[tokio::test]
async fn exact_names_take_precedence_over_wildcards() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let agent = &mesh.agent;
    let port = mesh.upstream;
    agent.intend("*", "api", "deny").await;
    until_ok("the wildcard source denies", SECOND, async || closing_tcp(port).await).await;
    agent.intend("web", "api", "allow").await;
    until_ok("the exact source allows", SECOND, async || tcp(port).await).await;
    agent.intend("*", "api", "allow").await;
    agent.intend("web", "api", "deny").await;
    until_ok("the exact source denies", SECOND, async || closing_tcp(port).await).await;
    agent.forget_intention("web", "api").await;
    until_ok("the wildcard source allows", SECOND, async || tcp(port).await).await;
    agent.intend("*", "*", "deny").await;
    until_ok("the exact destination allows", SECOND, async || tcp(port).await).await;
    agent.forget_intention("*", "api").await;
    until_ok("the wildcard destination denies", SECOND, async || closing_tcp(port).await).await;
}

#[tokio::test]
async fn intentions_of_other_services_do_not_affect_calls() {
    let mesh = Plan::of(Protocol::Tcp).with_all_stats().start().await;
    let background = BackgroundCalls::tcp(mesh.upstream);
    for round in 0..20 {
        let action = if round % 2 == 0 { "deny" } else { "allow" };
        mesh.agent.intend("someone", "api", action).await;
        if let Err(error) = mesh.call().await {
            let causes = "fail|missing|denied|error|no_filter|none_healthy|not_ready";
            let mut stats = [mesh.web.stats(causes).await, mesh.api.envoy.stats(causes).await];
            stats.iter_mut().for_each(|all| all.retain(|_, count| *count > 0));
            panic!("round {round}: {error}; the proxies have counted {stats:?}");
        }
    }
    background.end_after(50).await.assert_none_failed();
}

/// HTTP permissions cannot be evaluated for TCP, so an intention with permissions must deny all connections.
#[tokio::test]
async fn http_permissions_deny_a_tcp_caller() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let allow_all = json!([{ "Action": "allow", "HTTP": { "PathPrefix": "/" } }]);
    let path = "/v1/connect/intentions/exact?source=web&destination=api";
    let reply = mesh.agent.send("PUT", path, json!({ "Permissions": allow_all }).to_string()).await;
    if reply.status == 200 {
        until_ok("the connection is closed", SECOND, async || closing_tcp(mesh.upstream).await).await;
    } else {
        assert!(reply.text().contains("protocol"), "{} {}", reply.status, reply.text());
    }
}

/// Established connections of a denied caller are closed at the end of the drain time.
#[tokio::test]
async fn an_open_connection_is_closed_when_its_caller_is_denied() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let mut open = Line::open(mesh.upstream).await.unwrap();
    assert_eq!(open.exchange("one").await.unwrap(), "api-1 one");
    mesh.agent.intend("web", "api", "deny").await;
    until_ok("the denied call is closed", SECOND, async || closing_tcp(mesh.upstream).await).await;
    until_ok("the open connection is closed", 2 * SECOND, async || match open.exchange("two").await {
        Err(_) => Ok(()),
        answer => Err(format!("{answer:?}")),
    })
    .await;
}

#[tokio::test]
async fn with_default_deny_only_an_intention_allows_calls() {
    let mesh = Plan::of(Protocol::Tcp).denying().start().await;
    mesh.agent.forget_intention("web", "api").await;
    until_ok("the call without an intention is closed", SECOND, async || closing_tcp(mesh.upstream).await).await;
    assert!(!mesh.agent.check("web", "api").await);
    mesh.agent.intend("*", "api", "allow").await;
    until_ok("the intention allows the call", SECOND, async || tcp(mesh.upstream).await).await;
}
