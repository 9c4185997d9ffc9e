//! An agent with ACLs, and the programs of `tests/deploy/clients/grpc/proxyless`. `WEFT_GRPC_INTEROP` is the folder into
//! which `scripts/grpc-interop.sh` builds them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_testkit::{Agent, Process, SECOND, Scratch, Sidecar, binary, free_port, repository, until, until_ok};

use super::{ROOT, assert_enforced, connect_grpc};

/// A library without a sidecar, or the sidecar of a Go program without xDS.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Go,
    Python,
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

    /// Registers and starts an instance, with a token for its service only.
    pub(super) async fn add(&self, kind: Kind, (service, id): (&str, &str), upstreams: &[&str]) -> Program {
        let (public, control, has_sidecar) = (free_port(), free_port(), matches!(kind, Kind::Envoy | Kind::Own));
        let (port, binds): (_, Vec<_>) = (free_port(), upstreams.iter().map(|it| (*it, free_port())).collect());
        let listed: Value =
            binds.iter().map(|(name, port)| json!({"DestinationName": name, "LocalBindPort": port})).collect();
        let sidecar =
            json!({"Port": public, "Proxy": {"Upstreams": listed}, "Check": {"TTL": "1h", "Status": "passing"}});
        let instance =
            json!({"Name": service, "ID": id, "Port": port, "Tags": [id], "Connect": {"SidecarService": sidecar}});
        self.put("/v1/agent/service/register", instance).await;
        let identity = json!({"ServiceIdentities": [{"ServiceName": service}]}).to_string();
        let token = self.agent.send("PUT", &format!("/v1/acl/token?token={ROOT}"), identity).await.json();
        let (token, address, dir) = (token["SecretID"].as_str().unwrap(), self.agent.address(), self.scratch.path());
        let flags = ["--sidecar-for", id, "--token", token, "--http-addr", &address];
        let mut command = command(kind);
        let companion = match kind {
            Kind::Envoy => Sidecar::envoy(&binary(), dir, id, &flags).process,
            Kind::Own => Sidecar::own(dir, id, free_port(), &[&flags[..], &["--state-dir", ""]].concat()).process,
            Kind::Go | Kind::Python => {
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
        let (process, targets) = (Process::start(id, &mut command, dir), binds.into_iter().map(target).collect());
        for port in [port, public] {
            until("the server listens", 5 * SECOND, async || TcpStream::connect(("127.0.0.1", port)).await.is_ok())
                .await;
        }
        Program { id: id.to_owned(), process, companion, control, targets }
    }
}

fn command(kind: Kind) -> Command {
    let programs = PathBuf::from(std::env::var_os("WEFT_GRPC_INTEROP").expect("WEFT_GRPC_INTEROP"));
    if kind != Kind::Python {
        return Command::new(programs.join("proxyless"));
    }
    let mut python = Command::new(programs.join("python/bin/python"));
    python.arg(repository().join("controlplane/cli/tests/deploy/clients/grpc/proxyless/main.py"));
    python
}

impl Program {
    /// Makes a call, `METHOD [HEADER=VALUE...]`, on the `kept` channel or a `new` one. Returns the ID of the instance that has
    /// answered, or the status code with a message.
    pub(super) async fn call(&self, channel: &str, upstream: &str, call: &str) -> String {
        let connect = async || TcpStream::connect(("127.0.0.1", self.control)).await.map_err(|error| error.to_string());
        let (mut control, mut answer) = (until_ok("the program listens", 5 * SECOND, connect).await.0, String::new());
        control
            .write_all(format!("{channel} {} /test.Test/{call}\n", self.targets[upstream]).as_bytes())
            .await
            .unwrap();
        control.read_to_string(&mut answer).await.unwrap();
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
