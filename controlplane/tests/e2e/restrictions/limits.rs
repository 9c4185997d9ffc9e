//! The timeouts and limits of sidecars.

use std::os::unix::fs::PermissionsExt as _;

use futures::future::join_all;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use weft_testkit::{Backend, BuiltInProxy, Plan, Protocol, Scratch, caller, tcp, until};

use super::*;

async fn limits_hold(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let app = Backend::of_heads().await;
    let database = Backend::tcp("db").await;
    let (_void, void) = silent_port();
    let route = |path: &str, to: Value| json!({ "Match": { "HTTP": { "PathPrefix": path } }, "Destination": to });
    let routes = [
        route("/request", json!({ "RequestTimeout": "100ms" })),
        route("/try", json!({ "PerTryTimeout": "100ms" })),
        route("/idle", json!({ "IdleTimeout": "100ms" })),
        route("/unlimited", json!({ "NoTimeout": true })),
    ];
    let overrides = json!([
        { "Name": "busy", "Limits": { "MaxConcurrentRequests": 1 } },
        { "Name": "waiting", "Limits": { "MaxConnections": 1, "MaxPendingRequests": 1 } },
        { "Name": "single", "Limits": { "MaxConnections": 1 } },
        { "Name": "void", "ConnectTimeoutMs": 100 },
    ]);
    let on_tcp = |name, mut fields: Value| {
        fields["Protocol"] = "tcp".into();
        defaults(name, fields)
    };
    write_all(
        &agent,
        [
            entry("proxy-defaults", "global", json!({ "Config": { "protocol": "http" } })),
            on_tcp("db", json!({})),
            on_tcp("single", json!({})),
            defaults("web", json!({ "UpstreamConfig": { "Overrides": overrides } })),
            alias("routed", "api"),
            alias("busy", "api"),
            alias("registered", "api"),
            alias("waiting", "void"),
            alias("single", "db"),
            entry("service-router", "routed", json!({ "Routes": routes })),
            entry("service-resolver", "far", json!({ "ConnectTimeout": "100ms" })),
        ],
    )
    .await;
    register_sidecar_at(&agent, "void", void).await;
    register_sidecar_at(&agent, "far", void).await;
    let (mut all, [api, db, routed, busy, registered, waiting, single, void, far, bound]) =
        upstreams(["api", "db", "routed", "busy", "registered", "waiting", "single", "void", "far", "bound"]);
    all[4]["Config"] = json!({ "limits": { "max_concurrent_requests": 1 } });
    all[9]["LocalBindAddress"] = "127.0.0.2".into();
    let socket = scratch.path().join("upstream.sock");
    let by_socket = json!({ "DestinationName": "local", "LocalBindSocketPath": socket, "LocalBindSocketMode": "0600" });
    all.as_array_mut().unwrap().push(by_socket);
    agent.register(&caller("web", free_port(), &all)).await;
    let api_public = free_port();
    let db_public = free_port();
    let register_api = async |port, config: Value| {
        agent.register(&with_proxy("api", "api", (port, api_public), json!({ "Config": config }))).await;
    };
    let register_db = async |config: Value| {
        agent.register(&with_proxy("db", "db", (database.port, db_public), json!({ "Config": config }))).await;
    };
    register_api(app.port, json!({ "max_request_headers_kb": 8, "bind_address": "127.0.0.1" })).await;
    register_db(json!({})).await;
    let _proxies = join_all(["web", "api", "db"].map(|id| own.sidecar_for(&scratch, &agent, id))).await;
    expect(api, "/", &[], 200).await;

    // The limits of the caller.
    let timeouts = [(routed, "/request/hang", 504), (routed, "/try/hang", 504), (void, "/", 503), (far, "/", 503)];
    join_all(timeouts.map(|(port, path, status)| expect(port, path, &[], status))).await;
    until_ok("an idle request ends", 5 * SECOND, async || match get(routed, "/idle/hang", &[]).await?.status {
        408 | 504 => Ok(()),
        other => Err(other.to_string()),
    })
    .await;
    for (what, port) in [("MaxConcurrentRequests", busy), ("limits", registered), ("MaxPendingRequests", waiting)] {
        expect_overflow(what, port).await;
    }
    expect_one_connection("MaxConnections", single).await;
    for port in [bound, api_public] {
        let one = TcpStream::connect(("127.0.0.1", port)).await;
        let other = TcpStream::connect(("127.0.0.2", port)).await;
        assert_eq!((one.is_ok(), other.is_ok()), (port == api_public, port == bound));
    }
    assert_eq!(std::fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    agent.write_config(&entry("service-resolver", "api", json!({ "RequestTimeout": "500ms" }))).await;
    expect(api, "/hang", &[], 504).await;

    // The limits of the called service. The route `/unlimited` has none of its own.
    expect(routed, "/unlimited", &[("x-large", &"a".repeat(16 << 10))], 431).await;
    let paths = json!([
        { "PathExact": "/unlimited/exact", "RequestsPerSecond": 1 }, { "PathRegex": "/unlimited/[0-9]+", "RequestsPerSecond": 1 },
    ]);
    let limits = json!({ "LocalRequestTimeoutMs": 100, "RateLimits": { "InstanceLevel": { "Routes": paths } } });
    let normalization =
        json!({ "PathWithEscapedSlashesAction": "REJECT_REQUEST", "HeadersWithUnderscoresAction": "REJECT_REQUEST" });
    let mesh = entry("mesh", "mesh", json!({ "HTTP": { "Incoming": { "RequestNormalization": normalization } } }));
    write_all(&agent, [defaults("api", limits), mesh]).await;
    for (path, status) in [("/hang", 504), ("/exact", 429), ("/7", 429), ("/a%2Fb", 400), ("/", 200)] {
        expect(routed, &format!("/unlimited{path}"), &[], status).await;
    }
    expect(routed, "/unlimited", &[("x_user", "root")], 400).await;

    // On a TCP port, the rate limit counts connections.
    agent.write_config(&on_tcp("db", json!({ "RateLimits": { "InstanceLevel": { "RequestsPerSecond": 1 } } }))).await;
    until_ok("a connection is above the rate", 5 * SECOND, async || {
        tcp(db).await?;
        closing_tcp(db).await
    })
    .await;
    agent.write_config(&on_tcp("db", json!({}))).await;
    until_ok("the rate has no limit", 5 * SECOND, async || {
        join_all((0..3).map(|_| tcp(db))).await.into_iter().collect::<Result<Vec<_>, _>>()
    })
    .await;
    agent.write_config(&on_tcp("db", json!({ "MaxInboundConnections": 1 }))).await;
    expect_one_connection("MaxInboundConnections", db).await;
    register_db(json!({ "local_idle_timeout_ms": 100, "max_inbound_connections": 100 })).await;
    until_ok("an idle connection is closed", 5 * SECOND, async || {
        let mut idle = TcpStream::connect(("127.0.0.1", db)).await.map_err(|error| error.to_string())?;
        let answer = timeout(PATIENCE, weft_testkit::exchange(&mut idle, b"hello\n")).await.map_err(|_| "open")??;
        if answer == "db hello\n" { Ok(()) } else { Err(answer) }
    })
    .await;

    // A listener whose queue is full completes no further connection.
    let full = TcpSocket::new_v4().unwrap();
    full.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let full = full.listen(0).unwrap();
    let _queued = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
    agent.write_config(&defaults("api", json!({ "LocalConnectTimeoutMs": 100 }))).await;
    register_api(full.local_addr().unwrap().port(), json!({ "bind_address": "127.0.0.1" })).await;
    expect(routed, "/unlimited", &[], 503).await;
}

#[tokio::test]
async fn envoy_enforces_limits() {
    limits_hold(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_enforces_limits() {
    limits_hold(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn wefts_proxy_enforces_the_header_timeout_of_a_custom_listener() {
    let mesh = Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both).start().await;
    let mut custom: Value = serde_json::from_str(&crate::extensions::listener("custom", "")).unwrap();
    let manager = &mut custom["filter_chains"][0]["filters"][0]["typed_config"];
    manager.as_object_mut().unwrap().remove("route_config");
    manager["rds"] = json!({ "config_source": { "ads": {} }, "route_config_name": "api" });
    (manager["use_remote_address"], manager["request_headers_timeout"]) = (true.into(), "0.2s".into());
    let config = json!({ "envoy_listener_json": custom.to_string() });
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": mesh.upstream, "Config": config }]);
    mesh.agent.register(&caller("web", mesh.web_public, &upstreams)).await;
    for (first, answer) in [
        (&b"GET / HTTP/1.1\r\nhost"[..], "HTTP/1.1 408"),
        // SETTINGS, and HEADERS without their end.
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x01\x01\0\0\0\0\x01\x82", ""),
    ] {
        until("the incomplete head ends its connection", 5 * SECOND, async || {
            let Ok(mut stream) = TcpStream::connect(("127.0.0.1", mesh.upstream)).await else { return false };
            let mut received = Vec::new();
            stream.write_all(first).await.is_ok()
                && timeout(PATIENCE, stream.read_to_end(&mut received)).await.is_ok()
                && received.starts_with(answer.as_bytes())
        })
        .await;
    }
    mesh.call().await.unwrap();
}
