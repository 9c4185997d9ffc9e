//! Terminating gateways.

use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use weft_testkit::{
    Agent, Backend, ProxyKind, SECOND, Scratch, Sidecar, caller, closing_tcp, free_port, tcp, until_ok,
    with_both_proxies,
};

use super::{Authority, Client, containing, until_healthy};

const MANAGEMENT: &str = "e95b599e-166e-7d80-08ad-aee76e7ddf19";
const GATEWAY: &str = "3f1c6e0a-52b7-4d59-9c1e-7a0d8b64f2c3";

/// Registers an instance of a service outside the mesh.
pub(super) async fn external(agent: &Agent, name: &str, (address, port): (&str, u16), version: &str) {
    let service = json!({ "Service": name, "Address": address, "Port": port, "Meta": { "version": version } });
    agent
        .put(
            "/v1/catalog/register",
            &json!({ "Node": format!("{name}-{version}"), "Address": "127.0.0.1", "Service": service }),
        )
        .await;
}

/// Registers a caller with an upstream for each service, and returns their local ports.
async fn register_caller<const N: usize>(agent: &Agent, name: &str, services: [&str; N]) -> [u16; N] {
    let ports = services.map(|_| free_port());
    let upstreams =
        services.iter().zip(ports).map(|(to, port)| json!({ "DestinationName": to, "LocalBindPort": port }));
    agent.register(&caller(name, free_port(), &upstreams.collect::<Value>())).await;
    ports
}

async fn until_answer(port: u16, wanted: &str) {
    until_ok(wanted, 5 * SECOND, async || containing(tcp(port).await?, wanted)).await;
}

/// A server that ends mutual TLS for `host` and passes the connections on to `backend`.
async fn tls_in_front_of(backend: u16, authority: &Authority, host: &str) -> u16 {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let identity = authority.issue(host);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider)).build().unwrap();
    let chain = vec![CertificateDer::from_pem_slice(identity.chain.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let acceptor =
        TlsAcceptor::from(Arc::new(config.with_client_cert_verifier(clients).with_single_cert(chain, key).unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let accepting = acceptor.accept(stream);
            tokio::spawn(async move {
                let mut outer = accepting.await?;
                tokio::io::copy_bidirectional(&mut outer, &mut TcpStream::connect(("127.0.0.1", backend)).await?).await
            });
        }
    });
    port
}

with_both_proxies!(a_terminating_gateway_enforces_intentions_for_the_services_of_its_token);
async fn a_terminating_gateway_enforces_intentions_for_the_services_of_its_token(
    proxy: ProxyKind,
    sidecars: ProxyKind,
) {
    let scratch = Scratch::new();
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{MANAGEMENT}\" default = \"{MANAGEMENT}\" }} }}"
    );
    let agent = Agent::dev_with(&scratch, &["--hcl", &acl]).await;
    until_ok("the token exists", 5 * SECOND, async || {
        containing(agent.send("GET", "/v1/acl/tokens", "").await.text(), "AccessorID")
    })
    .await;
    let identities = async |names: &[&str]| {
        let identities: Value = names.iter().map(|name| json!({ "ServiceName": name })).collect();
        let token = json!({ "AccessorID": "0b6f1d52-8a43-4c7e-b2d9-5e3a9c7f1a60", "SecretID": GATEWAY, "ServiceIdentities": identities });
        let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
        let exists = agent.send("GET", &path, "").await.status == 200;
        agent.put(if exists { &path } else { "/v1/acl/token" }, &token).await;
    };
    identities(&["out", "db", "billing"]).await;
    let old = Backend::tcp("db-1").await;
    let new = Backend::tcp("db-2").await;
    let vault = Backend::tcp("vault").await;
    let billing =
        Backend::answering(|head, _| Response::new(Full::new(Bytes::from(format!("host {:?}", head.headers["host"])))))
            .await;
    external(&agent, "db", ("127.0.0.1", old.port), "1").await;
    external(&agent, "db", ("127.0.0.1", new.port), "2").await;
    external(&agent, "vault", ("127.0.0.1", vault.port), "1").await;
    external(&agent, "billing", ("localhost", billing.port), "1").await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "billing", "Protocol": "http" })).await;
    agent.write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "*" }] })).await;
    let [db, secret, http] = register_caller(&agent, "web", ["db", "vault", "billing"]).await;
    let _web = sidecars.sidecar_for(&scratch, &agent, "web").await;
    let _gateway = proxy.gateway(&scratch, &agent, "terminating", "out", free_port(), &["--token", GATEWAY]).await;
    until_healthy(&agent, "out").await;
    for (service, wanted) in [("db", "out"), ("web", "web-sidecar-proxy")] {
        let found = agent.get(&format!("/v1/health/connect/{service}")).await;
        assert_eq!(found.as_array().unwrap().iter().map(|row| &row["Service"]["ID"]).collect::<Vec<_>>(), [wanted]);
    }

    until_answer(db, "db-1").await;
    until_answer(db, "db-2").await;
    let http = Client { port: http, host: "billing", ca: None };
    http.expect("/", "", "host \"localhost\"").await;
    agent.permit("web", "billing", &json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/admin" } }])).await;
    http.expect("/admin", "", "403").await;
    http.expect("/", "", "200 OK").await;

    closing_tcp(secret).await.unwrap();
    let proxies = agent.get("/v1/weft/proxies").await.to_string();
    assert!(proxies.contains("token lacks service:write for vault"), "{proxies}");
    identities(&["out", "db", "vault"]).await;
    until_answer(secret, "vault").await;
    http.expect("/", "", "503").await;

    let subsets = json!({ "new": { "Filter": "Service.Meta.version == 2" } });
    agent
        .write_config(&json!({ "Kind": "service-resolver", "Name": "db", "DefaultSubset": "new", "Subsets": subsets }))
        .await;
    until_ok("only the subset answers", 5 * SECOND, async || {
        for _ in 0..16 {
            containing(tcp(db).await?, "db-2")?;
        }
        Ok(())
    })
    .await;
    agent.intend("web", "db", "deny").await;
    until_ok("the intention holds", SECOND, async || closing_tcp(db).await).await;
    until_answer(secret, "vault").await;

    // Refusals belong to the linked service, also if its subset is called.
    for (service, rule) in [("billing", "web~billing#0"), ("db", "web~db")] {
        until_ok("the refusal is reported", 5 * SECOND, async || {
            closing_tcp(db).await?;
            containing(agent.get(&format!("/v1/weft/refusals?from=web&to={service}")).await.to_string(), rule)
        })
        .await;
    }

    identities(&["out", "db", "billing"]).await;
    http.expect("/", "", "200 OK").await;
    for to in ["db", "billing"] {
        agent.put("/v1/config?for=3s", &json!({"Kind": "grant", "Name": "a", "From": "web", "To": to})).await;
    }
    until_answer(db, "db-").await;
    http.expect("/admin", "", "200 OK").await;
    drop(agent);
    until_ok("the gateway ends the grant", 10 * SECOND, async || closing_tcp(db).await).await;
    http.expect("/admin", "", "403").await;
}

with_both_proxies!(a_terminating_gateway_originates_tls_and_demands_the_name);
async fn a_terminating_gateway_originates_tls_and_demands_the_name(proxy: ProxyKind, sidecars: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let authority = Authority::new();
    let backend = Backend::tcp("bank").await;
    let server = tls_in_front_of(backend.port, &authority, "localhost").await;
    let own = authority.issue("gateway.test");
    let [ca, certificate, key] =
        [("ca", &authority.pem), ("certificate", &own.chain), ("key", &own.key)].map(|(name, text)| {
            fs::write(scratch.path().join(name), text).unwrap();
            scratch.path().join(name)
        });
    // Each service with its address, its SNI and its CA file.
    let services = [
        ("by-sni", "127.0.0.1", "localhost", ca.clone()),
        ("by-address", "localhost", "", ca.clone()),
        ("other-sni", "localhost", "bank.test", ca.clone()),
        ("other-address", "127.0.0.1", "", ca),
        ("unreadable", "localhost", "", scratch.path().join("missing")),
    ];
    let mut linked = Vec::new();
    for (name, address, sni, ca) in &services {
        external(&agent, name, (address, server), "1").await;
        linked.push(json!({ "Name": name, "SNI": sni, "CAFile": ca, "CertFile": certificate, "KeyFile": key }));
    }
    agent.write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": linked })).await;
    let gateway = proxy.gateway(&scratch, &agent, "terminating", "out", free_port(), &[]).await;
    until_healthy(&agent, "out").await;
    let [by_sni, by_address, refused @ ..] = register_caller(&agent, "web", services.each_ref().map(|it| it.0)).await;
    let _web = sidecars.sidecar_for(&scratch, &agent, "web").await;

    until_answer(by_sni, "bank hello").await;
    until_answer(by_address, "bank hello").await;
    let seen = backend.seen();
    until_ok("both wrong names are the reason", 5 * SECOND, async || {
        for port in refused {
            closing_tcp(port).await.unwrap();
        }
        let failures = gateway.stats("other-.*ssl.fail_verify_san").await;
        if failures.values().filter(|count| **count > 0).count() == 2 { Ok(()) } else { Err(format!("{failures:?}")) }
    })
    .await;
    assert_eq!(backend.seen(), seen);
    // The file that the gateway cannot read delays no other change.
    agent.intend("web", "by-sni", "deny").await;
    until_ok("the intention holds", SECOND, async || closing_tcp(by_sni).await).await;

    // A CA file that appears, and one that is overwritten.
    containing(agent.get("/v1/weft/proxies?all").await.to_string(), "ca-file:unreadable: ").unwrap();
    fs::write(scratch.path().join("missing"), &authority.pem).unwrap();
    fs::write(scratch.path().join("ca"), Authority::new().pem).unwrap();
    until_answer(refused[2], "bank hello").await;
    until_ok("the former CA is not trusted", 5 * SECOND, async || closing_tcp(by_address).await).await;
    super::certificate_files::until_reported(&agent, &[]).await;
}

with_both_proxies!(the_built_in_proxy_calls_a_linked_service_whose_name_dns_does_not_allow);
async fn the_built_in_proxy_calls_a_linked_service_whose_name_dns_does_not_allow(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let backend = Backend::tcp("db").await;
    let agent = Agent::dev(&scratch).await;
    external(&agent, "db-", ("127.0.0.1", backend.port), "1").await;
    agent.write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "*" }] })).await;
    let [port] = register_caller(&agent, "web", ["db-"]).await;
    let _web = Sidecar::built_in_sidecar_for(&scratch, &agent, "web").await;
    let _gateway = proxy.gateway(&scratch, &agent, "terminating", "out", free_port(), &[]).await;
    until_healthy(&agent, "out").await;
    until_answer(port, "db").await;
}
