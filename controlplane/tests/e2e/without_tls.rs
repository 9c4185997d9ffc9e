//! Calls to sidecars without TLS: to exposed paths, from allowed networks, and during the migration to the mesh.

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use weft_model::envoy::LISTENER_FORM;
use weft_proto::Name as _;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;
use weft_testkit::{
    AdsClient, Agent, Backend, BuiltInProxy, Failure, Http1, Mesh, Plan, Protocol, SECOND, Scratch, Xds, callee,
    free_port, grpc_channel, http2_at_once, run, until, until_ok,
};

/// Waits until a request without TLS has this result: the status, or `None` if the connection fails.
pub(crate) async fn until_answered(port: u16, path: &str, wanted: Option<u16>) {
    until_ok(&format!("{path} gives {wanted:?}"), 5 * SECOND, async || {
        let found = Http1::to(port).get(path).await.ok().map(|reply| reply.status);
        if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

async fn a_path_is_exposed(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let port = free_port();
    let exporter = Backend::http("exporter").await;
    let paths = json!([
        { "Path": "/health", "ListenerPort": port },
        { "Path": "/metrics", "ListenerPort": port, "LocalPathPort": exporter.port, "Protocol": "http2" },
    ]);
    let defaults =
        json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "Expose": { "Paths": paths } });
    mesh.agent.write_config(&defaults).await;
    until_answered(port, "/health", Some(200)).await;
    assert_eq!(Http1::to(port).get("/health?verbose").await.unwrap().text(), "api-1 GET /health?verbose");
    until_answered(port, "/metrics", Some(200)).await;
    assert_eq!(Http1::to(port).get("/metrics").await.unwrap().text(), "exporter GET /metrics");
    for other in ["/", "/health/", "/healthy", "/admin"] {
        assert_eq!(Http1::to(port).get(other).await.unwrap().status, 404, "{other}");
    }
}

#[tokio::test]
async fn envoy_exposes_a_path() {
    a_path_is_exposed(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_exposes_a_path() {
    a_path_is_exposed(BuiltInProxy::Both).await;
}

async fn set_mode(mesh: &Mesh, mode: &str) {
    let defaults = json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http", "MutualTLSMode": mode });
    mesh.agent.write_config(&defaults).await;
}

async fn a_migration_needs_no_tls(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let public = mesh.api.public;
    set_mode(&mesh, "permissive").await;
    until_answered(public, "/", None).await;
    mesh.agent.write_config(&json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true })).await;
    until_answered(public, "/", Some(200)).await;
    assert!(mesh.call().await.unwrap().starts_with("api-1"));
    set_mode(&mesh, "strict").await;
    until_answered(public, "/", None).await;
    assert!(mesh.call().await.unwrap().starts_with("api-1"));
}

#[tokio::test]
async fn envoy_accepts_calls_without_tls_during_a_migration() {
    a_migration_needs_no_tls(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_accepts_calls_without_tls_during_a_migration() {
    a_migration_needs_no_tls(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn the_called_proxy_counts_the_requests_of_callers_without_one() {
    let proxies = [BuiltInProxy::Neither, BuiltInProxy::Both];
    let cases =
        proxies.into_iter().flat_map(|own| [requests_are_counted(own, "http"), requests_are_counted(own, "http2")]);
    futures::future::join_all(cases).await;
}

async fn requests_are_counted(own: BuiltInProxy, protocol: &str) {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    for entry in [
        json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true }),
        json!({ "Kind": "service-defaults", "Name": "api", "Protocol": protocol, "MutualTLSMode": "permissive" }),
    ] {
        assert_eq!(mesh.agent.send("PUT", "/v1/config?enforced=60s", entry.to_string()).await.status, 200);
    }

    let call = async || match protocol {
        "http" => Http1::to(mesh.api.public).get("/").await.unwrap().status,
        _ => http2_at_once(mesh.api.public, 1, Vec::new()).await.unwrap()[0].status,
    };
    for _ in 0..7 {
        assert_eq!(call().await, 200);
    }
    mesh.api.backend.fail(Failure::Status);
    for _ in 0..3 {
        assert_eq!(call().await, 503);
    }

    until_ok(&format!("each request of {protocol} is counted once"), 15 * SECOND, async || {
        let answer = mesh.agent.get("/v1/weft/edges?to=api").await;
        let service = &answer["Services"][0];
        let edges = answer["Edges"].as_array().unwrap();
        let of_mesh = |field: &str| edges.iter().filter_map(|edge| edge[field].as_u64()).sum::<u64>();
        let is_exact = service["Requests"] == of_mesh("Requests") + 10 && service["Errors"] == of_mesh("Errors") + 3;
        if is_exact && service["P50"].is_number() { Ok(()) } else { Err(answer.to_string()) }
    })
    .await;

    // A proxy that starts in this mode gets all its listeners at once.
    let second = mesh.add_instance("api-2").await;
    until_answered(second.public, "/", Some(200)).await;
}

/// Connects to a local port from `127.0.0.HOST`.
async fn connect_from(host: u8, port: u16) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    socket.connect(([127, 0, 0, 1], port).into()).await.unwrap()
}

/// Whether the application answers a request on this connection.
async fn is_served(stream: &mut TcpStream) -> bool {
    if stream.write_all(b"HEAD / HTTP/1.1\r\nhost: api\r\n\r\n").await.is_err() {
        return false;
    }
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { return false };
        head.push(byte);
    }
    head.starts_with(b"HTTP/1.1 200")
}

async fn only_the_allowed_networks_are_admitted(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let public = mesh.api.public;
    let port = mesh.agent.get("/v1/catalog/service/api").await[0]["ServicePort"].clone();
    let weft = async |line: &str| {
        run(&Vec::from_iter(line.split(' ').chain(["--http-addr", &mesh.agent.address()]))).await.stdout
    };

    weft(&format!("intention create --network --port {port} 127.0.0.16/30 api")).await;
    weft("intention create --network --port 1 127.0.0.32 api").await;
    weft("intention create --network ::/0 api").await;
    let (code, printed) =
        crate::enforced::weft(&mesh, "intention create --wait --timeout 60s --network 127.0.0.33 web").await;
    assert_eq!(code, 0, "{printed}");
    weft("intention create --network 127.0.0.34 api").await;
    until("the last network is allowed", 5 * SECOND, async || is_served(&mut connect_from(34, public).await).await)
        .await;
    for (host, is_allowed) in [(1, false), (15, false), (16, true), (19, true), (20, false), (32, false), (33, false)] {
        assert_eq!(is_served(&mut connect_from(host, public).await).await, is_allowed, "127.0.0.{host}");
        let explained = weft(&format!("explain 127.0.0.{host} api")).await;
        assert!(explained.starts_with(if is_allowed { "allowed" } else { "refused" }), "{host}: {explained}");
    }

    // Admitted callers are remembered for plans, but are no obstacle to strict mode.
    until_ok("the callers are remembered", 10 * SECOND, async || {
        let listed = weft("edges --remembered --plain").await;
        if ["127.0.0.19/32", "127.0.0.34/32"].iter().all(|block| listed.contains(block)) { Ok(()) } else { Err(listed) }
    })
    .await;
    assert_eq!(mesh.agent.get("/v1/weft/plain-callers").await["Callers"], json!([]));

    // A removal closes the connections of that network, and no others.
    let mut kept = connect_from(16, public).await;
    let mut removed = connect_from(34, public).await;
    assert!(is_served(&mut kept).await && is_served(&mut removed).await);
    weft("intention delete --network 127.0.0.34 api").await;
    until("the connection is closed", 5 * SECOND, async || !is_served(&mut removed).await).await;
    assert!(is_served(&mut kept).await);

    // A caller with a certificate is judged by its identity, wherever it comes from.
    weft("intention create --network 127.0.0.0/8 api").await;
    until_answered(public, "/", Some(200)).await;
    assert!(mesh.call().await.unwrap().starts_with("api-1"));
    mesh.agent.intend("web", "api", "deny").await;
    until("web is refused", 5 * SECOND, async || !mesh.call().await.is_ok_and(|text| text.starts_with("api-1"))).await;
    assert!(is_served(&mut kept).await);
}

#[tokio::test]
async fn envoy_admits_only_the_allowed_networks() {
    only_the_allowed_networks_are_admitted(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_admits_only_the_allowed_networks() {
    only_the_allowed_networks_are_admitted(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn a_wait_names_the_built_in_proxy_that_is_too_old_for_networks() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    agent.register(&callee("api", "api", free_port(), free_port())).await;

    let form = message!(Value { kind: Some(Kind::StringValue("own-proxy".to_owned())) });
    let metadata = Some(message!(Struct { fields: [(LISTENER_FORM.to_owned(), form)].into() }));
    let node = message!(Node { id: "api-sidecar-proxy".to_owned(), metadata });
    let channel = grpc_channel(format!("127.0.0.1:{}", agent.grpc_port)).await;
    let first = vec![AdsClient::subscription(&Cluster::type_url(), &[])];
    let mut proxy = AdsClient::open(channel, Xds::Delta, Some(node), None, first).await;
    proxy.follow().await.unwrap();

    let entry = json!({ "Kind": "network-intentions", "Name": "api", "Sources": [{ "Network": "127.0.0.9" }] });
    let reply = agent.send("PUT", "/v1/config?enforced=30s", entry.to_string()).await;
    assert!(reply.status == 202 && reply.text().contains("ignores network-intentions"), "{}", reply.text());
}
