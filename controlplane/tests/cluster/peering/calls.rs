//! Calls between the services of two peers, with Envoys and the built-in proxy.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType};
use serde_json::{Value, json};
use weft_testkit::{Backend, ProxyKind, Server, Sidecar, call_once, free_port, until_ok};

use super::{WAIT, export, get, peer, put, two_clusters, until, weft};

/// Registers a service with a sidecar, and returns the sidecar's public port.
pub(super) async fn register(server: &Server, name: &str, port: u16, upstreams: Value) -> u16 {
    let public = free_port();
    let sidecar = json!({"Port": public, "Proxy": {"Upstreams": upstreams}});
    let service = json!({"Name": name, "Port": port, "Address": "127.0.0.1", "Connect": {"SidecarService": sidecar}});
    put(server, "/v1/agent/service/register", service).await;
    public
}

pub(super) async fn gateway(proxy: ProxyKind, dir: &Path, server: &Server, id: &str) -> Sidecar {
    let service = json!({"Kind": "mesh-gateway", "Name": id, "Address": "127.0.0.1", "Port": free_port()});
    put(server, "/v1/agent/service/register", service).await;
    Sidecar::start_gateway(proxy.varied(), dir, id, &server.setup.address).await
}

pub(super) async fn envoy(dir: &Path, server: &Server, id: &str) -> Sidecar {
    Sidecar::start(dir, id, std::slice::from_ref(&server.setup.address)).await
}

pub(super) async fn configure(server: &Server, kind: &str, name: &str, mut entry: Value) {
    (entry["Kind"], entry["Name"]) = (kind.into(), name.into());
    put(server, "/v1/config", entry).await;
}

/// Waits until a call on a new connection has this status; 0: the connection is closed.
async fn until_status(what: &str, port: u16, status: u16) {
    until_ok(what, WAIT, async || {
        let reply = call_once(port).await;
        let found = reply.as_ref().map_or(0, |reply| reply.status);
        if found == status { Ok(()) } else { Err(format!("{found}: {:?}", reply.map(|reply| reply.text()))) }
    })
    .await;
}

async fn trust_domain(server: &Server) -> String {
    get(server, "/v1/agent/connect/ca/roots").await["TrustDomain"].as_str().unwrap().to_owned()
}

/// Gives a cluster a root that no former one has signed. Returns the root, with which the test can sign too.
async fn rotate(server: &Server) -> Issuer<'static, KeyPair> {
    let mut root = CertificateParams::default();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    root.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    root.not_after = rcgen::date_time_ymd(2200, 1, 1);
    root.distinguished_name.push(DnType::CommonName, "rotated");
    root.subject_alt_names = vec![uri(&format!("spiffe://{}", trust_domain(server).await))];
    let config = json!({"PrivateKey": key.serialize_pem(), "RootCert": root.self_signed(&key).unwrap().pem()});
    let body = json!({"Provider": "consul", "Config": config, "ForceWithoutCrossSigning": true});
    put(server, "/v1/connect/ca/configuration", body).await;
    Issuer::new(root, key)
}

fn uri(text: &str) -> SanType {
    SanType::URI(text.try_into().unwrap())
}

/// Whether a client with these names from this CA gets an answer of the application behind a public port.
async fn gets_in(dir: &Path, port: u16, issuer: &Issuer<'_, KeyPair>, names: &[SanType]) -> bool {
    let mut leaf = CertificateParams::default();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    leaf.subject_alt_names = names.to_vec();
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let file = dir.join("client.pem");
    std::fs::write(&file, leaf.signed_by(&key, issuer).unwrap().pem() + &key.serialize_pem()).unwrap();
    let mut command = tokio::process::Command::new("curl");
    command.args(["--insecure", "--fail", "--http1.1", "--noproxy", "*", "--max-time", "5", "--cert"]).arg(file);
    command.arg(format!("https://127.0.0.1:{port}/")).output().await.unwrap().status.success()
}

#[tokio::test]
async fn services_call_a_peer_through_gateways_as_its_intentions_allow() {
    let clusters = two_clusters("default_intention_policy = \"deny\"").await;
    let ([east, west], dir) = (&clusters.servers[..], clusters.path()) else { unreachable!() };
    let backend = Backend::http("east").await;
    let [remote, local, redirected, standby, of_built_in_proxy] = [(); 5].map(|()| free_port());
    let at_peer = |name, port| json!({"DestinationName": name, "DestinationPeer": "supplier", "LocalBindPort": port});
    let mut upstreams = json!([at_peer("api", remote), at_peer("db", local),
        {"DestinationName": "alias", "LocalBindPort": redirected}, {"DestinationName": "db", "LocalBindPort": standby}]);
    upstreams[1]["MeshGateway"] = json!({"Mode": "local"});
    register(west, "web", 9, upstreams).await;
    register(west, "cron", 9, json!([at_peer("api", of_built_in_proxy)])).await;
    configure(west, "service-resolver", "alias", json!({"Redirect": {"Service": "api", "Peer": "supplier"}})).await;
    configure(west, "service-resolver", "db", json!({"Failover": {"*": {"Targets": [{"Peer": "supplier"}]}}})).await;
    for name in ["api", "db"] {
        register(east, name, backend.port, json!([])).await;
    }
    configure(east, "service-defaults", "api", json!({"Protocol": "http"})).await;
    configure(east, "mesh", "mesh", json!({"Peering": {"PeerThroughMeshGateways": true}})).await;
    export(east, "customer", &["api", "db"]).await;
    let _east_gateway = gateway(ProxyKind::Own, dir, east, "east-gateway").await;
    peer(east, west).await;
    assert!(!get(west, "/v1/peering/supplier").await["PeerServerAddresses"].to_string().contains(":8300"));
    let (web, api, db, _cron, _west_gateway) = tokio::join!(
        envoy(dir, west, "web"),
        envoy(dir, east, "api"),
        Sidecar::start_built_in(dir, "db", &east.setup.address),
        Sidecar::start_built_in(dir, "cron", &west.setup.address),
        gateway(ProxyKind::Envoy, dir, west, "west-gateway"),
    );

    // The server name and the intentions have the exporter's name for the importer. A source without a peer is another one.
    web.wait_for(&format!("api.default.default.customer.external.{}", trust_domain(east).await)).await;
    let allow = |name: &str, peer: &str| json!({"Name": name, "Peer": peer, "Action": "allow"});
    let others = [allow("web", ""), allow("*", ""), allow("web", "supplier"), allow("cron", "customer")];
    configure(east, "service-intentions", "api", json!({"Sources": others})).await;
    until_status("cron calls api", of_built_in_proxy, 200).await;
    until_status("web is denied", remote, 403).await;
    assert!(call_once(local).await.is_err());
    for name in ["api", "db"] {
        configure(east, "service-intentions", name, json!({"Sources": [allow("web", "customer")]})).await;
    }
    assert!(weft(east, "intention list").await.unwrap().contains("peer:customer/web"));
    let all = [("remote", remote), ("local", local), ("redirect", redirected), ("failover", standby)];
    for (what, port) in all {
        until_status(what, port, 200).await;
    }
    until_status("cron is denied", of_built_in_proxy, 403).await;

    // Nothing links the new roots to the old ones, so the calls need the new trust bundles of both sides.
    for (server, sidecars) in [(east, vec![&api, &db]), (west, vec![&web])] {
        let mut former = Vec::new();
        for sidecar in &sidecars {
            former.push(leaf_serial(sidecar).await);
        }
        rotate(server).await;
        for (sidecar, former) in sidecars.into_iter().zip(former) {
            until_ok("the sidecar has a leaf of the new root", WAIT, async || {
                if leaf_serial(sidecar).await == former { Err("the leaf is the same".to_owned()) } else { Ok(()) }
            })
            .await;
        }
        // These upstreams are TCP, so that each call has a new handshake.
        for (what, port) in &all[1..] {
            until_status(what, *port, 200).await;
        }
    }

    export(east, "customer", &["api"]).await;
    until_status("db is not exported any more", local, 0).await;
    weft(east, "peering delete --name customer").await.unwrap();
    until_status("the peering has ended", remote, 0).await;
}

async fn leaf_serial(sidecar: &Sidecar) -> Value {
    let all = sidecar.certificates().await;
    all["certificates"][0]["cert_chain"][0]["serial_number"].clone()
}

#[tokio::test]
async fn the_ca_of_a_peer_cannot_sign_our_identities_with_default_deny() {
    forged_identities_are_refused("deny").await;
}

#[tokio::test]
async fn the_ca_of_a_peer_cannot_sign_our_identities_with_default_allow() {
    forged_identities_are_refused("allow").await;
}

async fn forged_identities_are_refused(policy: &str) {
    // The roots are replaced before the registered sidecars run.
    let hcl = format!("default_intention_policy = \"{policy}\"\nconnect {{ ca_rotation_wait_max = \"0s\" }}");
    let clusters = two_clusters(&hcl).await;
    let ([east, west], dir) = (&clusters.servers[..], clusters.path()) else { unreachable!() };
    let backend = Backend::http("east").await;
    let mut ports = Vec::new();
    for name in ["api", "db", "own", "private"] {
        ports.push(register(east, name, backend.port, json!([])).await);
    }
    configure(east, "service-defaults", "api", json!({"Protocol": "http"})).await;
    let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "*", "Action": "deny"},
        {"Name": "guest", "Peer": "customer", "Action": "allow"}]);
    configure(east, "service-intentions", "*", json!({"Sources": sources})).await;
    export(east, "customer", &["api", "db", "own"]).await;
    peer(east, west).await;
    let our_ca = rotate(east).await;
    let their_ca = rotate(west).await;
    until(east, "/v1/peering/customer", |peering| peering["PeerCAPems"][1].is_string()).await;
    let _sidecars = tokio::join!(
        envoy(dir, east, "api"),
        envoy(dir, east, "db"),
        Sidecar::start_built_in(dir, "own", &east.setup.address),
        envoy(dir, east, "private"),
    );

    let ours = trust_domain(east).await;
    let theirs = trust_domain(west).await;
    let id = |domain: &str, name: &str| format!("spiffe://{domain}/ns/default/dc/dc1/svc/{name}");
    let our_web = uri(&id(&ours, "web"));
    let their_web = uri(&id(&theirs, "web"));
    let guest = uri(&id(&theirs, "guest"));
    let as_host_name = SanType::DnsName(id(&ours, "web").try_into().unwrap());
    let cases = [
        ("our web", &our_ca, vec![our_web.clone()], true),
        ("their guest", &their_ca, vec![guest.clone()], true),
        ("their web", &their_ca, vec![their_web.clone()], false),
        ("our web from their CA", &their_ca, vec![our_web.clone()], false),
        ("their guest from our CA", &our_ca, vec![guest], false),
        ("our web as a second URI", &their_ca, vec![their_web.clone(), our_web.clone()], false),
        ("our web after a URI of no service", &their_ca, vec![uri(&format!("spiffe://{theirs}/x")), our_web], false),
        ("our web as a DNS name", &their_ca, vec![their_web, as_host_name], false),
    ];
    for (what, issuer, names, is_allowed) in &cases {
        for (sidecar, port) in ["Envoy with HTTP", "Envoy with TCP", "the built-in proxy"].iter().zip(&ports) {
            assert_eq!(gets_in(dir, *port, issuer, names).await, *is_allowed, "{what} at {sidecar}");
        }
        assert_eq!(gets_in(dir, ports[3], issuer, names).await, *what == "our web", "{what} at a private service");
    }
}

#[tokio::test]
async fn a_namespace_is_exported_and_admitted_by_its_wildcard() {
    let clusters = two_clusters("default_intention_policy = \"deny\"").await;
    let ([east, west], dir) = (&clusters.servers[..], clusters.path()) else { unreachable!() };
    let backend = Backend::http("east").await;
    let port = free_port();
    let upstream = json!({"DestinationName": "shop/api", "DestinationPeer": "supplier", "LocalBindPort": port});
    register(west, "bank/web", 9, json!([upstream])).await;
    for name in ["shop/api", "other/api"] {
        register(east, name, backend.port, json!([])).await;
    }
    configure(east, "service-defaults", "shop/api", json!({"Protocol": "http"})).await;
    export(east, "customer", &["*", "shop/*"]).await;
    let _gateway = gateway(ProxyKind::Own, dir, east, "east-gateway").await;
    peer(east, west).await;
    let _sidecars =
        tokio::join!(envoy(dir, west, "bank/web"), Sidecar::start_built_in(dir, "shop/api", &east.setup.address));
    for (source, status) in [("*", 403), ("bank/*", 200)] {
        let sources = json!([{"Name": source, "Peer": "customer", "Action": "allow"}]);
        configure(east, "service-intentions", "shop/api", json!({"Sources": sources})).await;
        until_status(source, port, status).await;
    }
    let imported = json!([{"Service": "api", "Namespace": "shop", "SourcePeer": "supplier"}]);
    assert_eq!(get(west, "/v1/imported-services").await, imported);
}

#[tokio::test]
async fn a_revocation_waits_for_the_proxies_of_a_peer() {
    let acls = format!(
        "acl {{ enabled = true default_policy = \"allow\" tokens {{ initial_management = \"{}\" }} }}",
        super::ROOT
    );
    let clusters = two_clusters(&acls).await;
    let ([east, west], dir) = (&clusters.servers[..], clusters.path()) else { unreachable!() };
    register(east, "api", 9, json!([])).await;
    export(east, "customer", &["api"]).await;
    peer(east, west).await;
    let api = Sidecar::start_built_in(dir, "api", &east.setup.address).await;
    let distrusted = weft(west, "connect ca rotate --distrust-old").await.unwrap();
    assert!(distrusted.contains("The peer supplier has confirmed"), "{distrusted}");

    // The revocation lasts as long as the certificate, although new ones have a shorter lifetime.
    let token = put(west, "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": "web"}]})).await;
    let [accessor, secret] = ["AccessorID", "SecretID"].map(|field| token[field].as_str().unwrap());
    let leaf = west.get(&format!("/v1/agent/connect/ca/leaf/web?token={secret}")).await;
    put(west, "/v1/connect/ca/configuration", json!({"Provider": "consul", "Config": {"LeafCertTTL": "1h"}})).await;
    drop(api);
    weft(west, &format!("acl token delete --id {accessor}")).await.unwrap();
    let report = get(west, "/v1/weft/ca/revocations").await;
    assert!(report["NotKnown"].to_string().contains("the peer supplier"), "{report}");
    let row = report["Revocations"].as_array().unwrap().iter().find(|row| row["Services"] == json!(["web"]));
    assert!(row.unwrap()["Until"].as_str() > leaf["ValidBefore"].as_str(), "{report}");
    let _api = Sidecar::start_built_in(dir, "api", &east.setup.address).await;
    let report = get(west, "/v1/weft/ca/revocations?wait=60s").await;
    assert_eq!((&report["Peers"], &report["NotKnown"]), (&json!(["supplier"]), &json!([])));
}
