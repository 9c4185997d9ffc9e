//! A datacenter from `weft init`, and the machines and proxies that join it.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use weft_testkit::{Cluster, ProxyKind, SECOND, Server, Setup, Sidecar, binary, free_port, run, until, until_ok};

/// A server with the files of `weft init`.
pub(crate) struct Datacenter {
    pub(crate) cluster: Cluster,
    pub(crate) config: PathBuf,
    pub(crate) management: String,
}

impl Datacenter {
    pub(crate) async fn start() -> Self {
        let mut cluster = Cluster::start(0);
        let config = cluster.path().join("weft.d");
        let mut setup = cluster.alone(1);
        weft(&format!("init --config-dir {} --data-dir {}", config.display(), setup.data_dir.display())).await.unwrap();
        setup.more = vec!["--config-dir".to_owned(), config.display().to_string()];
        cluster.add(setup);
        cluster.servers[0].leader().await;
        let management = read(config.join("management.token"));
        Self { cluster, config, management }
    }

    pub(crate) fn server(&mut self) -> &mut Server {
        &mut self.cluster.servers[0]
    }

    /// Runs a command as the operator.
    pub(crate) async fn weft(&self, line: &str) -> Result<String, String> {
        on(&self.cluster.servers[0], &format!("{line} --token {}", self.management)).await
    }

    pub(crate) async fn token(&self, flags: &str) -> String {
        self.weft(&format!("machine token --for {flags}")).await.unwrap()
    }

    /// The setup of an agent that has only a join token, saved as Windows does, and these services.
    pub(crate) fn machine(&self, number: u8, name: &str, token: &str, services: Value) -> Setup {
        let dir = self.cluster.path().join(format!("config{number}"));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("join.token"), format!("\u{feff}{}\r\n", token.trim())).unwrap();
        fs::write(dir.join("services.json"), json!({ "services": services }).to_string()).unwrap();
        let more = vec!["--config-dir".to_owned(), dir.display().to_string()];
        Setup { name: name.to_owned(), is_server: false, expect: 0, more, ..self.cluster.alone(number) }
    }

    pub(crate) async fn join(&self, setup: Setup) -> Server {
        let agent = Server::start(setup, self.cluster.path());
        agent.leader().await;
        agent
    }

    /// Adds the datacenter `dc2`, with one server.
    pub(crate) async fn secondary(&self, number: u8) -> Server {
        let dir = self.cluster.path().join("dc2");
        let token = self.cluster.path().join("dc2.token");
        let mut setup = Setup { more: vec![format!("--config-dir={}", dir.display())], ..self.cluster.alone(number) };
        fs::write(&token, self.weft("datacenter token --for dc2").await.unwrap()).unwrap();
        let places = format!("{} --data-dir {}", setup.more[0], setup.data_dir.display());
        weft(&format!("init {places} --join {}", token.display())).await.unwrap();
        setup.more.push(format!("--primary-gateway={}:8300", self.cluster.address(1)));
        let server = Server::start(setup, self.cluster.path());
        until_ok("dc2 has joined", 20 * SECOND, async || self.weft("machine list --datacenter dc2").await).await;
        server
    }

    /// The secret of a new ACL token.
    pub(crate) async fn acl_token(&self, flags: &str) -> String {
        let token = self.weft(&format!("acl token create {flags} --format json")).await.unwrap();
        serde_json::from_str::<Value>(&token).unwrap()["SecretID"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn mesh_gateway(&self, server: &Server) -> Sidecar {
        let address = &server.setup.address;
        let token = &self.management;
        self.until("/v1/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;
        server.get(&format!("/v1/acl/token/self?token={token}")).await;
        let flags = format!("--gateway=mesh --register --address={address}:8443 --token={token}");
        self.proxy(ProxyKind::Own, server, "gateway", &flags).await
    }

    /// Starts the sidecar of a machine's service, which finds its token by itself.
    pub(crate) async fn sidecar(&self, kind: ProxyKind, agent: &Server, id: &str) -> Sidecar {
        let flags = format!("--sidecar-for {id}");
        let line = format!("connect envoy --bootstrap {flags}");
        until_ok("the service is registered", 5 * SECOND, async || on(agent, &line).await).await;
        self.proxy(kind, agent, &id.replace('/', "."), &flags).await
    }

    async fn proxy(&self, kind: ProxyKind, agent: &Server, name: &str, flags: &str) -> Sidecar {
        let dir = self.cluster.path();
        let name = format!("{}-{name}", agent.setup.name);
        let flags = format!("{flags} --http-addr {}", agent.setup.http_address());
        let flags = Vec::from_iter(flags.split(' '));
        let proxy = match kind {
            ProxyKind::Envoy => Sidecar::envoy(&binary(), dir, &name, &flags),
            ProxyKind::Own => {
                Sidecar::own(dir, &name, free_port(), &[&flags[..], &["--concurrency=1", "--state-dir="]].concat())
            }
        };
        proxy.wait_live().await;
        proxy
    }

    pub(crate) async fn until(&self, path: &str, fits: impl Fn(&Value) -> bool) -> Value {
        self.cluster.servers[0].until(&format!("{path}?token={}", self.management), fits).await
    }

    pub(crate) async fn delete_token(&self, secret: &str) {
        let token = self.cluster.servers[0].get(&format!("/v1/acl/token/self?token={secret}")).await;
        self.weft(&format!("acl token delete --id {}", token["AccessorID"].as_str().unwrap())).await.unwrap();
    }

    pub(crate) async fn knows(&self, secret: &str) -> bool {
        self.cluster.servers[0].ask(&format!("/v1/acl/token/self?token={secret}")).await.is_ok()
    }
}

pub(crate) async fn weft(line: &str) -> Result<String, String> {
    let output = run(&line.split_whitespace().collect::<Vec<_>>()).await;
    if output.code == 0 { Ok(output.stdout) } else { Err(output.stdout + &output.stderr) }
}

pub(crate) async fn on(agent: &Server, line: &str) -> Result<String, String> {
    weft(&format!("{line} --http-addr {}", agent.setup.http_address())).await
}

pub(crate) async fn logged(agent: &Server, words: &str) {
    until(words, 20 * SECOND, async || agent.log().contains(words)).await;
}

pub(crate) fn service_token(agent: &Server, service: &str) -> String {
    read(agent.setup.data_dir.join(format!("service-tokens/{service}.service-token")))
}

pub(crate) fn read(file: PathBuf) -> String {
    fs::read_to_string(file).unwrap().trim().to_owned()
}
