//! Rotation of the CA root and of all leaf certificates during calls, without a failed call.

use std::time::Duration;

use rcgen::KeyPair;
use serde_json::{Value, json};
use weft_testkit::{BackgroundCalls, BuiltInProxy, Handshake, Identity, Line, Mesh, Plan, Protocol, until_ok};

/// The time limit for new leaf certificates, whose renewal is spread over time.
const RENEWED: Duration = Duration::from_secs(60);

async fn active_root(mesh: &Mesh) -> String {
    mesh.agent.get("/v1/connect/ca/roots").await["ActiveRootID"].as_str().unwrap().to_owned()
}

/// Rotates the CA root by configuring a new private key.
async fn rotate(mesh: &Mesh) {
    let before = active_root(mesh).await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    let config = json!({ "Provider": "consul", "Config": { "PrivateKey": key, "LeafCertTTL": "1h" } });
    mesh.agent.put("/v1/connect/ca/configuration", &config).await;
    until_ok("there is a new root", Duration::from_secs(5), async || match active_root(mesh).await {
        after if after == before => Err(after),
        _ => Ok(()),
    })
    .await;
}

/// The certificates of both sidecars, including their trusted CA certificates.
async fn certificates(mesh: &Mesh) -> [Value; 2] {
    [mesh.web.certificates().await, mesh.api.envoy.certificates().await]
}

/// The authority key identifier of the certificate of `api`'s sidecar.
async fn signer(mesh: &Mesh) -> Vec<u8> {
    let web = Identity::of_service(&mesh.agent, "web").await;
    Handshake::dial_13(mesh.api.public, Some(&web)).await.unwrap().issuer_key
}

async fn rotates_without_a_failed_call(plan: Plan) {
    let mesh = plan.start().await;
    let background = match plan.protocol {
        Protocol::Tcp => BackgroundCalls::tcp(mesh.upstream),
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => BackgroundCalls::http(mesh.upstream),
    };
    for _ in 0..2 {
        let certificates_before = certificates(&mesh).await;
        let signer_before = signer(&mesh).await;
        rotate(&mesh).await;
        until_ok("api's sidecar has a leaf certificate of the new root", RENEWED, async || {
            if signer(&mesh).await == signer_before { Err("still the old root".to_owned()) } else { Ok(()) }
        })
        .await;
        until_ok("both sidecars have new certificates", RENEWED, async || {
            let after = certificates(&mesh).await;
            let is_renewed = after.iter().zip(&certificates_before).all(|(after, before)| after != before);
            if is_renewed { Ok(()) } else { Err(format!("{after:?}")) }
        })
        .await;
        for _ in 0..50 {
            mesh.call().await.unwrap();
        }
    }
    background.end_after(200).await.assert_none_failed();
    let roots = mesh.agent.get("/v1/connect/ca/roots").await;
    assert_eq!(
        roots["Roots"].as_array().unwrap().len(),
        3,
        "expected the old roots while their leaf certificates are valid"
    );
}

#[tokio::test]
async fn http_calls_survive_two_rotations() {
    rotates_without_a_failed_call(Plan::of(Protocol::Http)).await;
}

#[tokio::test]
async fn tcp_calls_survive_two_rotations() {
    rotates_without_a_failed_call(Plan::of(Protocol::Tcp)).await;
}

#[tokio::test]
async fn calls_between_the_built_in_proxies_survive_two_rotations() {
    rotates_without_a_failed_call(Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Both)).await;
}

#[tokio::test]
async fn an_open_connection_survives_a_rotation() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let mut open = Line::open(mesh.upstream).await.unwrap();
    assert_eq!(open.exchange("before").await.unwrap(), "api-1 before");
    let before = certificates(&mesh).await;
    rotate(&mesh).await;
    until_ok("both sidecars have new certificates", RENEWED, async || {
        assert_eq!(open.exchange("under way").await.unwrap(), "api-1 under way");
        let after = certificates(&mesh).await;
        if after.iter().zip(&before).all(|(after, before)| after != before) {
            Ok(())
        } else {
            Err(format!("{after:?}"))
        }
    })
    .await;
    assert_eq!(open.exchange("after").await.unwrap(), "api-1 after");
}

#[tokio::test]
async fn a_leaf_certificate_of_the_old_root_is_accepted_after_a_rotation() {
    let mesh = Plan::of(Protocol::Tcp).start().await;
    let old = Identity::of_service(&mesh.agent, "web").await;
    rotate(&mesh).await;
    for _ in 0..20 {
        let mut handshake = Handshake::dial_13(mesh.api.public, Some(&old)).await.unwrap();
        assert_eq!(handshake.exchange(b"hello\n").await.unwrap(), "api-1 hello\n");
    }
}
