//! Ingress, API and terminating gateways: the built-in proxy and Envoy, started with `--gateway --register`.

mod address_lists;
mod api;
mod body_limits;
mod built_in_proxy;
mod certificate_files;
mod client_limits;
mod grpc_web;
mod host_names;
mod ingress;
mod openssl;
mod pki;
mod renewals;
mod route_policies;
mod terminating;
mod tls;

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::json;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use weft_testkit::{
    Agent, Backend, Identity, ProxyKind, SECOND, Scratch, Sidecar, callee, exchange, free_port, until_ok,
};

/// A service in the mesh, with its sidecar.
struct Service {
    _backend: Backend,
    _sidecar: Sidecar,
}

impl Service {
    async fn start(scratch: &Scratch, agent: &Agent, name: &str, protocol: &str) -> Self {
        Self::behind(ProxyKind::Own, scratch, agent, name, protocol).await
    }

    async fn behind(sidecar: ProxyKind, scratch: &Scratch, agent: &Agent, name: &str, protocol: &str) -> Self {
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol })).await;
        let backend = if protocol == "tcp" { Backend::tcp(name).await } else { Backend::http(name).await };
        agent.register(&callee(name, name, backend.port, free_port())).await;
        Self { _backend: backend, _sidecar: sidecar.sidecar_for(scratch, agent, name).await }
    }
}

/// A CA outside the mesh.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "public authority");
        Self { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    fn intermediate(&self, name: &str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self { pem: params.signed_by(&key, &self.issuer).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    fn issue(&self, host: &str) -> Identity {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = CertificateParams::new([host.to_owned()]).unwrap();
        Identity { chain: params.signed_by(&key, &self.issuer).unwrap().pem(), key: key.serialize_pem() }
    }
}

/// The active root certificate of the mesh.
async fn mesh_root(agent: &Agent) -> String {
    let roots = agent.get("/v1/connect/ca/roots").await;
    let active = roots["Roots"].as_array().unwrap().iter().find(|root| root["Active"] == true).unwrap();
    active["RootCert"].as_str().unwrap().to_owned()
}

/// A client outside the mesh that opens a connection for each request.
#[derive(Clone, Copy)]
struct Client<'a> {
    port: u16,
    host: &'a str,
    /// The CA that the client verifies the gateway with, for `host`; `None`: no TLS.
    ca: Option<&'a str>,
}

impl Client<'_> {
    /// The whole response to a request with these further header lines.
    async fn get(self, path: &str, headers: &str) -> Result<String, String> {
        let request = format!("GET {path} HTTP/1.1\r\nhost: {}:{}\r\n{headers}\r\n", self.host, self.port);
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.map_err(|error| error.to_string())?;
        let Some(ca) = self.ca else { return exchange(&mut stream, request.as_bytes()).await };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let connector = TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth()));
        let connecting = connector.connect(ServerName::try_from(self.host.to_owned()).unwrap(), stream);
        let connected = tokio::time::timeout(10 * SECOND, connecting).await.map_err(|_| "no handshake in time")?;
        exchange(&mut connected.map_err(|error| error.to_string())?, request.as_bytes()).await
    }

    /// Waits until the response to a request contains `wanted`, and returns the response.
    async fn expect(self, path: &str, headers: &str, wanted: &str) -> String {
        let what = format!("{}:{}{path} answers {wanted}", self.host, self.port);
        let probe = async || self.get(path, headers).await.and_then(|text| containing(text, wanted));
        until_ok(&what, 5 * SECOND, probe).await.0
    }
}

fn containing(text: String, wanted: &str) -> Result<String, String> {
    if text.contains(wanted) { Ok(text) } else { Err(text) }
}

/// Runs a script in the scratch directory, and returns its output or its errors.
async fn shell(scratch: &Scratch, script: &str) -> Result<String, String> {
    let mut command = tokio::process::Command::new("bash");
    let ended = command.args(["-ec", script]).current_dir(scratch.path()).kill_on_drop(true).output().await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if ended.status.success() { Ok(text(&ended.stdout)) } else { Err(text(&ended.stderr)) }
}

/// Waits until the check of a gateway passes.
async fn until_healthy(agent: &Agent, gateway: &str) {
    until_ok("the gateway is healthy", 5 * SECOND, async || {
        containing(agent.get(&format!("/v1/health/service/{gateway}?passing")).await.to_string(), "listening")
    })
    .await;
}
