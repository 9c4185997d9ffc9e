//! The defaults for a bad day, with real proxies on both sides. `make bad-days` measures how well they work.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use http::Response;
use http_body_util::Full;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{interval, sleep, timeout};
use weft_mesh::plan::delivery_mark;
use weft_testkit::{
    Api, Backend, BuiltInProxy, Failure, Http1, Mesh, Plan, Protocol, SECOND, Sidecar, callee, free_port, serve, until,
};

/// Starts another instance of `api`, whose application is on this port.
async fn instance(mesh: &Mesh, proxy: BuiltInProxy, id: &str, port: u16) -> Sidecar {
    mesh.agent.register(&callee("api", id, port, free_port())).await;
    proxy.sidecar_for(&mesh.scratch, &mesh.agent, id).await
}

async fn sum(sidecar: &Sidecar, stats: &str) -> u64 {
    sidecar.stats(stats).await.into_values().sum()
}

async fn undelivered_calls_go_to_another_instance(protocol: Protocol, caller: BuiltInProxy, called: BuiltInProxy) {
    let mesh = Plan::of(protocol).with_built_in(caller).start().await;
    let without_application = instance(&mesh, called, "api-2", free_port()).await;

    let refused = async || sum(&without_application, "local_app.upstream_cx_connect_fail").await;
    until("the instance without an application has got calls", 10 * SECOND, async || {
        let refused_before = refused().await;
        let seen_before = mesh.api.backend.seen();
        for _ in 0..10 {
            if matches!(protocol, Protocol::Http) {
                let reply = Api::of(mesh.upstream).send("POST", "/", vec![b'x'; 100_000]).await.unwrap();
                assert_eq!(reply.status, 200, "{}", reply.text());
            } else {
                mesh.call().await.unwrap();
            }
        }
        assert_eq!(mesh.api.backend.seen() - seen_before, 10);
        refused().await > refused_before
    })
    .await;
}

#[tokio::test]
async fn each_proxy_understands_the_mark_of_the_other() {
    for protocol in [Protocol::Http, Protocol::Grpc] {
        undelivered_calls_go_to_another_instance(protocol, BuiltInProxy::Neither, BuiltInProxy::Both).await;
        undelivered_calls_go_to_another_instance(protocol, BuiltInProxy::Both, BuiltInProxy::Neither).await;
    }
}

#[tokio::test]
async fn a_refused_tcp_connection_goes_to_another_instance() {
    undelivered_calls_go_to_another_instance(Protocol::Tcp, BuiltInProxy::Both, BuiltInProxy::Both).await;
}

#[tokio::test]
async fn an_application_cannot_make_envoy_repeat_a_post() {
    let mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Neither).start().await;
    let forging = Backend::answering(|_, _| {
        let response = Response::builder().status(503).header("x-weft-undelivered", delivery_mark(&"api".into()));
        response.body(Full::<Bytes>::default()).unwrap()
    })
    .await;
    let _sidecar = instance(&mesh, BuiltInProxy::Neither, "api-2", forging.port).await;

    until("the application has got a request", 10 * SECOND, async || {
        let reply = Http1::to(mesh.upstream).send("POST", "/", &[]).await.unwrap();
        assert_eq!(reply.header("x-weft-undelivered"), None);
        assert_eq!(reply.status, if forging.seen() > 0 { 503 } else { 200 });
        forging.seen() > 0
    })
    .await;
}

async fn a_frozen_instance_is_ejected_and_named(proxy: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(proxy).start().await;
    let frozen = mesh.add_instance("api-2").await;
    // The default policy would avoid the instance even without an ejection.
    let in_turn = json!({ "Kind": "service-resolver", "Name": "api", "LoadBalancer": { "Policy": "round_robin" } });
    mesh.agent.write_config(&in_turn).await;
    frozen.backend.fail(Failure::Silence);

    until("the instance is named, and gets no calls", 20 * SECOND, async || {
        let seen_before = frozen.backend.seen();
        let call = async |_| timeout(SECOND, Http1::to(mesh.upstream).send("POST", "/", &[])).await;
        join_all((0..10).map(call)).await;

        let edges: Value = mesh.agent.get("/v1/weft/edges").await;
        let sick = &edges["SickInstances"][0];
        let is_named = sick["Instances"][0]["ID"] == "api-2" && sick["Symptom"] == "hanging";
        is_named && sick["Remedy"] == "ejected" && frozen.backend.seen() == seen_before
    })
    .await;
}

#[tokio::test]
async fn envoy_ejects_a_frozen_instance() {
    a_frozen_instance_is_ejected_and_named(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn the_built_in_proxy_ejects_a_frozen_instance() {
    a_frozen_instance_is_ejected_and_named(BuiltInProxy::Both).await;
}

/// An application with one worker and five requests a second, which also works for callers that have left. It closes
/// idle connections after a second.
async fn small_application() -> u16 {
    let worker = Arc::new(Semaphore::new(1));
    serve(move |mut stream| {
        let worker = Arc::clone(&worker);
        async move {
            while matches!(timeout(SECOND, stream.read(&mut [0; 8192])).await, Ok(Ok(1..))) {
                let _busy = worker.acquire().await;
                sleep(SECOND / 5).await;
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nsmall").await;
            }
        }
    })
    .await
}

/// Sends all calls to a [`small_application`], and shows its sidecar the usual response time.
async fn with_small_application(protocol: Protocol, proxy: BuiltInProxy) -> (Mesh, Sidecar) {
    let mesh = Plan::of(protocol).with_built_in(proxy).start().await;
    let sidecar = instance(&mesh, proxy, "small", small_application().await).await;
    let subsets = json!({ "small": { "Filter": "Service.ID matches \"small.*\"" } });
    let resolver = json!({ "Kind": "service-resolver", "Name": "api", "DefaultSubset": "small", "Subsets": subsets });
    mesh.agent.write_config(&resolver).await;

    for _ in 0..10 {
        until("the application answers", 10 * SECOND, async || {
            let reply = timeout(SECOND, Http1::to(mesh.upstream).get("/")).await;
            matches!(reply, Ok(Ok(reply)) if reply.text() == "small")
        })
        .await;
    }
    (mesh, sidecar)
}

#[tokio::test]
async fn a_patient_batch_survives_its_hold_behind_a_tcp_listener() {
    let (mesh, _sidecar) = with_small_application(Protocol::Tcp, BuiltInProxy::Both).await;

    let mut calls = Vec::new();
    let mut ticks = interval(SECOND / 12);
    for _ in 0..45 {
        ticks.tick().await;
        let mut call = TcpStream::connect(("127.0.0.1", mesh.upstream)).await.unwrap();
        call.write_all(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n").await.unwrap();
        call.shutdown().await.unwrap();
        calls.push(call);
    }

    for mut call in calls {
        let mut response = String::new();
        call.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("small"), "{response:?}");
    }
}

async fn an_overloaded_application_keeps_answering(proxy: BuiltInProxy) {
    let (mesh, _sidecar) = with_small_application(Protocol::Http, proxy).await;

    // At twice the capacity, an unprotected application answers about 20 calls in time, and then none.
    let answered = Arc::new(AtomicUsize::new(0));
    let mut ticks = interval(SECOND / 10);
    for _ in 0..600 {
        if answered.load(Ordering::SeqCst) >= 40 {
            return;
        }
        ticks.tick().await;

        let answered = Arc::clone(&answered);
        let port = mesh.upstream;
        tokio::spawn(async move {
            let reply = timeout(2 * SECOND, Http1::to(port).get("/")).await;
            answered.fetch_add(matches!(reply, Ok(Ok(reply)) if reply.status == 200).into(), Ordering::SeqCst);
        });
    }
    panic!("only {answered:?} of 600 calls were answered");
}

#[tokio::test]
async fn envoy_ends_an_overload() {
    an_overloaded_application_keeps_answering(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn the_built_in_proxy_ends_an_overload() {
    an_overloaded_application_keeps_answering(BuiltInProxy::Both).await;
}
