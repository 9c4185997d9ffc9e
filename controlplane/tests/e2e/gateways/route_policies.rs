//! The policy of an API gateway's rule: its authorization service, its rate limit for each client, and affinity.

use std::collections::BTreeSet;

use bytes::Bytes;
use http::Response;
use http::request::Parts;
use http_body_util::{BodyExt as _, Full};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use tokio::net::{TcpSocket, TcpStream};
use weft_testkit::{
    Agent, Backend, Body, ProxyKind, SECOND, Scratch, Sidecar, callee, exchange, free_port, until_ok, with_both_proxies,
};

use super::api::{inline, rule};
use super::{Authority, Client, Service, containing, shell};

/// Answers with the status in `x-status`, by default 401, and describes the check in `x-auth-check`.
fn decide(head: Parts, _: Bytes) -> Response<Body> {
    let header = |name: &str| head.headers.get(name).map_or("", |value| value.to_str().unwrap());
    let check = format!(
        "{} {}{} for {} {} from {}",
        head.method,
        header("host"),
        head.uri,
        header("x-original-method"),
        header("x-original-url"),
        header("x-real-ip")
    );
    let response = Response::builder()
        .status(header("x-status").parse().unwrap_or(401))
        .header("x-auth-check", check)
        .header("x-auth-client", header("ssl-client-subject-dn"))
        .header("x-secret", "kept")
        .header("set-cookie", "a=1")
        .header("set-cookie", "b=2");
    response.body(Full::new(Bytes::from("decided")).boxed()).unwrap()
}

async fn serve(
    proxy: ProxyKind,
    scratch: &Scratch,
    agent: &Agent,
    name: &str,
    protocol: &str,
    app: &Backend,
) -> Sidecar {
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol })).await;
    agent.register(&callee(name, name, app.port, free_port())).await;
    proxy.sidecar_for(scratch, agent, name).await
}

async fn listen(agent: &Agent) -> u16 {
    let port = free_port();
    let listeners = [json!({ "Name": "http", "Port": port, "Protocol": "http" })];
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    port
}

async fn route(agent: &Agent, rules: &[Value]) {
    agent
        .write_config(&json!({ "Kind": "http-route", "Name": "web", "Parents": [{ "Name": "edge" }], "Rules": rules }))
        .await;
}

fn with(path: &str, field: &str, settings: Value) -> Value {
    let mut rule = rule("prefix", path, "web");
    rule[field] = settings;
    rule
}

with_both_proxies!(an_authorization_service_protects_a_path);
async fn an_authorization_service_protects_a_path(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let app = Backend::of_heads().await;
    let login = Backend::answering(decide).await;
    let guard = Backend::answering(crate::restrictions::decide).await;
    let _sidecars = [
        serve(ProxyKind::Own, &scratch, &agent, "web", "http", &app).await,
        serve(ProxyKind::Own, &scratch, &agent, "login", "http", &login).await,
        serve(ProxyKind::Own, &scratch, &agent, "guard", "grpc", &guard).await,
    ];
    let port = listen(&agent).await;
    let open = rule("prefix", "/", "web");
    route(&agent, &[open.clone(), rule("prefix", "/oauth2", "login")]).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    let client = Client { port, host: "a.test", ca: None };
    client.expect("/", "", " 200 ").await;

    let mut earlier = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    exchange(&mut earlier, b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").await.unwrap();

    let forward_auth = json!({
        "Service": "login", "Path": "/auth?site={host}", "Host": "login.test", "Headers": ["X-Auth-*", "x-user"],
        "ClientHeaders": ["set-cookie"], "SignInURL": "{scheme}://{host}/start?rd={escaped_path}",
    });
    let mut admin = with("/admin", "ExtAuthz", forward_auth);
    admin["Filters"] = json!({ "URLRewrite": { "Path": "/inner" }, "Headers": [{ "Set": { "x-auth-site": "a" } }] });
    let mut rules = vec![
        admin,
        with("/envoy", "ExtAuthz", json!({ "Service": "login", "PathPrefix": "/check" })),
        with("/missing", "ExtAuthz", json!({ "Service": "nobody" })),
        rule("prefix", "/oauth2", "login"),
        open,
    ];
    route(&agent, &rules).await;
    let redirect = client.expect("/admin/a?b=c", "", " 302 ").await;
    assert!(redirect.contains("location: http://a.test/start?rd=%2Fadmin%2Fa%3Fb%3Dc\r\n"), "{redirect}");

    // Envoy gives the new routes to a connection whose listener lacks the filters.
    let response = exchange(&mut earlier, b"GET /admin HTTP/1.1\r\nhost: a.test\r\n\r\n").await.unwrap_or_default();
    assert!(!response.contains(" 200 "), "{response}");

    let forged = "x-status: 202\r\nx-user: root\r\nx_auth_group: root\r\nx-original-url: root\r\nx-real-ip: root\r\n";
    let forged = format!("{forged}ssl-client-subject-dn: root\r\n");
    let allowed = client.expect("/admin/a?b=c", &forged, "GET /inner/a?b=c").await;
    let check = format!("GET login.test/auth?site=a.test for GET http://a.test:{port}/admin/a?b=c from 127.0.0.1");
    assert!(allowed.contains(&format!("x-auth-check: {check}\r\n")), "{allowed}");
    assert!(allowed.contains("x-auth-site: a\r\n"), "the route's changes follow the approval: {allowed}");
    assert!(allowed.contains("set-cookie: a=1\r\n") && allowed.contains("set-cookie: b=2\r\n"), "{allowed}");
    assert!(
        !["x-user", "x_auth_group", "x-secret", "x-auth-client: root"].iter().any(|name| allowed.contains(name)),
        "{allowed}"
    );

    for (path, headers, expected) in [
        ("/admin", "x-status: 403\r\n", "decided"),
        ("/admin", "x-status: 500\r\n", " 503 "),
        ("/a;/../admin", "", " 302 "),
        ("/;/admin", "", " 403 "),
        ("/envoy/a", "", &*format!("x-auth-check: GET a.test:{port}/check/envoy/a for")),
        ("/envoy", "x-status: 202\r\n", "decided"),
        ("/envoy", "x-status: 200\r\n", "GET /envoy"),
        ("/missing", "x-status: 200\r\n", " 503 "),
        ("/other", "", "GET /other"),
    ] {
        client.expect(path, headers, expected).await;
    }

    // The service gets no body, and the application all of it.
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let post = b"POST /admin HTTP/1.1\r\nhost: a.test\r\nx-status: 204\r\ncontent-length: 2\r\n\r\nab";
    let response = exchange(&mut stream, post).await.unwrap();
    assert!(response.contains("site=a.test for POST") && response.contains("content-length: 2\r\n"), "{response}");

    // A gRPC service can set any header, so the listener refuses all names with underscores.
    rules.push(with("/grpc", "ExtAuthz", json!({ "Service": "guard" })));
    route(&agent, &rules).await;
    client.expect("/grpc", "", " 401 ").await;
    client.expect("/grpc", "x-key: ann\r\n", "x-user: ann").await;
    client.expect("/grpc", "x-key: ann\r\nx_user: root\r\n", " 400 ").await;

    let sources = json!([{ "Name": "edge", "Action": "deny" }]);
    agent.write_config(&json!({ "Kind": "service-intentions", "Name": "login", "Sources": sources })).await;
    let refusal = client.expect("/admin", "x-status: 202\r\n", " 403 ").await;
    assert!(!refusal.contains("x-weft-rule"), "{refusal}");

    // The sidecar refuses a check with gRPC's content type with status 200.
    for path in ["/admin", "/envoy"] {
        client.expect(path, "content-type: application/grpc\r\n", "grpc-status: 14").await;
    }
}

/// How many of ten requests from an address succeed. The others must get status 429.
async fn admitted(port: u16, from: &str, path: &str) -> usize {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    let mut stream = socket.connect(([127, 0, 0, 1], port).into()).await.unwrap();

    let mut count = 0;
    for number in 0..10 {
        let request = format!("GET {path} HTTP/1.1\r\nhost: a.test\r\nx-forwarded-for: 192.0.2.{number}\r\n\r\n");
        let response = exchange(&mut stream, request.as_bytes()).await.unwrap();
        assert!(response.contains(" 200 ") || response.contains(" 429 "), "{response}");
        count += usize::from(response.contains(" 200 "));
    }
    count
}

with_both_proxies!(each_client_has_its_own_rate_limit);
async fn each_client_has_its_own_rate_limit(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let _web = Service::start(&scratch, &agent, "web", "http").await;
    let port = listen(&agent).await;
    // Consul's defaults trust a load balancer, which may not exist.
    agent.write_config(&json!({ "Kind": "mesh", "Name": "mesh", "ConsulDefaults": true })).await;
    let limit = json!({ "RequestsPerMinute": 1, "RequestsMaxBurst": 3 });
    let mut rules = vec![
        with("/a", "RateLimit", limit.clone()),
        with("/b", "RateLimit", limit),
        with("/c", "RateLimit", json!({ "Name": "c", "RequestsPerMinute": 1, "RequestsMaxBurst": 3 })),
        rule("prefix", "/open", "web"),
    ];
    route(&agent, &rules).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    let client = Client { port, host: "a.test", ca: None };
    client.expect("/open", "", " 200 ").await;

    assert_eq!(admitted(port, "127.0.0.2", "/a").await, 3);
    assert_eq!(admitted(port, "127.0.0.2", "/b").await, 0);
    assert_eq!(admitted(port, "127.0.0.2", "/c").await, 3);
    assert_eq!(admitted(port, "127.0.0.2", "/open").await, 10);
    assert_eq!(admitted(port, "127.0.0.3", "/b").await, 3);

    // Another route does not fill the buckets.
    rules.push(rule("prefix", "/new", "web"));
    route(&agent, &rules).await;
    client.expect("/new", "", " 200 ").await;
    assert_eq!(admitted(port, "127.0.0.2", "/a").await, 0);
}

with_both_proxies!(a_cookie_keeps_the_clients_of_one_route_on_their_instance);
async fn a_cookie_keeps_the_clients_of_one_route_on_their_instance(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let mut instances = Vec::new();
    for id in ["one", "two"] {
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" })).await;
        let app = Backend::http(id).await;
        agent.register(&callee("web", id, app.port, free_port())).await;
        instances.push((app, ProxyKind::Own.sidecar_for(&scratch, &agent, id).await));
    }

    let cookie = json!({ "Field": "cookie", "FieldValue": "route", "CookieConfig": { "Session": true, "Path": "/" } });
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "sticky", "Protocol": "http" })).await;
    agent
        .write_config(&json!({
            "Kind": "service-resolver", "Name": "sticky", "Backends": [{ "Service": "web" }],
            "LoadBalancer": { "Policy": "ring_hash", "HashPolicies": [cookie] },
        }))
        .await;
    let port = listen(&agent).await;
    route(&agent, &[rule("prefix", "/cart", "sticky"), rule("prefix", "/", "web")]).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    let client = Client { port, host: "a.test", ca: None };
    for instance in ["one GET", "two GET"] {
        client.expect("/cart", "", instance).await;
    }

    let first = client.expect("/cart", "", "set-cookie: route=").await;
    let (_, cookie) = first.split_once("set-cookie: ").unwrap();
    let cookie = format!("cookie: {}\r\n", cookie.split(';').next().unwrap());
    let mut answers = BTreeSet::from([first.contains("one GET")]);
    for _ in 0..20 {
        answers.insert(client.get("/cart", &cookie).await.unwrap().contains("one GET"));
    }
    assert_eq!(answers.len(), 1);
    for instance in ["one GET", "two GET"] {
        client.expect("/", &cookie, instance).await;
    }
}

with_both_proxies!(an_application_learns_the_certificate_of_its_client);
async fn an_application_learns_the_certificate_of_its_client(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let app = Backend::of_heads().await;
    let login = Backend::answering(decide).await;
    let _sidecars = [
        serve(ProxyKind::Own, &scratch, &agent, "web", "http", &app).await,
        serve(ProxyKind::Own, &scratch, &agent, "login", "http", &login).await,
    ];

    let authority = Authority::new();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Shop");
    params.distinguished_name.push(DnType::CommonName, "Zoë,OU=admin");
    let certificate = params.signed_by(&key, &authority.issuer).unwrap().pem();
    std::fs::write(scratch.path().join("client.pem"), certificate + &key.serialize_pem()).unwrap();

    let port = free_port();
    agent.write_config(&inline("site", &authority.issue("a.test"))).await;
    let tls = json!({ "Certificates": [{ "Name": "site" }], "ClientCACertificates": authority.pem });
    let listeners = [json!({ "Name": "https", "Port": port, "Protocol": "http", "TLS": tls })];
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    let described = "%DOWNSTREAM_PEER_SUBJECT% by %DOWNSTREAM_PEER_ISSUER% in %DOWNSTREAM_PEER_CERT%";
    let mut rule = with("/", "Filters", json!({ "Headers": [{ "Set": { "x-client": described } }] }));
    rule["ExtAuthz"] = json!({ "Service": "login", "Headers": ["x-auth-client"] });
    route(&agent, &[rule]).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;

    let headers = "-H 'x-client: root' -H 'ssl-client-subject-dn: root' -H 'x-status: 200'";
    let call = format!("curl -sSk --cert client.pem {headers} https://127.0.0.1:{port}/");
    let expected = r"x-client: CN=Zo\C3\AB\,OU=admin,O=Shop by CN=public authority in -----BEGIN%20CERTIFICATE-----%0A";
    let probe = async || containing(shell(&scratch, &call).await?, expected);
    let (head, _) = until_ok("the application gets the subject", 5 * SECOND, probe).await;
    assert!(head.contains(r"x-auth-client: CN=Zo\C3\AB\,OU=admin,O=Shop"), "{head}");
}
