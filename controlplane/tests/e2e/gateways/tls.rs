//! API gateways with server names, client certificates, weights for TCP, and backends that expect TLS.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use weft_testkit::{
    Agent, Identity, ProxyKind, SECOND, Scratch, Sidecar, any_server, callee, exchange, free_port, tcp, until_ok,
    with_both_proxies,
};

use super::api::{inline, rule};
use super::{Authority, Client, Service, containing};

fn listener(name: &str, port: u16, protocol: &str, tls: &Value) -> Value {
    json!({ "Name": name, "Port": port, "Protocol": protocol, "TLS": tls })
}

async fn route(agent: &Agent, listener: &str, mut fields: Value) {
    fields["Kind"] = json!(if fields["Rules"].is_null() { "tcp-route" } else { "http-route" });
    (fields["Name"], fields["Parents"]) = (json!(listener), json!([{ "Name": "edge", "SectionName": listener }]));
    agent.write_config(&fields).await;
}

/// Starts `web`, and `secure`, whose application is the returned listener: it serves `web` with TLS for `app.a.test`.
async fn services(
    sidecars: ProxyKind,
    scratch: &Scratch,
    agent: &Agent,
    authority: &Authority,
) -> (Value, (Service, Sidecar)) {
    let web = Service::behind(sidecars, scratch, agent, "web", "http").await;
    let port = free_port();
    agent.register(&callee("secure", "secure", port, free_port())).await;
    agent.write_config(&inline("app", &authority.issue("app.a.test"))).await;
    route(agent, "app", json!({ "Rules": [rule("prefix", "/", "web")] })).await;
    let tls = json!({ "ServerName": "app.a.test", "Certificates": [{ "Name": "app" }] });
    (listener("app", port, "http", &tls), (web, sidecars.sidecar_for(scratch, agent, "secure").await))
}

async fn get_as(port: u16, name: &'static str, identity: Option<&Identity>) -> Result<String, String> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let connecting = TlsConnector::from(Arc::new(any_server(identity))).connect(name.try_into().unwrap(), stream);
    let mut stream = connecting.await.map_err(|error| error.to_string())?;
    containing(exchange(&mut stream, b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").await?, "web GET /")
}

with_both_proxies!(listeners_share_a_port_by_server_name);
async fn listeners_share_a_port_by_server_name(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let inner = Authority::new();
    let outer = Authority::new();
    let agent = Agent::dev(&scratch).await;
    let (app, _services) = services(sidecars, &scratch, &agent, &inner).await;
    let _tcp = [
        Service::behind(sidecars, &scratch, &agent, "one", "tcp").await,
        Service::behind(sidecars, &scratch, &agent, "two", "tcp").await,
    ];
    let port = free_port();
    let split = free_port();
    let site = json!([{ "Name": "site" }]);
    agent.write_config(&inline("site", &outer.issue("*.a.test"))).await;
    let listeners = [
        app,
        listener("wide", port, "http", &json!({ "ServerName": "*.a.test", "Certificates": site })),
        listener("through", port, "tcp", &json!({ "ServerName": "App.a.test" })),
        listener("unbound", port, "tcp", &json!({ "ServerName": "unbound.a.test" })),
        listener(
            "staff",
            port,
            "http",
            &json!({ "ServerName": "staff.a.test", "Certificates": site, "ClientCACertificates": inner.pem }),
        ),
        listener("split", split, "tcp", &json!({})),
    ];
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    route(&agent, "wide", json!({ "Rules": [rule("prefix", "/wide", "web")] })).await;
    route(&agent, "staff", json!({ "Rules": [rule("prefix", "/", "web")] })).await;
    route(&agent, "through", json!({ "Services": [{ "Name": "secure" }] })).await;
    route(&agent, "split", json!({ "Services": [{ "Name": "one", "Weight": 2 }, { "Name": "two", "Weight": 1 }] }))
        .await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;

    let client = |host, ca| Client { port, host, ca: Some(ca) };
    client("x.a.test", &outer.pem).expect("/wide", "", "web GET /wide").await;
    client("x.a.test", &outer.pem).expect("/", "", "404").await;
    client("app.a.test", &inner.pem).expect("/", "", "web GET /").await;
    assert!(client("unbound.a.test", &outer.pem).get("/wide", "").await.is_err());
    get_as(port, "staff.a.test", Some(&inner.issue("ann"))).await.unwrap();
    get_as(port, "staff.a.test", Some(&outer.issue("bob"))).await.unwrap_err();
    get_as(port, "staff.a.test", None).await.unwrap_err();
    get_as(port, "other.test", None).await.unwrap_err();
    for name in ["one", "two"] {
        until_ok(name, 5 * SECOND, async || containing(tcp(split).await?, name)).await;
    }
}

with_both_proxies!(a_listener_limits_the_chain_of_a_client);
async fn a_listener_limits_the_chain_of_a_client(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let _web = Service::start(&scratch, &agent, "web", "http").await;
    let root = Authority::new();
    agent.write_config(&inline("site", &root.issue("a.test"))).await;

    let port = free_port();
    let tls = json!({ "Certificates": [{ "Name": "site" }], "ClientCACertificates": root.pem, "ClientVerifyDepth": 2 });
    let listeners = [listener("staff", port, "http", &tls)];
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    route(&agent, "staff", json!({ "Rules": [rule("prefix", "/", "web")] })).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;

    let department = root.intermediate("department");
    let mut ann = department.issue("ann");
    ann.chain += &department.pem;
    until_ok("one intermediate CA is accepted", 5 * SECOND, async || get_as(port, "a.test", Some(&ann)).await).await;

    let team = department.intermediate("team");
    let mut bob = team.issue("bob");
    bob.chain.extend([team.pem, department.pem]);
    get_as(port, "a.test", Some(&bob)).await.unwrap_err();
}

with_both_proxies!(a_gateway_verifies_backends_with_tls);
async fn a_gateway_verifies_backends_with_tls(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let authority = Authority::new();
    let other = Authority::new();
    let agent = Agent::dev(&scratch).await;
    let (app, _services) = services(sidecars, &scratch, &agent, &authority).await;
    let port = free_port();
    let cases = [
        ("valid", "app.a.test", &authority, json!([]), "web GET"),
        ("named", "app.a.test", &authority, json!(["spiffe://a.test/x", "app.a.test"]), "web GET"),
        ("other-ca", "app.a.test", &other, json!([]), "503"),
        ("other-name", "app.a.test", &authority, json!(["b.test"]), "503"),
        ("other-sni", "b.test", &authority, json!(["app.a.test"]), "503"),
    ];
    let mut backends = Vec::new();
    let mut rules = Vec::new();
    for (name, sni, ca, names, _) in &cases {
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http" })).await;
        rules.push(rule("exact", &format!("/{name}"), name));
        backends.push(json!({
            "Name": name, "Services": [{ "Name": "secure" }], "SNI": sni, "CACertificates": ca.pem, "SubjectAltNames": names,
        }));
    }
    let listeners = [app, listener("front", port, "http", &json!({}))];
    let mut entry = json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners, "TLSBackends": backends });
    agent.write_config(&entry).await;
    route(&agent, "front", json!({ "Rules": rules })).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;

    let client = Client { port, host: "a.test", ca: None };
    for (name, .., wanted) in cases {
        client.expect(&format!("/{name}"), "", wanted).await;
    }
    entry["TLSBackends"][2]["CACertificates"] = json!(authority.pem.replace('\n', "\r\n  "));
    agent.write_config(&entry).await;
    client.expect("/other-ca", "", "web GET").await;
    entry["TLSBackends"][3] = json!({ "Name": "other-name", "Services": [{ "Name": "secure" }], "SNI": "app.a.test", "InsecureSkipVerify": true });
    agent.write_config(&entry).await;
    client.expect("/other-name", "", "web GET").await;
    entry["TLSBackends"][2]["CACertificates"] = json!(other.pem.replace("MII", "AAA"));
    let refused = agent.send("PUT", "/v1/config", entry.to_string()).await.text();
    assert!(refused.contains("TLSBackends[2].CACertificates"), "{refused}");

    let sources = json!([{ "Name": "edge", "Action": "deny" }]);
    agent.write_config(&json!({ "Kind": "service-intentions", "Name": "secure", "Sources": sources })).await;
    client.expect("/valid", "", "503").await;
}
