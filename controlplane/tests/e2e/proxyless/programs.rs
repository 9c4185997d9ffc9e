//! An agent with ACLs, and the programs of `tests/deploy/clients/grpc/proxyless`. `WEFT_GRPC_INTEROP` is the folder into
//! which `scripts/grpc-interop.sh` builds them.

use std::collections::BTreeMap;
use std::process::Command;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use weft_net::tls::{self, Trust};
use weft_testkit::{Agent, Process, SECOND, Scratch, Sidecar, binary, free_port, repository, until, until_ok};

use super::{ROOT, assert_enforced, connect_grpc};

/// A library without a sidecar, or the sidecar of a Go program without xDS.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Go,
    Python,
    Java,
    /// It multiplies the weights of a locality and an endpoint, as all libraries did before gRFC A113.
    JavaBeforeA113,
    Envoy,
    Own,
}

pub(super) struct Mesh {
    pub(super) agent: Agent,
    scratch: Scratch,
}

pub(super) struct Program {
    pub(super) id: String,
    pub(super) process: Process,
    /// `weft connect grpc`, or the sidecar.
    pub(super) companion: Process,
    public: u16,
    control: u16,
    /// What the program dials for each upstream.
    targets: BTreeMap<String, String>,
}

impl Mesh {
    pub(super) async fn start() -> Self {
        let scratch = Scratch::new();
        let acl =
            format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" }} }}"#);
        let agent = Agent::dev_with(&scratch, &["--hcl", &acl]).await;
        let tokens = format!("/v1/acl/tokens?token={ROOT}");
        until("the token exists", 5 * SECOND, async || agent.send("GET", &tokens, "").await.status == 200).await;
        let mesh = Self { agent, scratch };
        mesh.write(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}})).await;
        mesh
    }

    pub(super) async fn put(&self, path: &str, body: Value) {
        self.agent.put(&format!("{path}?token={ROOT}"), &body).await;
    }

    /// Writes a config entry, and waits until it is enforced.
    pub(super) async fn write(&self, entry: Value) {
        let file = self.scratch.path().join("entry.json");
        std::fs::write(&file, entry.to_string()).unwrap();
        assert_enforced(&self.agent, &format!("config write {}", file.display())).await;
    }

    /// The content of the leaf file of a program without a sidecar.
    pub(super) fn leaf(&self, program: &Program) -> String {
        std::fs::read_to_string(self.scratch.path().join(&program.id).join("leaf.pem")).unwrap()
    }

    /// Whether the server of a program without a sidecar presents the certificate of its leaf file.
    pub(super) async fn presents_leaf(&self, program: &Program) -> bool {
        let file = self.scratch.path().join(&program.id).join("leaf.pem");
        let config = tls::config(Trust::Anyone, Some((&file, &file))).unwrap();
        let connection = TcpStream::connect(("127.0.0.1", program.public)).await.unwrap();
        let stream = tls::connect(connection, config, "localhost", "h2").await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0] == CertificateDer::from_pem_file(file).unwrap()
    }

    /// Registers and starts an instance, with a token for its service only.
    pub(super) async fn add(&self, kind: Kind, names: (&str, &str), upstreams: &[&str]) -> Program {
        self.add_weighted(kind, names, upstreams, 1).await
    }

    pub(super) async fn add_weighted(
        &self,
        kind: Kind,
        (service, id): (&str, &str),
        upstreams: &[&str],
        weight: u32,
    ) -> Program {
        let public = free_port();
        let control = free_port();
        let has_sidecar = matches!(kind, Kind::Envoy | Kind::Own);
        let port = free_port();
        let binds: Vec<_> = upstreams.iter().map(|it| (*it, free_port())).collect();
        let listed: Value =
            binds.iter().map(|(name, port)| json!({"DestinationName": name, "LocalBindPort": port})).collect();
        let check = json!({"TTL": "1h", "Status": "passing"});
        let weights = json!({"Passing": weight, "Warning": 1});
        let sidecar = json!({"Port": public, "Proxy": {"Upstreams": listed}, "Check": check, "Weights": weights});
        let instance =
            json!({"Name": service, "ID": id, "Port": port, "Tags": [id], "Connect": {"SidecarService": sidecar}});
        self.put("/v1/agent/service/register", instance).await;
        let identity = json!({"ServiceIdentities": [{"ServiceName": service}]}).to_string();
        let token = self.agent.send("PUT", &format!("/v1/acl/token?token={ROOT}"), identity).await.json();
        let token = token["SecretID"].as_str().unwrap();
        let address = self.agent.address();
        let dir = self.scratch.path();
        let flags = ["--sidecar-for", id, "--token", token, "--http-addr", &address];
        let mut command = command(kind);
        let companion = match kind {
            Kind::Envoy => Sidecar::envoy(&binary(), dir, id, &flags).process,
            Kind::Own => Sidecar::own(dir, id, free_port(), &[&flags[..], &["--state-dir", ""]].concat()).process,
            Kind::Go | Kind::Python | Kind::Java | Kind::JavaBeforeA113 => {
                // An earlier instance with this ID has left its files.
                let _ = std::fs::remove_dir_all(dir.join(id));
                let (process, files) = connect_grpc(&self.scratch, &self.agent, id, token).await;
                command.env("GRPC_XDS_BOOTSTRAP", files.join("bootstrap.json"));
                process
            }
        };
        let port = if has_sidecar { port } else { public };
        command.args([id, &format!("0.0.0.0:{port}"), &control.to_string()]);
        let target = |(name, port): (&str, u16)| {
            (name.to_owned(), if has_sidecar { format!("127.0.0.1:{port}") } else { format!("xds:///{name}") })
        };
        let process = Process::start(id, &mut command, dir);
        let targets = binds.into_iter().map(target).collect();
        for port in [port, public] {
            until("the server listens", 5 * SECOND, async || TcpStream::connect(("127.0.0.1", port)).await.is_ok())
                .await;
        }
        Program { id: id.to_owned(), process, companion, public, control, targets }
    }
}

fn command(kind: Kind) -> Command {
    let programs = weft_testkit::program_from("WEFT_GRPC_INTEROP", "scripts/grpc-interop.sh");
    match kind {
        Kind::Go | Kind::Envoy | Kind::Own => Command::new(programs.join("proxyless")),
        Kind::Python => {
            let mut python = Command::new(programs.join("python/bin/python"));
            python.arg(repository().join("controlplane/tests/deploy/clients/grpc/proxyless/main.py"));
            python
        }
        Kind::Java | Kind::JavaBeforeA113 => {
            let mut java = Command::new("java");
            let classes = programs.join("java");
            java.envs((kind == Kind::JavaBeforeA113).then_some(("GRPC_EXPERIMENTAL_PF_WEIGHTED_SHUFFLING", "false")));
            java.args(["-XX:TieredStopAtLevel=1", "-classpath", &format!("{0}:{0}/*", classes.display()), "Main"]);
            java
        }
    }
}

impl Program {
    /// Makes a call, `METHOD [HEADER=VALUE...]`, on the `kept` channel or a `new` one. Returns the ID of the instance that has
    /// answered, or the status code with a message.
    pub(super) async fn call(&self, channel: &str, upstream: &str, call: &str) -> String {
        let connect = async || TcpStream::connect(("127.0.0.1", self.control)).await.map_err(|error| error.to_string());
        let mut control = until_ok("the program listens", 5 * SECOND, connect).await.0;
        let mut answer = String::new();
        control
            .write_all(format!("{channel} {} /test.Test/{call}\n", self.targets[upstream]).as_bytes())
            .await
            .unwrap();
        timeout(60 * SECOND, control.read_to_string(&mut answer))
            .await
            .expect("the call ends at its deadline")
            .unwrap();
        answer
    }

    pub(super) async fn expect(&self, upstream: &str, call: &str, start: &str) {
        let answer = self.call("kept", upstream, call).await;
        assert!(answer.starts_with(start), "{} => {upstream}, {call}: expected {start:?}, found {answer:?}", self.id);
    }

    pub(super) async fn until(&self, upstream: &str, start: &str) {
        until_ok(&format!("{} gets {start:?} from {upstream}", self.id), 5 * SECOND, async || {
            let answer = self.call("kept", upstream, "Who").await;
            if answer.starts_with(start) { Ok(()) } else { Err(answer) }
        })
        .await;
    }
}
