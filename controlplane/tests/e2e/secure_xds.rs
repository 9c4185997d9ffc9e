//! xDS over mutual TLS.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::json;
use weft_testkit::{Agent, Scratch, Sidecar, caller, free_port, until_ok};

/// Envoy's counter of failed connections to its control plane.
const FAILED: &str = "cluster.local_agent.upstream_cx_connect_fail";

/// Starts an agent that serves gRPC over mutual TLS, with the files of its CA in the test's folder.
async fn agent(scratch: &Scratch) -> (Agent, u16) {
    authority(scratch, "ca", &["agent", "envoy"]);
    authority(scratch, "other-ca", &["stranger"]);
    let at = scratch.path().display();
    let text = format!(
        "tls {{ grpc {{ ca_file = \"{at}/ca.pem\" cert_file = \"{at}/agent.pem\" key_file = \"{at}/agent-key.pem\"
         verify_incoming = true }} }}"
    );
    let file = scratch.path().join("weft.hcl");
    let port = free_port();
    fs::write(&file, text).unwrap();
    let more = ["--config-file", file.to_str().unwrap(), "--grpc-tls-port", &port.to_string()];
    (Agent::dev_with(scratch, &more).await, port)
}

/// Creates a CA with leaf certificates for `localhost`.
fn authority(scratch: &Scratch, ca: &str, leaves: &[&str]) {
    let write = |name: String, text: String| fs::write(scratch.path().join(name), text).unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    write(format!("{ca}.pem"), params.self_signed(&key).unwrap().pem());
    let issuer = Issuer::new(params, key);
    for leaf in leaves {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        // The common name must differ from the CA's: with equal subject and issuer, a certificate looks self-signed.
        params.distinguished_name.push(DnType::CommonName, *leaf);
        write(format!("{leaf}.pem"), params.signed_by(&key, &issuer).unwrap().pem());
        write(format!("{leaf}-key.pem"), key.serialize_pem());
    }
}

/// The TLS flags of `weft connect envoy`: trusted CA, client certificate, and expected server name.
fn flags(scratch: &Scratch, port: u16, ca: &str, own: Option<&str>, name: &str) -> Vec<String> {
    let path = |file: &str| -> PathBuf { scratch.path().join(file) };
    let mut flags = vec![
        format!("--grpc-addr=https://127.0.0.1:{port}"),
        format!("--grpc-ca-file={}", path(&format!("{ca}.pem")).display()),
        format!("--tls-server-name={name}"),
    ];
    if let Some(own) = own {
        flags.push(format!("--client-cert={}", path(&format!("{own}.pem")).display()));
        flags.push(format!("--client-key={}", path(&format!("{own}-key.pem")).display()));
    }
    flags
}

#[tokio::test]
async fn a_sidecar_gets_its_configuration_only_with_valid_certificates() {
    let scratch = Scratch::new();
    let (agent, port) = agent(&scratch).await;
    agent.register(&caller("web", free_port(), &json!([]))).await;
    let refused = [
        ("Envoy trusts another CA", flags(&scratch, port, "other-ca", Some("envoy"), "localhost")),
        ("Envoy expects another server name", flags(&scratch, port, "ca", Some("envoy"), "server.dc1.consul")),
        ("Envoy has no client certificate", flags(&scratch, port, "ca", None, "localhost")),
        ("Envoy's client certificate is from another CA", flags(&scratch, port, "ca", Some("stranger"), "localhost")),
    ];
    for (why, flags) in refused {
        let stranger = Sidecar::launch_with(&scratch, &agent, "web", &flags);
        until_ok(why, Duration::from_secs(20), async || match stranger.try_stat(FAILED).await {
            Some(failed) if failed > 0 => Ok(()),
            found => Err(format!("{found:?}")),
        })
        .await;
        assert!(!stranger.is_live().await, "{why}");
        assert_eq!(stranger.stat("listener_manager.lds.update_success").await, 0, "{why}");
    }
    let sidecar =
        Sidecar::launch_with(&scratch, &agent, "web", &flags(&scratch, port, "ca", Some("envoy"), "localhost"));
    sidecar.wait_live().await;
    assert!(sidecar.stat("cluster.local_agent.ssl.handshake").await > 0);
}

#[tokio::test]
async fn the_relay_of_a_gateway_uses_mutual_tls() {
    let scratch = Scratch::new();
    let (agent, port) = agent(&scratch).await;
    let address = agent.address();
    let flags = flags(&scratch, port, "ca", Some("envoy"), "localhost");
    let of_gateway = ["--gateway", "api", "--register", "--http-addr", &address];
    let flags = Vec::from_iter(of_gateway.into_iter().chain(flags.iter().map(String::as_str)));
    let gateway = Sidecar::envoy(&weft_testkit::binary(), scratch.path(), "edge", &flags);
    gateway.wait_live().await;
    assert!(gateway.config_dump().await.to_string().contains("local_agent_relay"), "{}", gateway.log());
}
