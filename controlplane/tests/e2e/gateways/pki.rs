//! Both proxies agree on the chains of a company's PKI, and on the handshakes of unusual clients.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use futures::future::join_all;
use rustls::crypto::aws_lc_rs::{default_provider, sign::any_supported_type};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use weft_testkit::{
    Agent, ProxyKind, SECOND, Scratch, any_server, caller, exchange, free_port, until_ok, with_both_proxies,
};

use super::api::inline;
use super::certificate_files::{SERVED, write};
use super::terminating::external;
use super::{Authority, containing, shell};

/// The keys that all chains share, and the functions that make a chain in its directory.
const TOOLS: &str = r#"
    for name in root ca leaf; do
        openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out $name.key
        openssl pkey -in $name.key -pubout -out $name.pub
    done
    for bits in 1024 2048; do openssl genrsa -out $bits.key $bits; done
    openssl req -x509 -key leaf.key -subj '/O=Acme Corp/CN=root' -out forger.pem
    make() { openssl x509 -new -subj "$2" -extfile $1.ext -out $1.pem "${@:3}"; }
    above() {
        make root /CN=root -key ../leaf.key -extfile ../plain/root.ext -out trusted.pem
        make root '/O=Acme Corp/CN=root' -force_pubkey ../root.pub -CA trusted.pem -CAkey ../leaf.key; cat root.pem >> chain.pem
    }
    crl() {
        printf '[ca]\ndefault_ca=own\n[own]\ndatabase=%s.index\ndefault_md=sha256\n' $1 > crl.cnf; touch $1.index
        local as="openssl ca -config crl.cnf -cert $1.pem -keyfile ../$1.key"
        [ -z "$2" ] || $as -revoke $2.pem
        $as -gencrl -crldays 1 >> trusted.pem
    }
"#;
const SECTIONS: &str = "[acme]\nO=Acme Corp\n[sales]\nO=Acme Corp\nOU=Sales\n[other]\nO=Other\n";

/// A row of `pki.table`.
struct Case {
    name: &'static str,
    verdict: &'static str,
    settings: Vec<&'static str>,
}

impl Case {
    fn all() -> Vec<Self> {
        let rows = include_str!("pki.table").lines().filter(|row| !row.is_empty() && !row.starts_with('#'));
        let case = |row: &'static str| {
            let cells = Vec::from_iter(row.split(" | "));
            Self { name: cells[0], verdict: cells[1], settings: cells[2..].to_vec() }
        };
        rows.map(case).collect()
    }

    fn values(&self, key: &str) -> impl Iterator<Item = &'static str> {
        self.settings.iter().filter_map(move |setting| setting.strip_prefix(key)?.strip_prefix('='))
    }

    /// Writes the extensions, and returns the script that makes the chain.
    fn script(&self, scratch: &Scratch) -> String {
        let name = self.name;
        let dir = scratch.path().join(self.name);
        fs::create_dir(&dir).unwrap();
        let subject = self.values("subject").next().unwrap_or("/O=Acme Corp/CN=app");
        let mut script = format!("cd {name}\n");
        for (part, usual, subject, signer) in [
            ("root", "ca:TRUE", "/O=Acme Corp/CN=root", "-key ../root.key"),
            ("ca", "ca:TRUE", "/O=Acme Corp/CN=ca", "-force_pubkey ../ca.pub -CA root.pem -CAkey ../root.key"),
            ("leaf", "subjectAltName=DNS:app.test", subject, "-force_pubkey ../leaf.pub -CA ca.pem -CAkey ../ca.key"),
        ] {
            // A later line replaces an earlier one with the same key.
            let lines = Vec::from_iter([usual].into_iter().chain(self.values(part))).join("\n");
            let lines = lines
                .replace("constraints:", "nameConstraints=critical,")
                .replace("ca:", "basicConstraints=critical,CA:");
            let lines = lines.replace("names:", "subjectAltName=DNS:app.test,");
            fs::write(dir.join(format!("{part}.ext")), format!("{lines}\n{SECTIONS}")).unwrap();
            let flags: String = self.values(&format!("{part}-flags")).collect();
            let is_usual = self.values(part).chain(self.values("subject").filter(|_| part == "leaf")).next().is_none();
            if is_usual && flags.is_empty() && name != "plain" {
                writeln!(script, "cp ../plain/{part}.pem .").unwrap();
            } else {
                writeln!(script, "make {part} '{subject}' {signer} {flags}").unwrap();
            }
        }
        let then: String = self.values("then").collect();
        script + &format!("cp root.pem trusted.pem; cat leaf.pem ca.pem > chain.pem\n{then}\ncd ..\n")
    }

    /// The chain with its key. rustls presents them without reading the certificates.
    fn identity(&self, dir: &Path) -> Arc<SingleCertAndKey> {
        let chain = CertificateDer::pem_file_iter(dir.join(self.name).join("chain.pem")).unwrap().map(Result::unwrap);
        let key = any_supported_type(&PrivateKeyDer::from_pem_file(dir.join("leaf.key")).unwrap()).unwrap();
        Arc::new(CertifiedKey::new(chain.collect(), key).into())
    }

    fn is_accepted_by(&self, proxy: ProxyKind) -> bool {
        matches!(
            (self.verdict, proxy),
            ("yes" | "server", _) | ("only-own", ProxyKind::Own) | ("only-envoy", ProxyKind::Envoy)
        )
    }

    fn is_for_clients(&self) -> bool {
        !self.verdict.ends_with("server")
    }
}

/// A TLS server, and whether its last handshake has succeeded.
async fn server(identity: Arc<SingleCertAndKey>) -> (u16, watch::Receiver<Option<bool>>) {
    let config = ServerConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap().with_no_client_auth().with_cert_resolver(identity)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (sender, outcome) = watch::channel(None);
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            sender.send_replace(Some(acceptor.accept(stream).await.is_ok()));
        }
    });
    (port, outcome)
}

async fn get_as(port: u16, case: &Case, dir: &Path) -> Result<String, String> {
    let mut config: ClientConfig = any_server(None);
    config.client_auth_cert_resolver = case.identity(dir);
    let stream = TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())?;
    let connecting =
        TlsConnector::from(Arc::new(config)).connect(format!("{}.test", case.name).try_into().unwrap(), stream);
    // In TLS 1.3, a client learns only afterwards that its certificate is refused.
    let mut stream = connecting.await.map_err(|error| format!("no handshake: {error}"))?;
    Ok(exchange(&mut stream, b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").await.unwrap_or_else(|error| error))
}

#[tokio::test]
async fn both_proxies_accept_the_same_chains_of_servers_and_clients() {
    let scratch = Scratch::new();
    let cases = Case::all();
    let script: String = cases.iter().map(|case| case.script(&scratch)).collect();
    shell(&scratch, &format!("{TOOLS}{script}")).await.unwrap();
    let (own, envoy) = tokio::join!(
        wrong_verdicts(ProxyKind::Own, scratch.path(), &cases),
        wrong_verdicts(ProxyKind::Envoy, scratch.path(), &cases)
    );
    assert!(own.is_empty() && envoy.is_empty(), "the built-in proxy: {own:#?}\nEnvoy: {envoy:#?}");
}

async fn wrong_verdicts(proxy: ProxyKind, dir: &Path, cases: &[Case]) -> Vec<String> {
    let scratch = Scratch::new();
    let port = free_port();
    let agent = Agent::dev(&scratch).await;
    let mut linked = Vec::new();
    let mut listeners = Vec::new();
    let mut upstreams = Vec::new();
    let mut servers = Vec::new();
    for case in cases {
        let name = case.name;
        let trusted = dir.join(case.name).join("trusted.pem");
        let local = free_port();
        let (address, outcome) = server(case.identity(dir)).await;
        external(&agent, name, ("127.0.0.1", address), "1").await;
        linked.push(json!({ "Name": name, "SNI": "app.test", "CAFile": trusted }));
        upstreams.push(json!({ "DestinationName": name, "LocalBindPort": local }));
        servers.push((local, outcome));
        let tls = json!({
            "ServerName": format!("{name}.test"), "Certificates": [{ "Name": "site" }],
            "ClientCACertificates": fs::read_to_string(trusted).unwrap(),
        });
        listeners.extend(
            case.is_for_clients().then(|| json!({ "Name": name, "Port": port, "Protocol": "http", "TLS": tls })),
        );
    }
    agent.write_config(&inline("site", &Authority::new().issue("*.test"))).await;
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    agent.write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": linked })).await;
    let _edge = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    let _out = proxy.gateway(&scratch, &agent, "terminating", "out", free_port(), &[]).await;
    super::until_healthy(&agent, "out").await;
    agent.register(&caller("web", free_port(), &Value::from(upstreams))).await;
    let _web = ProxyKind::Own.sidecar_for(&scratch, &agent, "web").await;

    let mut wrong = Vec::new();
    for (case, (local, mut outcome)) in cases.iter().zip(servers) {
        let call = async || {
            let mut stream = TcpStream::connect(("127.0.0.1", local)).await.map_err(|error| error.to_string())?;
            tokio::io::AsyncWriteExt::write_all(&mut stream, b"hello").await.map_err(|error| error.to_string())?;
            let _ = tokio::time::timeout(SECOND, outcome.wait_for(Option::is_some)).await;
            outcome.borrow().ok_or_else(|| "the gateway has not connected".to_owned())
        };
        let mut verdicts = vec![("server", until_ok(case.name, 5 * SECOND, call).await.0)];
        if case.is_for_clients() {
            let answer = until_ok(case.name, 5 * SECOND, async || get_as(port, case, dir).await).await.0;
            verdicts.push(("client", answer.contains(SERVED)));
        }
        verdicts.retain(|(_, is_accepted)| *is_accepted != case.is_accepted_by(proxy));
        wrong.extend(verdicts.iter().map(|(role, is)| format!("{} as {role}: accepted is {is}", case.name)));
    }
    wrong
}

with_both_proxies!(server_names_with_a_port_and_unknown_protocols_get_a_handshake);
async fn server_names_with_a_port_and_unknown_protocols_get_a_handshake(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let authority = Authority::new();
    let [open, staff] = [free_port(), free_port()];
    let agent = Agent::dev(&scratch).await;
    let site = json!([{ "Name": "site" }]);
    agent.write_config(&inline("site", &authority.issue("shop.test"))).await;
    write(&scratch, "ann", &authority.issue("ann"));
    let listeners = json!([
        { "Name": "open", "Port": open, "Protocol": "http", "TLS": { "Certificates": site } },
        { "Name": "staff", "Port": staff, "Protocol": "http", "TLS": { "Certificates": site, "ClientCACertificates": authority.pem } },
    ]);
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    let get = async |port: u16, flags: &str| {
        let request = r"printf 'GET / HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n'";
        let client = format!("timeout 30 openssl s_client -quiet -connect 127.0.0.1:{port} {flags}");
        containing(shell(&scratch, &format!("{request} | {client} 2>&1 || true")).await?, SERVED)
    };
    until_ok("the gateway answers", 5 * SECOND, async || get(open, "").await).await;
    let with_port = "-servername shop.test:8443";
    let long = "x".repeat(250);
    let clients = [
        (open, "-alpn spdy/3,acme".to_owned()),
        (open, "-alpn http/1.0 -tls1_2".to_owned()),
        (open, with_port.to_owned()),
        (open, format!("{with_port} -tls1_2")),
        // Neither proxy has the first group, so the client sends a second ClientHello.
        (open, format!("{with_port} -groups X448:P-256")),
        (open, format!("{with_port} -max_send_frag 512 -alpn a{long},b{long}")),
        (staff, format!("{with_port} -cert ann.pem -key ann.key")),
        (staff, format!("{with_port} -cert ann.pem -key ann.key -tls1_2")),
    ];
    // Envoy waits for a second before it closes a connection.
    join_all(clients.iter().map(async |(port, flags)| get(*port, flags).await.expect(flags))).await;
    get(staff, with_port).await.unwrap_err();
}
