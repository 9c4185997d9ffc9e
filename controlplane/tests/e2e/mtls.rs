//! Mutual TLS: the clients that a service's sidecar accepts, and its own certificate.

use std::time::Duration;

use rustls::{CipherSuite, ProtocolVersion};
use serde_json::json;
use weft_testkit::{
    BuiltInProxy, Handshake, Identity, Mesh, OtherAuthority, Plan, Protocol, SECOND, Sidecar, Xds, callee, caller,
    closing_tcp, free_port, raw, tcp, until, until_ok,
};

async fn spiffe_id(mesh: &Mesh, service: &str) -> String {
    format!("spiffe://{}/ns/default/dc/dc1/svc/{service}", mesh.agent.trust_domain().await)
}

/// Asserts that the backend receives no data and the client gets no response.
async fn assert_nothing_passes(mesh: &Mesh, identity: Option<&Identity>) {
    let seen = mesh.api.backend.seen();
    if let Ok(mut handshake) = Handshake::dial_13(mesh.api.public, identity).await {
        let answer = handshake.exchange(b"hello\n").await;
        assert!(answer.is_err(), "{answer:?}");
    }
    assert_eq!(mesh.api.backend.seen(), seen);
}

#[tokio::test]
async fn calls_between_two_envoys_use_tls_1_3() {
    let mesh = Plan::of(Protocol::Tcp).with_all_stats().start().await;
    assert_eq!(mesh.call().await.unwrap(), "api-1 hello");
    let listener = mesh.api.envoy.stats(&format!("listener.*{}.ssl", mesh.api.public)).await;
    let sum = |suffix: &str| listener.iter().filter(|(name, _)| name.ends_with(suffix)).map(|(_, n)| n).sum::<u64>();
    assert!(sum("ssl.versions.TLSv1.3") > 0, "{listener:?}");
    assert_eq!(sum("ssl.handshake"), sum("ssl.versions.TLSv1.3"), "{listener:?}");
    assert_eq!(sum("ssl.no_certificate"), 0, "{listener:?}");
}

#[tokio::test]
async fn a_sidecar_has_the_spiffe_id_of_its_service_and_supports_only_tls_1_3() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let web = Identity::of_service(&mesh.agent, "web").await;
    let mut handshake = Handshake::dial_13(mesh.api.public, Some(&web)).await.unwrap();
    assert_eq!(handshake.version, ProtocolVersion::TLSv1_3);
    assert_eq!(handshake.uris, [spiffe_id(&mesh, "api").await]);
    assert_eq!(handshake.exchange(b"hello\n").await.unwrap(), "api-1 hello\n");

    let older = Handshake::dial(mesh.api.public, Some(&web), &[&rustls::version::TLS12]).await;
    assert!(older.is_err(), "TLS 1.2 was accepted");
}

#[tokio::test]
async fn both_proxies_obey_the_tls_parameters_of_the_mesh() {
    const AES: CipherSuite = CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384;
    const CHACHA: CipherSuite = CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256;
    const NEWEST: CipherSuite = CipherSuite::TLS13_AES_128_GCM_SHA256;
    let up_to = |max: &str, suite: CipherSuite| json!({ "TLSMinVersion": "TLSv1_2", "TLSMaxVersion": max, "CipherSuites": [suite.as_str()] });
    for own in [BuiltInProxy::Both, BuiltInProxy::Neither] {
        let mesh = Plan::of(Protocol::Tcp).with_built_in(own).start().await;
        let web = Identity::of_service(&mesh.agent, "web").await;
        let dial = async |suite| Handshake::dial_with(mesh.api.public, &web, suite).await;
        let set = async |incoming, outgoing, wanted: [bool; 3]| {
            let tls = json!({ "Incoming": incoming, "Outgoing": outgoing });
            mesh.agent.write_config(&json!({ "Kind": "mesh", "TLS": tls })).await;
            until_ok(&format!("{own:?} obeys {tls}"), 5 * SECOND, async || {
                let found = [dial(AES).await.is_ok(), dial(CHACHA).await.is_ok(), dial(NEWEST).await.is_ok()];
                if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
            })
            .await;
        };
        let mut earlier = dial(NEWEST).await.unwrap();
        earlier.exchange(b"hello\n").await.unwrap();
        set(up_to("TLSv1_2", AES), up_to("TLSv1_2", AES), [true, false, false]).await;
        until_ok("the call succeeds", 5 * SECOND, async || mesh.call().await).await;
        if own == BuiltInProxy::Both {
            until("the connection with TLS 1.3 ends", 5 * SECOND, async || earlier.exchange(b"hello\n").await.is_err())
                .await;
        }

        // A caller that offered TLS 1.3 or another suite would get a connection.
        set(up_to("TLSv1_3", AES), up_to("TLSv1_2", CHACHA), [true, false, true]).await;
        until("the caller finds no common suite", 5 * SECOND, async || mesh.call().await.is_err()).await;
        assert!(mesh.call().await.is_err(), "{own:?}");
        set(up_to("TLSv1_3", CHACHA), up_to("TLSv1_2", CHACHA), [false, true, true]).await;
        until_ok("the call succeeds again", 5 * SECOND, async || mesh.call().await).await;
    }
}

#[tokio::test]
async fn clients_without_a_certificate_of_the_mesh_are_rejected() {
    for protocol in [Protocol::Tcp, Protocol::Http] {
        let mesh = Plan::of(protocol).start().await;
        assert_nothing_passes(&mesh, None).await;
        let untrusted = OtherAuthority::identity(&spiffe_id(&mesh, "web").await);
        assert_nothing_passes(&mesh, Some(&untrusted)).await;
    }
}

#[tokio::test]
async fn the_public_port_rejects_plain_text() {
    let mesh = Plan::of(Protocol::Http).start().await;
    let seen = mesh.api.backend.seen();
    let answer = raw(mesh.api.public, b"GET / HTTP/1.1\r\nhost: api\r\nconnection: close\r\n\r\n").await;
    assert!(!answer.as_ref().is_ok_and(|text| text.contains("200")), "{answer:?}");
    assert_eq!(mesh.api.backend.seen(), seen);
}

/// A service that is registered with the port of another service's sidecar gets no calls, because callers verify the
/// SPIFFE id.
#[tokio::test]
async fn a_caller_refuses_a_server_with_another_services_identity() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let agent = &mesh.agent;
    let port = free_port();
    // Register "victim" with the port of api's sidecar.
    agent.register(&callee("victim", "victim", mesh.api.backend.port, mesh.api.public)).await;
    let upstreams = json!([{ "DestinationName": "victim", "LocalBindPort": port }]);
    agent.register(&caller("probe", free_port(), &upstreams)).await;
    let probe = Sidecar::sidecar_for(&mesh.scratch, agent, "probe", Xds::Delta).await;
    let failures = "ssl.fail_verify_san";
    until_ok("the caller has rejected the certificate's SPIFFE id", Duration::from_secs(10), async || {
        closing_tcp(port).await?;
        let stats = probe.stats(&format!("cluster.victim.*{failures}")).await;
        if stats.values().sum::<u64>() > 0 { Ok(()) } else { Err(format!("{stats:?}")) }
    })
    .await;
    assert!(tcp(port).await.is_err());
}
