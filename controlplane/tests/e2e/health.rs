//! Instances become unhealthy and healthy again during calls, and no call fails.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_testkit::{BackgroundCalls, Mesh, Plan, Protocol, SECOND, until_ok};

/// Makes 12 calls, and returns the service instances that answered.
async fn answering(mesh: &Mesh) -> Result<BTreeSet<String>, String> {
    let mut instances = BTreeSet::new();
    for _ in 0..12 {
        let text = mesh.call().await?;
        instances.insert(text.split(' ').next().unwrap_or_default().to_owned());
    }
    Ok(instances)
}

async fn expect_only(mesh: &Mesh, instances: &[&str]) {
    let wanted: BTreeSet<_> = instances.iter().map(|&name| name.to_owned()).collect();
    until_ok(&format!("{instances:?} answer"), SECOND, async || match answering(mesh).await? {
        found if found == wanted => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

async fn set_check(mesh: &Mesh, verb: &str, id: &str) {
    mesh.agent.put(&format!("/v1/agent/check/{verb}/service:{id}"), &Value::Null).await;
}

async fn removes_and_adds_instances(plan: Plan) {
    let mesh = plan.start().await;
    let second = mesh.add_instance("api-2").await;
    expect_only(&mesh, &["api-1", "api-2"]).await;
    let background = match plan.protocol {
        Protocol::Tcp => BackgroundCalls::tcp(mesh.upstream),
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => BackgroundCalls::http(mesh.upstream),
    };

    set_check(&mesh, "fail", "api-1").await;
    expect_only(&mesh, &["api-2"]).await;
    let seen = mesh.api.backend.seen();
    for _ in 0..50 {
        mesh.call().await.unwrap();
    }
    assert_eq!(mesh.api.backend.seen(), seen, "a critical instance got a call");

    set_check(&mesh, "pass", "api-1").await;
    expect_only(&mesh, &["api-1", "api-2"]).await;
    set_check(&mesh, "warn", "api-1").await;
    expect_only(&mesh, &["api-1", "api-2"]).await;

    mesh.agent.deregister("api-2").await;
    expect_only(&mesh, &["api-1"]).await;
    // The deregistered instance gets no more calls and can stop.
    drop(second);
    for _ in 0..50 {
        mesh.call().await.unwrap();
    }
    background.end_after(100).await.assert_none_failed();
}

#[tokio::test]
async fn http_calls_avoid_critical_and_deregistered_instances() {
    removes_and_adds_instances(Plan::of(Protocol::Http)).await;
}

#[tokio::test]
async fn tcp_calls_avoid_critical_and_deregistered_instances() {
    removes_and_adds_instances(Plan::of(Protocol::Tcp)).await;
}

/// Without a healthy instance, callers must get an error instead of a timeout.
#[tokio::test]
async fn without_a_healthy_instance_calls_fail_at_once() {
    let mesh = Plan::of(Protocol::Http).start().await;
    set_check(&mesh, "fail", "api-1").await;
    until_ok("503", SECOND, async || match mesh.call().await {
        Err(text) if text.starts_with("503") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    set_check(&mesh, "pass", "api-1").await;
    until_ok("the instance answers again", SECOND, async || mesh.call().await).await;
}

#[tokio::test]
async fn an_instance_with_an_expired_ttl_check_gets_no_calls() {
    let mesh = Plan::of(Protocol::Http).start().await;
    let second = mesh.add_instance("api-2").await;
    let check = serde_json::json!({ "Name": "beat", "ServiceID": "api-2", "TTL": "1s", "Status": "passing" });
    mesh.agent.put("/v1/agent/check/register", &check).await;
    until_ok("only the other instance answers after the TTL has expired", 3 * SECOND, async || {
        let found = answering(&mesh).await?;
        if found.contains("api-2") { Err(format!("{found:?}")) } else { Ok(()) }
    })
    .await;
    mesh.agent.put("/v1/agent/check/pass/beat", &Value::Null).await;
    expect_only(&mesh, &["api-1", "api-2"]).await;
    drop(second);
}
