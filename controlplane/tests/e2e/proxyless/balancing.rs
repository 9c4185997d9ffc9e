//! How gRPC's released libraries spread calls over five instances: outlier detection, and weights in a ring.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weft_testkit::{in_own_network, until, until_ok};

use super::programs::{Kind, Mesh, Program};

const INSTANCES: [&str; 5] = ["v1", "v2", "v3", "v4", "v5"];
const WAIT_MAX: Duration = Duration::from_secs(300);
/// gRPC judges an instance after 50 calls in an interval.
const CALLS_PER_INTERVAL_MIN: usize = 60 * INSTANCES.len();

static NEXT_TIMEOUT_S: AtomicU32 = AtomicU32::new(100);

/// Changes the health of an instance, and waits until the client has a later change of its routes. A call of grpc-java may
/// hang if it begins during the removal of an instance.
async fn set_status(mesh: &Mesh, id: &str, status: &str) {
    mesh.put(&format!("/v1/agent/check/update/service:{id}-sidecar-proxy"), json!({"Status": status})).await;
    let timeout = format!("{}s", NEXT_TIMEOUT_S.fetch_add(1, Ordering::Relaxed));
    mesh.write(
        json!({"Kind": "service-router", "Name": "api", "Routes": [{"Destination": {"RequestTimeout": timeout}}]}),
    )
    .await;
}

/// Makes 25 calls that the servers fail with `NOT_FOUND`, and returns the instances that have answered.
async fn answering(web: &Program) -> BTreeSet<&'static str> {
    let mut found = BTreeSet::new();
    for _ in 0..25 {
        let answer = web.call("kept", "api", "Missing").await;
        assert!(answer.starts_with("5 "), "{answer}");
        found.extend(INSTANCES.into_iter().chain(["standby"]).filter(|id| answer.contains(id)));
    }
    found
}

async fn until_answering(
    web: &Program,
    what: &str,
    is_met: impl Fn(&BTreeSet<&str>) -> bool,
) -> BTreeSet<&'static str> {
    let probe = async || {
        let found = answering(web).await;
        if is_met(&found) { Ok(found) } else { Err(format!("{found:?}")) }
    };
    until_ok(what, WAIT_MAX, probe).await.0
}

/// Gives the client these settings, and restarts it, so that it has ejected no instance. Returns its `Interval`, in which
/// this machine can make about 600 calls.
async fn start_with(mesh: &Mesh, web: &mut Program, mut check: Value) -> Duration {
    answering(web).await;
    let started = Instant::now();
    for _ in 0..4 {
        answering(web).await;
    }
    let interval = Duration::from_secs((6 * started.elapsed()).as_secs() + 1);
    (check["Interval"], check["BaseEjectionTime"]) = (format!("{interval:?}").into(), "1h".into());
    let config = json!({"Defaults": {"PassiveHealthCheck": check}});
    mesh.write(json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": config})).await;
    web.process.restart();
    until_answering(web, "all instances answer", |found| found.len() == INSTANCES.len()).await;
    interval
}

async fn none_is_ejected(web: &Program, interval: Duration) {
    let mut busy_intervals = 0;
    until("the client has judged all instances", WAIT_MAX, async || {
        let started = Instant::now();
        let mut calls = 0;
        while started.elapsed() < interval {
            assert_eq!(answering(web).await, INSTANCES.into());
            calls += 25;
        }
        busy_intervals = if calls >= CALLS_PER_INTERVAL_MIN { busy_intervals + 1 } else { 0 };
        busy_intervals == 2
    })
    .await;
}

/// The instances that are not ejected leave, and then all others but one.
async fn the_last_instance_is_called(mesh: &Mesh, web: &Program) {
    until_answering(web, "instances are ejected", |found| found.len() < INSTANCES.len()).await;
    let left = answering(web).await;
    assert_eq!(left.len(), 2, "{left:?}");
    let mut order = INSTANCES;
    order.sort_by_key(|id| !left.contains(id));
    for id in &order[..4] {
        set_status(mesh, id, "critical").await;
        until_answering(web, "the instance has left", |found| !found.contains(id)).await;
    }
    for id in order {
        set_status(mesh, id, "passing").await;
    }
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn a_grpc_client_keeps_calling_while_all_instances_fail() {
    if !in_own_network() {
        return;
    }
    let mesh = Mesh::start().await;
    let mut servers = Vec::new();
    for (service, id) in INSTANCES.map(|id| ("api", id)).into_iter().chain([("standby", "standby")]) {
        servers.push(mesh.add(Kind::Go, (service, id), &[]).await);
    }
    let failover =
        async |to: Value| mesh.write(json!({"Kind": "service-resolver", "Name": "api", "Failover": to})).await;
    for kind in [Kind::Python, Kind::Go, Kind::Java] {
        eprintln!("{kind:?} calls");
        let mut web = mesh.add(kind, ("web", "web"), &["api"]).await;
        start_with(&mesh, &mut web, json!({"FailurePercent": 20, "MaxEjectionPercent": 100})).await;
        the_last_instance_is_called(&mesh, &web).await;
        for check in [json!({}), json!({"FailurePercent": 20, "MaxEjectionPercent": 0})] {
            let interval = start_with(&mesh, &mut web, check).await;
            none_is_ejected(&web, interval).await;
        }

        failover(json!({"*": {"Service": "standby"}})).await;
        start_with(&mesh, &mut web, json!({"FailurePercent": 20})).await;
        until_answering(&web, "the calls fail over", |found| found.contains("standby")).await;
        set_status(&mesh, "standby", "critical").await;
        until_answering(&web, "the calls return", |found| *found == INSTANCES.into()).await;
        set_status(&mesh, "standby", "passing").await;
        failover(json!({})).await;
    }
}

#[tokio::test]
#[ignore = "needs gRPC's libraries: make nightly"]
async fn a_grpc_client_obeys_weights_in_a_ring() {
    if !in_own_network() {
        return;
    }
    let mesh = Mesh::start().await;
    let mut servers = Vec::new();
    for (id, weight) in INSTANCES.into_iter().zip([4, 1, 1, 1, 1]) {
        servers.push(mesh.add_weighted(Kind::Go, ("api", id), &[], weight).await);
    }
    let hash = json!({"Policy": "ring_hash", "HashPolicies": [{"Field": "header", "FieldValue": "x-user"}]});
    let none = json!({});
    let standby = json!({"*": {"Service": "standby"}});
    for (kind, failover) in [
        (Kind::JavaBeforeA113, &none),
        (Kind::Java, &standby),
        (Kind::Go, &none),
        (Kind::Go, &standby),
        (Kind::Python, &none),
    ] {
        let resolver = json!({"Kind": "service-resolver", "Name": "api", "LoadBalancer": hash, "Failover": failover});
        mesh.put("/v1/config", resolver).await;
        let web = mesh.add(kind, ("web", "web"), &["api"]).await;
        let mut count = 0;
        for user in 0..400 {
            let call = format!("Who x-user={user}");
            let answer = web.call("kept", "api", &call).await;
            web.expect("api", &call, &answer).await;
            count += u32::from(answer == "v1");
        }
        assert!(
            (140..=260).contains(&count),
            "{kind:?}: {count} of 400 users are at the instance with half of the weight"
        );
    }
}
