//! The command line over TLS, with an agent that requires client certificates.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use tempfile::TempDir;
use weft_testkit::{Agent, binary};

/// A folder with a CA's certificates and keys, and an agent that uses them.
struct HttpsAgent {
    dir: TempDir,
    agent: Agent,
    port: u16,
}

impl HttpsAgent {
    /// Starts an agent whose certificate is for `name`.
    async fn start(name: &str) -> Self {
        Self::start_with(name, |_| {}).await
    }

    /// Starts an agent with a certificate for `name`, to which `change` is applied before it is signed.
    async fn start_with(name: &str, change: impl Fn(&mut CertificateParams)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        fs::write(dir.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        let issuer = Issuer::new(params, key);
        for (file, name) in [("agent", name), ("client", "client.dc1.consul")] {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            let mut leaf = CertificateParams::new(vec![name.to_owned()]).unwrap();
            if file == "agent" {
                change(&mut leaf);
            }
            fs::write(dir.path().join(format!("{file}.pem")), leaf.signed_by(&key, &issuer).unwrap().pem()).unwrap();
            fs::write(dir.path().join(format!("{file}-key.pem")), key.serialize_pem()).unwrap();
        }
        let at = dir.path().display();
        let text = format!(
            "tls {{ https {{ ca_file = \"{at}/ca.pem\" cert_file = \"{at}/agent.pem\" key_file = \"{at}/agent-key.pem\"
             verify_incoming = true }} }}"
        );
        let file = dir.path().join("weft.hcl");
        fs::write(&file, text).unwrap();
        let agent = Agent::standalone(&["--https-port", "0", "--config-file", file.to_str().unwrap()]).await;
        Self { dir, port: agent.https_port().await, agent }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.env_clear().args(args).stdin(Stdio::null());
        command
    }

    /// A `weft` command with all TLS settings in Consul's environment variables.
    fn with_all(&self, address: &str) -> Command {
        let mut command = self.command(&["catalog", "datacenters"]);
        command.env("CONSUL_HTTP_ADDR", address).env("CONSUL_CACERT", self.path("ca.pem"));
        command.env("CONSUL_CLIENT_CERT", self.path("client.pem"));
        command.env("CONSUL_CLIENT_KEY", self.path("client-key.pem"));
        command
    }
}

/// Runs a `weft` command, expects that it succeeds, and returns its output.
fn works(mut command: Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a `weft` command, expects that it fails, and that its error has the reason and a solution.
fn fails(mut command: Command, why: &str, solution: &str) {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{command:?}");
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains(why) && error.contains(solution) && !error.contains("--dev"), "{command:?}: {error}");
}

#[tokio::test]
async fn commands_run_over_tls_with_flags_or_the_environment() {
    let secured = HttpsAgent::start("localhost").await;
    let port = secured.port;
    assert_eq!(works(secured.with_all(&format!("https://localhost:{port}"))), "dc1\n");
    let mut by_switch = secured.with_all(&format!("localhost:{port}"));
    by_switch.env("CONSUL_HTTP_SSL", "true");
    assert_eq!(works(by_switch), "dc1\n");
    let authorities = secured.path("authorities");
    fs::create_dir(&authorities).unwrap();
    fs::copy(secured.path("ca.pem"), authorities.join("ca.pem")).unwrap();
    let mut by_directory = secured.with_all(&format!("https://localhost:{port}"));
    by_directory.env_remove("CONSUL_CACERT").env("CONSUL_CAPATH", &authorities);
    assert_eq!(works(by_directory), "dc1\n");
    for (variable, path) in [("SSL_CERT_FILE", secured.path("ca.pem")), ("SSL_CERT_DIR", authorities)] {
        let mut by_system = secured.with_all(&format!("https://localhost:{port}"));
        by_system.env_remove("CONSUL_CACERT").env(variable, path);
        assert_eq!(works(by_system), "dc1\n");
    }

    let address = format!("https://localhost:{port}");
    let [ca, cert, key] = ["ca.pem", "client.pem", "client-key.pem"].map(|file| secured.path(file));
    let mut by_flags = secured.command(&["catalog", "datacenters", "-http-addr", &address]);
    by_flags.arg("-ca-file").arg(ca).arg("-client-cert").arg(cert).arg("-client-key").arg(key);
    assert_eq!(works(by_flags), "dc1\n");
}

#[tokio::test]
async fn errors_of_tls_settings_name_a_solution() {
    let secured = HttpsAgent::start("localhost").await;
    let port = secured.port;
    let plain = &secured.agent.address();
    let address = format!("https://localhost:{port}");
    let other = HttpsAgent::start("localhost").await;
    let mut without_authority = secured.with_all(&address);
    without_authority.env("CONSUL_CACERT", other.path("ca.pem"));
    fails(without_authority, "TLS: invalid peer certificate", "with --ca-file");

    let mut without_proof = secured.with_all(&address);
    without_proof.env_remove("CONSUL_CLIENT_CERT").env_remove("CONSUL_CLIENT_KEY");
    fails(without_proof, "TLS: received fatal alert: CertificateRequired", "--client-cert and --client-key");
    let mut with_anothers = secured.with_all(&address);
    with_anothers.env("CONSUL_CLIENT_CERT", other.path("client.pem"));
    with_anothers.env("CONSUL_CLIENT_KEY", other.path("client-key.pem"));
    fails(with_anothers, "TLS: received fatal alert", "does not accept the certificate of --client-cert");

    fails(secured.with_all(&format!("https://{plain}")), "server does not speak TLS", &format!("use http://{plain}"));
    let to_https = secured.with_all(&format!("localhost:{port}"));
    fails(to_https, "did not answer", &format!("use https://localhost:{port}"));
    fails(secured.with_all("https://127.0.0.1:1"), "connection refused", "ports { https = 8501 }");
    fails(
        secured.with_all("https://no-such-host.invalid"),
        "cannot resolve the host name",
        "Check the host name \"no-such-host.invalid\"",
    );
}

#[tokio::test]
async fn the_error_of_an_expired_certificate_says_to_renew_it() {
    let expired = HttpsAgent::start_with("localhost", |params| params.not_after = date_time_ymd(2021, 1, 1)).await;
    let address = format!("https://localhost:{}", expired.port);
    fails(expired.with_all(&address), "certificate expired", "Renew the agent's certificate");
}

#[tokio::test]
async fn the_certificate_must_match_the_host_or_the_tls_server_name() {
    let secured = HttpsAgent::start("server.dc1.consul").await;
    let address = format!("https://localhost:{}", secured.port);
    fails(secured.with_all(&address), "not valid for name", "--tls-server-name server.dc1.consul");
    let mut named = secured.with_all(&address);
    named.env("CONSUL_TLS_SERVER_NAME", "server.dc1.consul");
    assert_eq!(works(named), "dc1\n");
    let mut trusting = secured.with_all(&address);
    trusting.env("CONSUL_HTTP_SSL_VERIFY", "false");
    assert_eq!(works(trusting), "dc1\n");
}

#[tokio::test]
async fn commands_connect_over_a_unix_socket() {
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("unix://{}/weft.sock", dir.path().display());
    let file = dir.path().join("weft.hcl");
    fs::write(&file, format!("addresses {{ http = \"{socket} 127.0.0.1\" }}")).unwrap();
    let agent = Agent::standalone(&["--config-file", file.to_str().unwrap()]).await;
    let ask = |address: &str| {
        let mut command = Command::new(binary());
        command.env_clear().args(["catalog", "datacenters"]).env("CONSUL_HTTP_ADDR", address).stdin(Stdio::null());
        command
    };
    assert_eq!(works(ask(&socket)), "dc1\n");
    drop(agent);
    fails(ask(&format!("{socket}.not")), "no such file", &format!("addresses {{ http = \"{socket}.not\" }}"));
}
