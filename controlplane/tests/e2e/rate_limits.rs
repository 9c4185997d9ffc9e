//! Rate limits in real proxies. Each test compares the number of allowed requests with the time that they took.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weft_testkit::{BuiltInProxy, Http1, Mesh, Plan, Protocol, SECOND, until_ok};

async fn write_limits(mesh: &Mesh, limits: &Value) {
    let entry = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "RateLimits": limits });
    mesh.agent.write_config(&entry).await;
}

/// Sends a request, and returns whether the limits allow it.
async fn is_allowed(client: &mut Http1, path: &str, user: &str) -> bool {
    let reply = client.send("GET", path, &[("x-user", user)]).await.unwrap();
    assert!(matches!(reply.status, 200 | 429), "{reply:?}");
    assert_eq!(reply.header("retry-after"), (reply.status == 429).then_some("1"));
    reply.status == 200
}

/// Waits until a limit refuses one of the requests to this path.
async fn until_limited(client: &mut Http1, path: &str) {
    until_ok("a request is refused", 2 * SECOND, async || {
        // The pauses between probes alone would keep the requests below the limit.
        for _ in 0..50 {
            if !is_allowed(client, path, "first").await {
                return Ok(());
            }
        }
        Err("50 requests in a row were allowed".to_owned())
    })
    .await;
}

/// Waits until no limit refuses a request.
async fn until_unlimited(client: &mut Http1) {
    until_ok("50 requests in a row are allowed", 2 * SECOND, async || {
        for sent in 0..50 {
            if !is_allowed(client, "/", "").await {
                return Err(format!("refused after {sent} requests"));
            }
        }
        Ok(())
    })
    .await;
}

/// The largest number of requests that a limit allows within this time.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn most(per_second: u32, burst: u32, time: Duration) -> u32 {
    burst + (f64::from(per_second) * time.as_secs_f64()).ceil() as u32
}

async fn limits_hold(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let path = json!({ "PathPrefix": "/limited", "RequestsPerSecond": 10 });
    write_limits(
        &mesh,
        &json!({
            "InstanceLevel": { "RequestsPerSecond": 100_000, "Routes": [path] },
            "Headers": [{ "Name": "X-User", "RequestsPerSecond": 1, "RequestsMaxBurst": 2 }],
        }),
    )
    .await;
    let mut client = Http1::to(mesh.upstream);
    until_limited(&mut client, "/").await;

    // Each user has a bucket of its own, also if there are many.
    let begun = Instant::now();
    let mut allowed = 0;
    for _ in 0..3 {
        for user in 0..1000 {
            allowed += u32::from(is_allowed(&mut client, "/", &format!("user {user}")).await);
        }
    }
    assert!((2000..=1000 * most(1, 2, begun.elapsed())).contains(&allowed), "{allowed} in {:?}", begun.elapsed());

    // New route tables, which contain the intentions, do not fill the buckets again.
    let begun = Instant::now();
    let mut allowed = 0;
    let mut sent = 0_u32;
    for change in 0..20 {
        mesh.agent.intend(&format!("other-{change}"), "api", "deny").await;
        let until = Instant::now() + Duration::from_millis(100);
        while Instant::now() < until {
            sent += 1;
            allowed += u32::from(is_allowed(&mut client, "/limited", &format!("visitor {sent}")).await);
        }
    }
    assert!((10..=most(10, 10, begun.elapsed())).contains(&allowed), "{allowed} of {sent} in {:?}", begun.elapsed());
    assert!(sent > allowed);
}

#[tokio::test]
async fn envoy_limits_requests() {
    limits_hold(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_limits_requests() {
    limits_hold(BuiltInProxy::Both).await;
}

async fn callers_are_limited(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let mut client = Http1::to(mesh.upstream);
    let callers = |named: &str| {
        json!({ "Callers": [
            { "Name": named, "RequestsPerSecond": 5 },
            { "Name": "*", "RequestsPerSecond": 100_000 },
        ] })
    };
    write_limits(&mesh, &callers("web")).await;
    until_limited(&mut client, "/").await;
    // The limit of another service does not apply to `web`.
    write_limits(&mesh, &callers("other")).await;
    until_unlimited(&mut client).await;
}

#[tokio::test]
async fn envoy_limits_callers() {
    callers_are_limited(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_limits_callers() {
    callers_are_limited(BuiltInProxy::Both).await;
}

/// A limit holds for all instances together.
async fn instances_share_a_limit(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let second = mesh.add_instance("api-2").await;
    // The default policy would avoid an instance whose responses were slow.
    let in_turn = json!({ "Kind": "service-resolver", "Name": "api", "LoadBalancer": { "Policy": "round_robin" } });
    mesh.agent.write_config(&in_turn).await;
    write_limits(&mesh, &json!({ "Shared": { "RequestsPerSecond": 20 } })).await;
    let mut client = Http1::to(mesh.upstream);
    until_limited(&mut client, "/").await;
    let seen = || [mesh.api.backend.seen(), second.backend.seen()];
    let begun = Instant::now();
    let before = seen();
    let mut allowed = 0;
    while begun.elapsed() < 3 * SECOND {
        allowed += u32::from(is_allowed(&mut client, "/", "").await);
    }
    assert!((20..=most(20, 20, begun.elapsed())).contains(&allowed), "{allowed} in {:?}", begun.elapsed());
    assert!(seen().iter().zip(before).all(|(now, before)| *now > before), "both instances are called");
    // Without the limit, no request is refused.
    write_limits(&mesh, &json!({ "InstanceLevel": { "RequestsPerSecond": 100_000 } })).await;
    until_unlimited(&mut client).await;
}

#[tokio::test]
async fn envoys_share_a_limit() {
    instances_share_a_limit(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxies_share_a_limit() {
    instances_share_a_limit(BuiltInProxy::Both).await;
}
