//! Routers, splitters and resolvers in real proxies: changes of them fail no call and close no connection.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weft_testkit::{
    Backend, BackgroundCalls, BuiltInProxy, Http1, Instance, Mesh, Plan, Protocol, SECOND, Sidecar, callee, caller,
    free_port, until, until_ok,
};

use crate::built_in_proxy::upgraded;
use crate::proxies::proxy;

/// The number of calls between two changes.
const CALLS_PER_CHANGE: usize = 20;

/// A resolver that defines the subsets `v1` with the instance `api-1` and `v2` with `api-2`, and has these other fields.
fn resolver(more: &Value) -> Value {
    let mut entry = json!({ "Kind": "service-resolver", "Name": "api", "Subsets": {
        "v1": { "Filter": "Service.ID matches \"api-1.*\"" },
        "v2": { "Filter": "Service.ID matches \"api-2.*\"" },
    } });
    entry.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    entry
}

pub(crate) async fn echo(websocket: &mut TcpStream) {
    websocket.write_all(b"hello\n").await.unwrap();
    let mut answer = [0; 11];
    websocket.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"api-1 hello");
    websocket.read_exact(&mut [0]).await.unwrap();
}

async fn split(mesh: &Mesh, canary: u32) {
    mesh.agent
        .write_config(&json!({ "Kind": "service-splitter", "Name": "api", "Splits": [
            { "Weight": 100 - canary, "ServiceSubset": "v1" },
            { "Weight": canary, "ServiceSubset": "v2" },
        ] }))
        .await;
}

/// Waits until the caller's sidecar has accepted the last change to the config entries of this kind, and has forwarded
/// further calls since then. The change has to affect the sidecar's xDS resources.
async fn until_obeyed(mesh: &Mesh, second: &Instance, kind: &str) {
    let entries = mesh.agent.send("GET", &format!("/v1/config/{kind}"), "").await;
    let written: u64 = entries.header("x-consul-index").unwrap().parse().unwrap();
    until_ok("the caller's sidecar accepts the change", SECOND, async || {
        let web = proxy(&mesh.agent, "web-sidecar-proxy").await?;
        let mut types = web["types"].as_object().into_iter().flat_map(|types| types.values());
        if types.all(|of| of["acked_index"].as_u64() >= Some(written)) { Ok(()) } else { Err(web.to_string()) }
    })
    .await;
    let seen = || mesh.api.backend.seen() + second.backend.seen();
    let before = seen();
    until("calls follow the change", SECOND, async || seen() >= before + CALLS_PER_CHANGE).await;
}

/// Waits until the instance has answered 20 calls in a row.
async fn until_answered_by(mesh: &Mesh, instance: &str) {
    until_ok(&format!("only {instance} answers"), 2 * SECOND, async || {
        for _ in 0..20 {
            let text = mesh.call().await?;
            if !text.contains(instance) {
                return Err(text);
            }
        }
        Ok(())
    })
    .await;
}

async fn a_canary_fails_no_call(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let second = mesh.add_instance("api-2").await;
    mesh.agent.write_config(&resolver(&json!({ "DefaultSubset": "v1" }))).await;
    until_answered_by(&mesh, "api-1").await;
    let mut websocket = upgraded(mesh.upstream).await.unwrap();
    let calls = BackgroundCalls::http(mesh.upstream);
    for step in 0..=20 {
        split(&mesh, step * 5).await;
        until_obeyed(&mesh, &second, "service-splitter").await;
    }
    until_answered_by(&mesh, "api-2").await;
    // Without the splitter, the resolver decides.
    mesh.agent.write_config(&resolver(&json!({ "DefaultSubset": "v2" }))).await;
    mesh.agent.delete("/v1/config/service-splitter/api").await;
    until_obeyed(&mesh, &second, "service-splitter").await;
    // No sidecar uses the old subset any more, so its removal changes no xDS resource.
    let mut only = resolver(&json!({ "DefaultSubset": "v2" }));
    only["Subsets"].as_object_mut().unwrap().remove("v1");
    mesh.agent.write_config(&only).await;
    until_answered_by(&mesh, "api-2").await;
    let results = calls.end_after(200).await;
    echo(&mut websocket).await;
    results.assert_none_failed();
    assert!(results.answered.len() == 2, "{results:?}");
}

#[tokio::test]
async fn envoy_moves_a_canary_without_a_failed_call() {
    a_canary_fails_no_call(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_moves_a_canary_without_a_failed_call() {
    a_canary_fails_no_call(BuiltInProxy::Both).await;
}

async fn protocol(mesh: &Mesh, name: &str) {
    mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": name })).await;
}

/// A service changes from HTTP/1.1 to HTTP/2 and to gRPC, and is then replaced by another service.
async fn protocols_and_a_redirect_fail_no_call(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let mut websocket = upgraded(mesh.upstream).await.unwrap();
    let calls = BackgroundCalls::http(mesh.upstream);
    let version = async |expected: &str| {
        until_ok(&format!("the application is called with {expected}"), 2 * SECOND, async || {
            let reply = Http1::to(mesh.upstream).get("/").await?;
            if reply.header("x-version") == Some(expected) { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
    };
    for (name, expected) in [("http2", "HTTP/2.0"), ("grpc", "HTTP/2.0"), ("http", "HTTP/1.1"), ("http2", "HTTP/2.0")] {
        protocol(&mesh, name).await;
        version(expected).await;
        echo(&mut websocket).await;
    }
    let next = Backend::http("next-1").await;
    let public = free_port();
    mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "next", "Protocol": "http2" })).await;
    mesh.agent.register(&callee("next", "next-1", next.port, public)).await;
    let _next = if own == BuiltInProxy::Both {
        Sidecar::built_in_sidecar_for(&mesh.scratch, &mesh.agent, "next-1").await
    } else {
        Sidecar::sidecar_for(&mesh.scratch, &mesh.agent, "next-1", mesh.plan.xds).await
    };
    until_ok("the other service is healthy", 3 * SECOND, async || {
        let healthy = mesh.agent.get("/v1/health/connect/next?passing").await;
        if healthy.as_array().is_some_and(|found| !found.is_empty()) { Ok(()) } else { Err(healthy.to_string()) }
    })
    .await;
    let redirect = json!({ "Kind": "service-resolver", "Name": "api", "Redirect": { "Service": "next" } });
    mesh.agent.write_config(&redirect).await;
    until_answered_by(&mesh, "next-1").await;
    let results = calls.end_after(200).await;
    echo(&mut websocket).await;
    results.assert_none_failed();
}

#[tokio::test]
async fn envoy_follows_new_protocols_and_a_redirect_without_a_failed_call() {
    protocols_and_a_redirect_fail_no_call(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_follows_new_protocols_and_a_redirect_without_a_failed_call() {
    protocols_and_a_redirect_fail_no_call(BuiltInProxy::Both).await;
}

async fn routes_are_obeyed(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let router = json!({ "Kind": "service-router", "Name": "api", "Routes": [
        { "Match": { "HTTP": { "PathPrefix": "/v1" } }, "Destination": { "PrefixRewrite": "/" } },
        { "Match": { "HTTP": { "PathExact": "/old" } }, "Redirect": { "Path": "/new", "Status": 308 } },
        { "Match": { "HTTP": { "Header": [{ "Name": "x-test", "Exact": "busy" }] } },
          "Respond": { "Status": 503, "Body": "busy", "Headers": { "retry-after": "5" } } },
        { "Match": { "HTTP": { "PathPrefix": "/faulty" } }, "Destination": { "Fault": { "Abort": { "Status": 418 } } } },
        { "Match": { "HTTP": { "Methods": ["DELETE"] } },
          "Destination": { "ResponseHeaders": { "Set": { "x-deleted": "yes" } } } },
    ] });
    mesh.agent.write_config(&router).await;
    let mut client = Http1::to(mesh.upstream);
    until_ok("the prefix is replaced", 2 * SECOND, async || match client.get("/v1/a?b=c").await?.text() {
        text if text == "api-1 GET /a?b=c" => Ok(()),
        text => Err(text),
    })
    .await;
    let redirected = client.get("/old?a=b").await.unwrap();
    assert_eq!(redirected.status, 308);
    assert!(redirected.header("location").unwrap().ends_with("/new?a=b"), "{redirected:?}");
    let busy = client.send("GET", "/", &[("x-test", "busy")]).await.unwrap();
    assert_eq!((busy.status, busy.text().as_str(), busy.header("retry-after")), (503, "busy", Some("5")));
    assert_eq!(client.get("/faulty").await.unwrap().status, 418);
    assert_eq!(client.send("DELETE", "/", &[]).await.unwrap().header("x-deleted"), Some("yes"));
    assert_eq!(client.get("/").await.unwrap().header("x-deleted"), None);
}

#[tokio::test]
async fn envoy_obeys_routes() {
    routes_are_obeyed(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_obeys_routes() {
    routes_are_obeyed(BuiltInProxy::Both).await;
}

async fn failover_fails_no_call(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let second = mesh.add_instance("api-2").await;
    mesh.agent.write_config(&resolver(&json!({ "DefaultSubset": "v1" }))).await;
    until_answered_by(&mesh, "api-1").await;
    let calls = BackgroundCalls::http(mesh.upstream);
    let failover = json!({ "v1": { "ServiceSubset": "v2" } });
    mesh.agent.write_config(&resolver(&json!({ "DefaultSubset": "v1", "Failover": failover }))).await;
    until_obeyed(&mesh, &second, "service-resolver").await;
    calls.end_after(50).await.assert_none_failed();
    mesh.agent.deregister("api-1").await;
    until_answered_by(&mesh, "api-2").await;
    drop(second);
}

#[tokio::test]
async fn envoy_fails_over_to_another_subset() {
    failover_fails_no_call(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_fails_over_to_another_subset() {
    failover_fails_no_call(BuiltInProxy::Both).await;
}

/// Calls go to the instance in the zone of the caller, and to the other one while that is not healthy.
async fn the_nearest_instance_is_called(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let second = mesh.add_instance("api-2").await;
    let register = async |instance: &Instance, id: &str, zone: &str, status: &str| {
        let mut service = callee("api", id, instance.backend.port, instance.public);
        let fields =
            json!({ "Locality": { "Region": "eu", "Zone": zone }, "Check": { "TTL": "24h", "Status": status } });
        service.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        mesh.agent.register(&service).await;
    };
    register(&mesh.api, "api-1", "a", "passing").await;
    register(&second, "api-2", "b", "passing").await;
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": mesh.upstream }]);
    let mut web = caller("web", mesh.web_public, &upstreams);
    web["Locality"] = json!({ "Region": "eu", "Zone": "a" });
    mesh.agent.register(&web).await;
    mesh.agent.write_config(&resolver(&json!({ "PrioritizeByLocality": { "Mode": "failover" } }))).await;
    until_answered_by(&mesh, "api-1").await;
    mesh.agent.put("/v1/agent/check/fail/service:api-1", &json!({})).await;
    until_answered_by(&mesh, "api-2").await;
    mesh.agent.put("/v1/agent/check/pass/service:api-1", &json!({})).await;
    until_answered_by(&mesh, "api-1").await;
}

#[tokio::test]
async fn envoy_calls_the_nearest_instance() {
    the_nearest_instance_is_called(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_calls_the_nearest_instance() {
    the_nearest_instance_is_called(BuiltInProxy::Both).await;
}

/// An application that answers each request with its head, and with a header in upper and lower case.
async fn echo_heads() -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    match stream.read_u8().await {
                        Ok(byte) => head.push(byte),
                        Err(_) => return,
                    }
                }
                let answer = format!(
                    "HTTP/1.1 200 OK\r\nX-CamelCase: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
                    head.len()
                );
                // A client may close the connection at any time.
                let _ = stream.write_all(&[answer.as_bytes(), &head].concat()).await;
            });
        }
    });
    port
}

async fn the_case_of_headers_is_kept(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    mesh.agent.register(&callee("api", "api-1", echo_heads().await, mesh.api.public)).await;
    let defaults = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "PreserveHeaderCase": true });
    mesh.agent.write_config(&defaults).await;
    until_ok("the names of headers keep their case", 2 * SECOND, async || {
        let mut stream = TcpStream::connect(("127.0.0.1", mesh.upstream)).await.map_err(|error| error.to_string())?;
        let request = b"GET / HTTP/1.1\r\nHost: api\r\nSOAPAction: x\r\nConnection: close\r\n\r\n";
        stream.write_all(request).await.map_err(|error| error.to_string())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map_err(|error| error.to_string())?;
        let is_kept = answer.contains("SOAPAction: x") && answer.contains("X-CamelCase: 1");
        if is_kept { Ok(()) } else { Err(answer) }
    })
    .await;
}

#[tokio::test]
async fn envoy_keeps_the_case_of_headers() {
    the_case_of_headers_is_kept(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_keeps_the_case_of_headers() {
    the_case_of_headers_is_kept(BuiltInProxy::Both).await;
}

/// The connections of callers are replaced after a while, without a failed call.
async fn connections_have_a_maximum_age(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let count =
        async |name: &str| mesh.web.stats(&format!("^cluster\\.api\\..*{name}$")).await.into_values().sum::<u64>();
    // The limit also applies to the connections that are open when it is set.
    let calls = BackgroundCalls::http(mesh.upstream);
    until("calls have begun", SECOND, async || count("upstream_rq_total").await >= 20).await;
    let defaults =
        json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "MaxConnectionAge": "100ms" });
    mesh.agent.write_config(&defaults).await;
    let opened = async || count("upstream_cx_total").await;
    let before = opened().await;
    until("connections are replaced", 3 * SECOND, async || opened().await >= before + 10).await;
    calls.end_after(10).await.assert_none_failed();
}

#[tokio::test]
async fn envoy_limits_the_age_of_connections() {
    connections_have_a_maximum_age(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_limits_the_age_of_connections() {
    connections_have_a_maximum_age(BuiltInProxy::Both).await;
}

/// Envoy does not repeat a request that meets the closing of its connection.
#[tokio::test]
async fn wefts_proxy_announces_the_end_of_an_old_connection_to_envoy() {
    let mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Callee).start().await;
    let defaults = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "MaxConnectionAge": "5ms" });
    mesh.agent.write_config(&defaults).await;

    let calls = BackgroundCalls::http(mesh.upstream);
    let opened = async || mesh.web.sum_of_stats("^cluster.api.*upstream_cx_total$").await;
    until("connections are replaced", 10 * SECOND, async || opened().await >= 200).await;
    calls.end().await.assert_none_failed();
}
