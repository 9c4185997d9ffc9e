//! Ingress gateways.

use rcgen::KeyPair;
use serde_json::json;
use weft_testkit::{
    Agent, ProxyKind, SECOND, Scratch, closing_tcp, free_port, tcp, until, until_ok, with_both_proxies,
};

use super::{Client, Service, containing, mesh_root, until_healthy};
use crate::refusals::until_counted;

with_both_proxies!(a_host_with_a_namespace_never_reaches_default);
async fn a_host_with_a_namespace_never_reaches_default(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let mut running = Vec::new();
    // The last namespace has the name of the datacenter.
    for name in ["shop", "red/shop", "dc1/shop"] {
        running.push(Service::behind(sidecars, &scratch, &agent, name, "http").await);
    }
    let [ready, port, single, secure] = std::array::from_fn(|_| free_port());
    let all = json!([{ "Name": "*" }, { "Name": "*", "Namespace": "red" }, { "Name": "*", "Namespace": "dc1" }]);
    let listeners = json!([
        { "Port": port, "Protocol": "http", "Services": all },
        { "Port": single, "Protocol": "http", "Services": [{ "Name": "shop" }] },
        { "Port": secure, "Protocol": "http", "TLS": { "Enabled": true }, "Services": all },
    ]);
    agent.write_config(&json!({ "Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners })).await;
    let _gateway = proxy.gateway(&scratch, &agent, "ingress", "edge", ready, &[]).await;
    let root = mesh_root(&agent).await;
    let certified = "red.dc1.consul red.consul red.ns.consul red.ns.dc1.dc.consul red.ns.default.ap.dc1.dc.consul";
    for (port, ca, wanted, places) in [
        (port, None, "\nred/shop GET", "RED.dc1.consul red.test dc1.dc.red.ns.consul default.ap.red.ns.consul"),
        (secure, Some(root.as_str()), "\nred/shop GET", certified),
        (port, None, "\ndc1/shop GET", "dc1.dc1.consul dc1.ns.consul"),
        (port, None, "\nshop GET", "consul DC1.consul dc1.dc.consul default.dc1.consul default.ns.consul example.test"),
        (
            port,
            None,
            "404",
            "blue.dc1.consul Blue.consul blue.ns.consul dc1.dc.blue.ns.consul. blue.ns.test blue.dc2.consul",
        ),
        (single, None, "404", "red.dc1.consul"),
    ] {
        for place in places.split(' ') {
            Client { port, host: &format!("shop.ingress.{place}"), ca }.expect("/", "", wanted).await;
        }
    }
}

with_both_proxies!(an_ingress_gateway_exposes_services_by_port_and_host);
async fn an_ingress_gateway_exposes_services_by_port_and_host(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let _web = Service::behind(sidecars, &scratch, &agent, "web", "http").await;
    let _shop = Service::behind(sidecars, &scratch, &agent, "shop", "http2").await;
    let _db = Service::behind(sidecars, &scratch, &agent, "db", "tcp").await;
    let [ready, single, several, secure, stream] = std::array::from_fn(|_| free_port());
    let entry = |host: &str| {
        let shop = json!({ "Name": "shop", "Hosts": [format!("{host}:443")], "ResponseHeaders": { "Set": { "x-via": "edge" } } });
        json!({ "Kind": "ingress-gateway", "Name": "edge", "Listeners": [
            { "Port": single, "Protocol": "http", "Services": [{ "Name": "web" }] },
            { "Port": several, "Protocol": "http", "Services": [shop, { "Name": "*" }] },
            { "Port": secure, "Protocol": "http", "TLS": { "Enabled": true }, "Services": [shop, { "Name": "web" }] },
            { "Port": stream, "Services": [{ "Name": "db" }] },
        ] })
    };
    agent.write_config(&entry("shop.test")).await;
    let _gateway = proxy.gateway(&scratch, &agent, "ingress", "edge", ready, &[]).await;
    until_healthy(&agent, "edge").await;
    let plain = |port, host| Client { port, host, ca: None };
    plain(ready, "localhost").expect("/ready", "", "200 OK").await;

    plain(single, "anything.test").expect("/a", "", "web GET /a").await;
    plain(several, "web.ingress.consul").expect("/a", "", "web GET /a").await;
    let answer = plain(several, "SHOP.test").expect("/a", "", "shop GET /a").await;
    assert!(answer.contains("x-via: edge"), "{answer}");
    let unknown = plain(several, "other.test").expect("/", "", "404").await;
    assert!(unknown.contains("x-weft-hosts: shop.test, <service>.ingress.*"), "{unknown}");
    until_ok("TCP passes", 5 * SECOND, async || containing(tcp(stream).await?, "db hello")).await;

    let root = mesh_root(&agent).await;
    let verifying = |host| Client { port: secure, host, ca: Some(&root) };
    verifying("shop.test").expect("/", "", "shop GET /").await;
    verifying("web.ingress.dc1.consul").expect("/", "", "web GET /").await;
    assert!(plain(secure, "shop.test").get("/", "").await.is_err(), "the port needs TLS");
    agent.write_config(&entry("store.test")).await;
    verifying("store.test").expect("/", "", "shop GET /").await;

    let rotation = json!({ "Provider": "consul", "Config": { "PrivateKey": KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem() } });
    agent.put("/v1/connect/ca/configuration", &rotation).await;
    until("the new root is active", 5 * SECOND, async || mesh_root(&agent).await != root).await;
    Client { port: secure, host: "store.test", ca: Some(&mesh_root(&agent).await) }.expect("/", "", "shop GET /").await;

    // The gateway calls with the identity of its own service.
    agent.intend("edge", "db", "deny").await;
    until_ok("the intention holds", SECOND, async || closing_tcp(stream).await).await;

    // A client outside the mesh does not learn which rule has refused the gateway.
    agent.intend("edge", "web", "deny").await;
    let answer = plain(single, "anything.test").expect("/a", "", "403").await;
    assert!(!answer.contains("x-weft-rule"), "{answer}");
    until_counted(&agent, "to=web", &json!([["edge", "edge~web", 1]])).await;
}
