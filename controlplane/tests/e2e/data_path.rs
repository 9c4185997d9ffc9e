//! What users of Consul and Envoy expect from the data path.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_testkit::Program::{Envoy, Own};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Failure, Http1, Paths, Protocol, ProxyKind, SECOND, Scratch, Sidecar, call_once,
    callee, caller, free_port, raw, tcp, until, until_ok, with_both_proxies,
};

const HTTP_10: &str = "GET / HTTP/1.0\r\nhost: api\r\n\r\n";
const TLS_OFFER: &str = "GET / HTTP/1.1\r\nhost: api\r\nconnection: upgrade, close\r\nupgrade: TLS/1.2\r\n\r\n";

/// Sends a request until the response has this part.
async fn expect(port: u16, request: &str, part: &str) {
    until_ok(&format!("{request:.80} gets {part}"), 5 * SECOND, async || match raw(port, request.as_bytes()).await? {
        response if response.contains(part) => Ok(()),
        response => Err(format!("{response:.600}")),
    })
    .await;
}

fn with_headers(lines: &str) -> String {
    format!("GET / HTTP/1.1\r\nhost: api\r\nconnection: close\r\n{lines}\r\n")
}

fn of_size(kib: usize) -> String {
    with_headers(&format!("x-large: {}\r\n", "a".repeat(1024)).repeat(kib))
}

#[tokio::test]
async fn the_size_of_headers_applies_to_both_sidecars() {
    let paths = Paths::start().await;
    let backend = Backend::http("api").await;
    for pair in [[Envoy, Envoy], [Own(1), Own(1)]] {
        let path = paths.to(backend.port, Protocol::Http, &pair).await;
        for request in [HTTP_10, TLS_OFFER] {
            expect(path.port, request, " 200 ").await;
        }
        for (limit, size, status) in [(96, 70, " 200 "), (8, 9, " 431 ")] {
            let defaults = json!({ "Kind": "service-defaults", "Name": path.service, "Protocol": "http", "MaxRequestHeadersKB": limit });
            paths.agent.write_config(&defaults).await;
            expect(path.port, &of_size(size), status).await;
        }
    }
}

#[tokio::test]
async fn a_post_is_retried_only_if_it_was_never_sent() {
    let paths = Paths::start().await;
    for program in [Envoy, Own(1)] {
        let service = paths.service(Protocol::Http).await;
        let backend = Backend::http("api").await;
        let route = json!({ "Destination": { "NumRetries": 5, "RetryOn": ["5xx"] } });
        paths.agent.write_config(&json!({ "Kind": "service-router", "Name": service, "Routes": [route] })).await;
        let _alive = paths.instance(&service, backend.port, &Own(1)).await;
        paths.instance(&service, backend.port, &Own(1)).await.kill();
        let (_caller, port) = paths.caller(&service, &program).await;
        let post = async || Http1::to(port).send("POST", "/", &[]).await.unwrap().status;
        for _ in 0..20 {
            assert_eq!(post().await, 200, "{program:?}");
        }
        backend.fail(Failure::Status);
        assert!(post().await >= 500);
        assert_eq!(backend.seen(), 21, "{program:?}");
    }
}

#[tokio::test]
async fn a_long_idle_time_reaches_the_caller_of_a_tcp_service() {
    let paths = Paths::start().await;
    let config = json!({ "local_idle_timeout_ms": 7_200_000 });
    paths.agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
    let (caller, _) = paths.caller("db", &Envoy).await;
    let dump = caller.config_dump().await.to_string();
    assert_eq!(dump.matches(r#""idle_timeout":"7200s""#).count(), 2, "the public listener and the upstream: {dump}");
}

with_both_proxies!(gateways_work_behind_a_load_balancer);
async fn gateways_work_behind_a_load_balancer(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let backend = Backend::of_heads().await;
    let [of_api, of_ingress, api_ready, ingress_ready] = std::array::from_fn(|_| free_port());
    let agent = Agent::dev(&scratch).await;
    let defaults = |config: Value| json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config });
    let services = json!([{ "Name": "api" }]);
    for entry in [
        defaults(json!({ "protocol": "http" })),
        json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": [
            { "Name": "http", "Port": of_api, "Protocol": "http", "MaxRequestHeadersKB": 8 },
        ] }),
        json!({ "Kind": "http-route", "Name": "all", "Parents": [{ "Name": "edge" }], "Rules": [{ "Services": services }] }),
        json!({ "Kind": "ingress-gateway", "Name": "front", "Listeners": [
            { "Port": of_ingress, "Protocol": "http", "Services": services },
        ] }),
    ] {
        agent.write_config(&entry).await;
    }
    agent.register(&callee("api", "api", backend.port, free_port())).await;
    let mut proxies = vec![sidecars.sidecar_for(&scratch, &agent, "api").await];
    for (kind, name, port) in [("api", "edge", api_ready), ("ingress", "front", ingress_ready)] {
        let kind_name = format!("{kind}-gateway");
        agent.register(&json!({ "Kind": kind_name, "Name": name, "Address": "127.0.0.1", "Port": port })).await;
        proxies.push(proxy.registered_gateway(&scratch, &agent, kind, name).await);
    }
    expect(of_api, &of_size(9), " 431 ").await;
    let secure = with_headers("x-forwarded-proto: https\r\n");
    let announced = format!("PROXY TCP4 192.0.2.7 127.0.0.1 5000 80\r\n{}", with_headers(""));
    for (mut config, request, part) in [
        (json!({}), HTTP_10, " 200 "),
        (json!({}), TLS_OFFER, " 200 "),
        (json!({}), &secure, "x-forwarded-proto: http\r"),
        (json!({ "xff_num_trusted_hops": 1 }), &secure, "x-forwarded-proto: https\r"),
        (json!({ "proxy_protocol": true }), &announced, "x-forwarded-for: 192.0.2.7\r"),
    ] {
        config["protocol"] = "http".into();
        agent.write_config(&defaults(config)).await;
        for port in [of_api, of_ingress] {
            expect(port, request, part).await;
        }
    }
    // Version 1, version 2 with the command LOCAL, and no header.
    for header in ["PROXY TCP4 192.0.2.7 127.0.0.1 5000 80\r\n", "\r\n\r\n\0\r\nQUIT\n \0\0\0", ""] {
        for port in [api_ready, ingress_ready] {
            expect(port, &format!("{header}{}", with_headers("").replacen('/', "/ready", 1)), " 200 ").await;
        }
    }
    let unannounced = raw(of_api, with_headers("").as_bytes()).await;
    assert!(!unannounced.is_ok_and(|response| response.contains("HTTP")));
}

with_both_proxies!(a_terminating_gateway_gets_only_the_calls_for_instances_without_a_sidecar);
async fn a_terminating_gateway_gets_only_the_calls_for_instances_without_a_sidecar(
    proxy: ProxyKind,
    sidecars: ProxyKind,
) {
    let scratch = Scratch::new();
    let port = free_port();
    let agent = Agent::dev(&scratch).await;
    let inside = Backend::http("inside").await;
    let outside = Backend::http("outside").await;
    // Only its sidecar reaches the application that is in the mesh.
    let mut moved = callee("api", "inside", free_port(), free_port());
    moved["Connect"]["SidecarService"]["Proxy"] = json!({ "LocalServicePort": inside.port });
    for service in [
        moved,
        json!({ "Name": "api", "ID": "outside", "Port": outside.port }),
        json!({ "Kind": "terminating-gateway", "Name": "out", "Address": "127.0.0.1", "Port": free_port() }),
        caller("web", free_port(), &json!([{ "DestinationName": "api", "LocalBindPort": port }])),
    ] {
        agent.register(&service).await;
    }
    let route = json!({ "Match": { "HTTP": { "PathExact": "/new" } }, "Destination": { "ServiceSubset": "new" } });
    let subsets = json!({ "new": { "Filter": "Service.ID matches \"inside.*\"" } });
    for entry in [
        json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" }),
        json!({ "Kind": "service-resolver", "Name": "api", "Subsets": subsets, "LoadBalancer": { "Policy": "round_robin" } }),
        json!({ "Kind": "service-router", "Name": "api", "Routes": [route] }),
        json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "api" }] }),
    ] {
        agent.write_config(&entry).await;
    }
    let _proxies = [
        proxy.registered_gateway(&scratch, &agent, "terminating", "out").await,
        sidecars.sidecar_for(&scratch, &agent, "inside").await,
        sidecars.sidecar_for(&scratch, &agent, "web").await,
    ];
    expect(port, &HTTP_10.replacen('/', "/new", 1), "inside").await;
    for path in ["/new", "/"].repeat(20) {
        assert_eq!(Http1::to(port).get(path).await.unwrap().status, 200, "{path}");
    }
    assert!(outside.seen() > 0);
}

/// The names of the instances that answer some calls.
async fn answering(port: u16, protocol: Protocol) -> Result<BTreeSet<String>, String> {
    let mut names = BTreeSet::new();
    for _ in 0..16 {
        let answer = if matches!(protocol, Protocol::Tcp) { tcp(port).await? } else { call_once(port).await?.text() };
        names.extend(answer.split([' ', ':']).next().map(str::to_owned));
    }
    Ok(names)
}

#[tokio::test]
async fn source_ip_keeps_a_caller_on_one_instance() {
    let paths = Paths::start().await;
    for protocol in [Protocol::Http, Protocol::Tcp] {
        let service = paths.service(protocol).await;
        let mut instances = Vec::new();
        let balancer = json!({ "Policy": "ring_hash", "HashPolicies": [{ "SourceIP": true }] });
        paths
            .agent
            .write_config(&json!({ "Kind": "service-resolver", "Name": service, "LoadBalancer": balancer }))
            .await;
        for name in ["one", "two", "three"] {
            let backend =
                if matches!(protocol, Protocol::Tcp) { Backend::tcp(name).await } else { Backend::http(name).await };
            instances.push((paths.instance(&service, backend.port, &Own(1)).await, backend));
        }
        let mut names = BTreeSet::new();
        for program in [Envoy, Own(1)] {
            let (_caller, port) = paths.caller(&service, &program).await;
            names.extend(answering(port, protocol).await.unwrap());
        }
        assert!(
            names.len() == 1 && instances.iter().any(|(_, backend)| backend.seen() >= 32),
            "{protocol:?}: {names:?}"
        );
    }
}

#[tokio::test]
async fn an_upstream_follows_its_prepared_query() {
    let scratch = Scratch::new();
    let mut running = Vec::new();
    let agent = Agent::dev(&scratch).await;
    for tag in ["blue", "green"] {
        let backend = Backend::tcp(tag).await;
        let mut instance = callee("db", tag, backend.port, free_port());
        instance["Tags"] = json!([tag]);
        agent.register(&instance).await;
        running.push((Sidecar::built_in_sidecar_for(&scratch, &agent, tag).await, backend));
    }
    let query = |tag| json!({ "Name": "live", "Service": { "Service": "db", "Tags": [tag] } });
    let id = agent.send("POST", "/v1/query", query("blue").to_string()).await.json()["ID"].as_str().unwrap().to_owned();
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let [of_query, of_service] = [free_port(), free_port()];
        let upstreams = json!([
            { "DestinationType": "prepared_query", "DestinationName": "live", "LocalBindPort": of_query },
            { "DestinationName": "db", "LocalBindPort": of_service },
        ]);
        agent.register(&caller("web", free_port(), &upstreams)).await;
        let _web = own.sidecar_for(&scratch, &agent, "web").await;
        for tag in ["green", "blue"] {
            agent.put(&format!("/v1/query/{id}"), &query(tag)).await;
            for (port, wanted) in [(of_query, vec![tag]), (of_service, vec!["blue", "green"])] {
                let is_wanted =
                    async || answering(port, Protocol::Tcp).await.is_ok_and(|names| names.iter().eq(&wanted));
                until(&format!("{wanted:?} answer"), 5 * SECOND, is_wanted).await;
            }
        }
    }
}

#[tokio::test]
async fn checks_reach_an_application_through_its_sidecar() {
    let scratch = Scratch::new();
    let backend = Backend::http("api").await;
    let agent = Agent::dev(&scratch).await;
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Expose": { "Checks": true } })).await;
    for (own, name) in [(BuiltInProxy::Neither, "web"), (BuiltInProxy::Both, "api")] {
        // The application does not listen on this address.
        let url = format!("http://127.0.0.2:{}/health?full", backend.port);
        let mut service = callee(name, name, backend.port, free_port());
        service["Check"] = json!({ "CheckID": name, "HTTP": url, "Interval": "1s" });
        service["Address"] = "127.0.0.3".into();
        agent.register(&service).await;
        let _sidecar = own.sidecar_for(&scratch, &agent, name).await;
        let output = async || agent.get("/v1/agent/checks").await[name]["Output"].to_string();
        until("the check passes", 5 * SECOND, async || output().await.contains("200 OK Output: api GET /health")).await;
    }
}

#[tokio::test]
async fn consuls_defaults_apply_with_one_setting() {
    let paths = Paths::start().await;
    let backend = Backend::of_heads().await;
    for pair in [[Envoy, Envoy], [Own(1), Own(1)]] {
        let path = paths.to(backend.port, Protocol::Http, &pair).await;
        let route = json!({ "Match": { "HTTP": { "PathPrefix": "/v1/" } }, "Destination": { "PrefixRewrite": "/x-" } });
        paths.agent.write_config(&json!({ "Kind": "service-router", "Name": path.service, "Routes": [route] })).await;
        let denied = [json!({ "PathPrefix": "/admin" }), json!({ "Header": [{ "Name": "x-b", "Present": true }] })];
        paths
            .agent
            .permit("*", &path.service, &json!(denied.map(|http| json!({ "Action": "deny", "HTTP": http }))))
            .await;
        for is_consul in [false, true] {
            paths.agent.write_config(&json!({ "Kind": "mesh", "ConsulDefaults": is_consul })).await;
            for (target, lines, of_weft, of_consul) in [
                ("/a//b", "", "GET /a/b ", "GET /a//b "),
                ("/v1/a", "", "GET /x-/a ", "GET /x-a "),
                ("/g%2Fp", "", " 403 ", " 200 "),
                ("/cart;id=1", "", " 403 ", " 200 "),
                ("/x/../admin", "", " 403 ", " 403 "),
                ("/", "x_a: 1\r\n", " 400 ", " 200 "),
                (
                    "/",
                    "",
                    ";Subject=",
                    "%0A-----END%20CERTIFICATE-----%0A\";Chain=\"-----BEGIN%20CERTIFICATE-----%0AMII",
                ),
            ] {
                let request = with_headers(lines).replacen('/', target, 1);
                expect(path.port, &request, if is_consul { of_consul } else { of_weft }).await;
            }
        }
    }
}
