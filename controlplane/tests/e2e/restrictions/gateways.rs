//! The limits of gateways, and those of the services behind a terminating gateway.

use futures::future::join_all;
use rustls::version::{TLS12, TLS13};
use weft_testkit::{Backend, Handshake, ProxyKind, Scratch, caller, raw, tcp, with_both_proxies};

use super::ext_authz::{by_grpc, decide};
use super::*;

const RSA: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";

/// A required script that answers all requests with this status.
fn answering(status: u16, proxy_type: &str) -> Value {
    let script = format!("function envoy_on_request(handle) handle:respond({{[':status'] = '{status}'}}, '') end");
    json!({ "Name": "builtin/lua", "Required": true, "Arguments": { "Script": script, "ProxyType": proxy_type } })
}

/// Waits until the script answers with 418. the built-in proxy runs no scripts, and so has to refuse the request.
async fn expect_script(proxy: ProxyKind, port: u16, path: &str) {
    until_ok("the required script decides", 5 * SECOND, async || {
        match (proxy, get(port, path, &[]).await.map(|reply| reply.status)) {
            (ProxyKind::Envoy, Ok(418)) | (ProxyKind::Own, Ok(403 | 503) | Err(_)) => Ok(()),
            (_, other) => Err(format!("{other:?}")),
        }
    })
    .await;
}

/// Waits until a port accepts only handshakes of TLS 1.3, or only those of TLS 1.2.
async fn expect_only(what: &str, port: u16, is_13: bool) {
    let (accepted, refused) = if is_13 { (&TLS13, &TLS12) } else { (&TLS12, &TLS13) };
    until_ok(what, 5 * SECOND, async || Handshake::dial(port, None, &[accepted]).await).await;
    assert!(Handshake::dial(port, None, &[refused]).await.is_err(), "{what}");
}

with_both_proxies!(gateways_enforce_the_settings_of_their_services);
async fn gateways_enforce_the_settings_of_their_services(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let app = Backend::of_heads().await;
    let database = Backend::tcp("db").await;
    let guard = Backend::answering(decide).await;
    let one = json!({ "InstanceLevel": { "RequestsPerSecond": 1 } });
    let local = json!({ "URI": format!("127.0.0.1:{}", guard.port) });
    // The authorization service is behind the same gateway.
    let authorizer = json!({ "Service": "guard", "Timeout": "5s" });
    let services = [
        ("open", app.port, json!({})),
        ("slow", app.port, json!({ "LocalRequestTimeoutMs": 100 })),
        ("limited", app.port, json!({ "RateLimits": one })),
        ("shared", app.port, json!({ "RateLimits": { "Shared": { "RequestsPerSecond": 1 } } })),
        ("guarded", app.port, json!({ "ExtAuthz": authorizer })),
        ("extended", app.port, json!({ "EnvoyExtensions": [by_grpc("1", local.clone())] })),
        ("scripted", app.port, json!({ "EnvoyExtensions": [answering(418, "")] })),
        ("single", database.port, json!({ "Protocol": "tcp", "MaxInboundConnections": 1 })),
        ("admitted", database.port, json!({ "Protocol": "tcp", "EnvoyExtensions": [by_grpc("open", local.clone())] })),
        ("closed", database.port, json!({ "Protocol": "tcp", "EnvoyExtensions": [by_grpc("2", local)] })),
        ("guard", guard.port, json!({ "Protocol": "grpc" })),
    ];
    let config = json!({ "protocol": "http", "max_request_headers_kb": 8 });
    agent.write_config(&entry("proxy-defaults", "global", json!({ "Config": config }))).await;
    for (name, port, fields) in &services {
        let service = json!({ "Service": name, "Port": port });
        agent
            .put("/v1/catalog/register", &json!({ "Node": "other", "Address": "127.0.0.1", "Service": service }))
            .await;
        agent.write_config(&defaults(name, fields.clone())).await;
    }
    agent.write_config(&entry("terminating-gateway", "out", json!({ "Services": [{ "Name": "*" }] }))).await;
    let (all, [open, slow, limited, shared, guarded, extended, scripted, single, admitted, closed, _]) =
        upstreams(services.each_ref().map(|service| service.0));
    agent.register(&caller("web", free_port(), &all)).await;
    let gateway = json!({ "Kind": "terminating-gateway", "Name": "out", "Address": "127.0.0.1", "Port": free_port() });
    agent.register(&gateway).await;
    let _proxies = tokio::join!(
        proxy.registered_gateway(&scratch, &agent, "terminating", "out"),
        sidecars.sidecar_for(&scratch, &agent, "web")
    );

    expect(open, "/", &[], 200).await;
    expect(open, "/", &[("x-large", &"a".repeat(16 << 10))], 431).await;
    for (port, path, status) in
        [(slow, "/hang", 504), (limited, "/", 429), (shared, "/", 429), (guarded, "/", 401), (extended, "/", 401)]
    {
        expect(port, path, &[], status).await;
    }
    expect_script(proxy, scripted, "/").await;
    for port in [guarded, extended] {
        expect_text(port, "/", &[("x-key", "ann")], (200, "x-user: ann")).await;
    }
    // Each service has its own filters.
    for reply in join_all((0..5).map(|_| get(open, "/", &[]))).await {
        assert_eq!(reply.unwrap().status, 200);
    }
    expect_one_connection("MaxInboundConnections", single).await;
    until_ok("the connection is allowed", 5 * SECOND, async || tcp(admitted).await).await;
    closing_tcp(closed).await.unwrap();
    agent.write_config(&defaults("out", json!({ "RateLimits": one }))).await;
    expect(open, "/", &[], 429).await;
}

with_both_proxies!(gateways_enforce_their_own_settings);
async fn gateways_enforce_their_own_settings(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let app = Backend::of_heads().await;
    let database = Backend::tcp("db").await;
    let guard = Backend::answering(decide).await;
    let (_void, void) = silent_port();
    let general = |more: Value| {
        entry("proxy-defaults", "global", json!({ "Config": { "protocol": "http" }, "EnvoyExtensions": more }))
    };
    write_all(&agent, [general(json!([])), defaults("db", json!({ "Protocol": "tcp" })), alias("busy", "api")]).await;
    agent.register(&callee("api", "api", app.port, free_port())).await;
    agent.register(&callee("db", "db", database.port, free_port())).await;
    register_sidecar_at(&agent, "void", void).await;

    let [unlimited, busy, waiting, single, newest, oldest, suites] = std::array::from_fn(|_| free_port());
    let listener = |port: u16, service: Value, tls: Value| {
        let protocol = if service["Name"] == "db" { "tcp" } else { "http" };
        json!({ "Port": port, "Protocol": protocol, "Services": [service], "TLS": tls })
    };
    let api = json!({ "Name": "api" });
    let listeners = [
        listener(unlimited, json!({ "Name": "busy", "MaxPendingRequests": 100 }), Value::Null),
        listener(busy, json!({ "Name": "busy", "MaxConcurrentRequests": 1, "MaxPendingRequests": 100 }), Value::Null),
        listener(waiting, json!({ "Name": "void" }), Value::Null),
        listener(single, json!({ "Name": "db", "MaxConnections": 1 }), Value::Null),
        listener(newest, api.clone(), json!({ "Enabled": true, "TLSMinVersion": "TLSv1_3" })),
        listener(oldest, api.clone(), json!({ "Enabled": true, "TLSMaxVersion": "TLSv1_2" })),
        listener(suites, api.clone(), json!({ "Enabled": true, "CipherSuites": [RSA] })),
    ];
    let fields = json!({ "Listeners": listeners, "Defaults": { "MaxPendingRequests": 1 } });
    agent.write_config(&entry("ingress-gateway", "front", fields)).await;

    let [http, unbound, named, stream, no_stream, strict, lax, with_suites] = std::array::from_fn(|_| free_port());
    let secured = |name: &str, port: u16, mut tls: Value| {
        tls["Certificates"] = json!([{ "Kind": "builtin-ca", "Name": "edge.test" }]);
        json!({ "Name": name, "Port": port, "Protocol": "http", "TLS": tls })
    };
    let listeners = json!([
        { "Name": "http", "Port": http, "Protocol": "http" },
        { "Name": "unbound", "Port": unbound, "Protocol": "http" },
        { "Name": "named", "Port": named, "Protocol": "http", "Hostname": "shop.test" },
        { "Name": "stream", "Port": stream, "Protocol": "tcp" },
        { "Name": "no-stream", "Port": no_stream, "Protocol": "tcp" },
        secured("first", strict, json!({})),
        secured("second", strict, json!({ "MinVersion": "TLSv1_3" })),
        secured("lax", lax, json!({ "MaxVersion": "TLSv1_2" })),
        secured("suites", with_suites, json!({ "CipherSuites": [RSA] })),
    ]);
    let rule = |path: &str, filters: Value, services: Value| json!({ "Matches": [{ "Path": { "Match": "prefix", "Value": path } }], "Filters": filters, "Services": services });
    let request = json!({ "TimeoutFilter": { "RequestTimeout": "100ms" } });
    let idle = json!({ "TimeoutFilter": { "IdleTimeout": "100ms" } });
    let one_of_two = |filters: &Value| json!([{ "Name": "api", "Filters": filters }, { "Name": "api" }]);
    let mut matching = rule("/only", json!({}), json!([api]));
    matching["Matches"][0]["Method"] = "GET".into();
    matching["Matches"][0]["Headers"] = json!([{ "Match": "exact", "Name": "x-a", "Value": "1" }]);
    matching["Matches"][0]["Query"] = json!([{ "Match": "exact", "Name": "b", "Value": "2" }]);
    let rules = [
        rule("/open", json!({}), json!([api])),
        rule("/request", request.clone(), json!([api])),
        rule("/idle", idle.clone(), json!([api])),
        rule("/split-request", json!({}), one_of_two(&request)),
        rule("/split-idle", json!({}), one_of_two(&idle)),
        rule("/signed", json!({}), one_of_two(&json!({ "JWT": { "Providers": [{ "Name": "users" }] } }))),
        matching,
    ];
    let parents = |sections: &[&str]| {
        sections.iter().map(|name| json!({ "Name": "edge", "SectionName": name })).collect::<Value>()
    };
    let keys = json!({ "Local": { "Filename": scratch.path().join("keys.json") } });
    std::fs::write(scratch.path().join("keys.json"), weft_jwt::Signer::new("one").key_set().to_string()).unwrap();
    write_all(
        &agent,
        [
            entry("jwt-provider", "users", json!({ "JSONWebKeySet": keys })),
            entry("api-gateway", "edge", json!({ "Listeners": listeners })),
            entry("http-route", "site", json!({ "Parents": parents(&["http", "named"]), "Rules": rules })),
            entry("tcp-route", "db", json!({ "Parents": parents(&["stream"]), "Services": [{ "Name": "db" }] })),
        ],
    )
    .await;
    let register = async |kind: &str, name: &str, config: Value| {
        agent
            .register(&json!({ "Kind": kind, "Name": name, "Address": "127.0.0.1", "Proxy": { "Config": config } }))
            .await;
    };
    register("ingress-gateway", "front", json!({})).await;
    register("api-gateway", "edge", json!({ "max_request_headers_kb": 8 })).await;
    let (mut gateways, _sidecars) = tokio::join!(
        join_all(
            [("ingress", "front"), ("api", "edge")]
                .map(|(kind, id)| proxy.registered_gateway(&scratch, &agent, kind, id))
        ),
        join_all(["api", "db"].map(|id| sidecars.sidecar_for(&scratch, &agent, id)))
    );

    // The limit of a later listener holds too.
    expect(busy, "/", &[], 200).await;
    expect_overflow("MaxConcurrentRequests", busy).await;
    expect_overflow("Defaults.MaxPendingRequests", waiting).await;
    expect_one_connection("MaxConnections", single).await;
    // The gateways' certificates have ECDSA keys, so that no handshake of TLS 1.2 can have a suite for RSA.
    for (what, port, is_13) in [
        ("TLSMinVersion", newest, true),
        ("TLSMaxVersion", oldest, false),
        ("CipherSuites of an ingress gateway", suites, true),
        ("MinVersion of the second listener of a port", strict, true),
        ("MaxVersion", lax, false),
        ("CipherSuites of an API gateway", with_suites, true),
    ] {
        expect_only(what, port, is_13).await;
    }
    for (mut tls, is_13) in [
        (json!({ "TLSMinVersion": "TLSv1_3" }), true),
        (json!({ "TLSMaxVersion": "TLSv1_2" }), false),
        (json!({ "CipherSuites": [RSA] }), true),
    ] {
        let port = free_port();
        tls["Enabled"] = true.into();
        let fields = json!({ "TLS": tls, "Listeners": [listener(port, api.clone(), Value::Null)] });
        agent.write_config(&entry("ingress-gateway", "front", fields)).await;
        expect_only(&tls.to_string(), port, is_13).await;
    }

    expect(http, "/open", &[], 200).await;
    expect(http, "/only?b=2", &[("x-a", "1")], 200).await;
    expect(http, "/open", &[("x-large", &"a".repeat(16 << 10))], 431).await;
    let refusals = [
        (http, "/request/hang", 504),
        (http, "/idle/hang", 504),
        (http, "/split-request/hang", 504),
        (http, "/split-idle/hang", 504),
        (http, "/signed", 401),
        (http, "/only?b=2", 404),
        (unbound, "/open", 404),
        (named, "/open", 404),
    ];
    join_all(refusals.map(|(port, path, status)| expect(port, path, &[], status))).await;
    expect(http, "/only?b=3", &[("x-a", "1")], 404).await;
    let other_method = raw(http, b"DELETE /only?b=2 HTTP/1.1\r\nhost: api\r\nx-a: 1\r\n\r\n").await.unwrap();
    assert!(other_method.starts_with("HTTP/1.1 404"), "{other_method}");
    until_ok("the bound listener forwards", 5 * SECOND, async || tcp(stream).await).await;
    assert!(tcp(no_stream).await.is_err());

    // A missing file of keys is reported, and affects no route without a JWT.
    gateways[1].process.expect_complaint("missing.json");
    let missing = json!({ "Local": { "Filename": scratch.path().join("missing.json") } });
    agent.write_config(&entry("jwt-provider", "users", json!({ "JSONWebKeySet": missing }))).await;
    expect_notice(&agent, "missing.json").await;
    expect(http, "/open", &[], 200).await;
    agent.put("/v1/config?enforced", &entry("jwt-provider", "users", json!({ "JSONWebKeySet": keys }))).await;

    // The service-defaults with the name of a gateway are about the calls through it.
    register("api-gateway", "edge", json!({ "max_inbound_connections": 1 })).await;
    expect_one_connection("max_inbound_connections", stream).await;
    register("api-gateway", "edge", json!({})).await;
    let asking = by_grpc("1", json!({ "URI": format!("127.0.0.1:{}", guard.port) }));
    agent.write_config(&defaults("edge", json!({ "EnvoyExtensions": [asking] }))).await;
    expect(http, "/open", &[], 401).await;
    expect(http, "/open", &[("x-key", "ann")], 200).await;
    until_ok("the authorization service refuses the connection", 5 * SECOND, async || closing_tcp(stream).await).await;
    agent.write_config(&defaults("edge", json!({ "RateLimits": { "Shared": { "RequestsPerSecond": 1 } } }))).await;
    expect(http, "/open", &[], 429).await;
    replies_of_routes_pass_the_filters(&agent, asking).await;
    write_all(&agent, [defaults("edge", json!({})), general(json!([answering(418, "api-gateway")]))]).await;
    expect_script(proxy, http, "/open").await;
}

/// An injected fault comes after all filters of the ingress gateway. A shared limit does not count the other replies.
async fn replies_of_routes_pass_the_filters(agent: &Agent, authorizer: Value) {
    let port = free_port();
    let route = |path: &str, key: &str, value: Value| json!({ "Match": { "HTTP": { "PathExact": path } }, key: value });
    let routes = [
        route("/fixed", "Respond", json!({ "Status": 200 })),
        route("/moved", "Redirect", json!({ "Host": "a.test" })),
        route("/fault", "Destination", json!({ "Fault": { "Abort": { "Status": 418, "Percent": 100 } } })),
    ];
    let listeners = json!([{ "Port": port, "Protocol": "http", "Services": [{ "Name": "own", "Hosts": ["*"] }] }]);
    agent.write_config(&entry("service-router", "own", json!({ "Routes": routes }))).await;
    agent.write_config(&defaults("front", json!({ "RateLimits": { "Shared": { "RequestsPerSecond": 1 } } }))).await;
    agent.write_config(&entry("ingress-gateway", "front", json!({ "Listeners": listeners }))).await;
    expect(port, "/fault", &[], 429).await;
    for (path, status) in [("/fixed", 200), ("/moved", 301)].repeat(3) {
        assert_eq!(get(port, path, &[]).await.unwrap().status, status);
    }
    agent.write_config(&defaults("front", json!({ "EnvoyExtensions": [authorizer] }))).await;
    expect(port, "/fault", &[], 401).await;
}
