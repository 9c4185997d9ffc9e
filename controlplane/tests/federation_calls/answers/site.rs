//! A cluster with ACLs and default deny: a server, and a client agent whose proxies each have a token of their own.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value, json};
use weft_testkit::{Backend, Cluster, ProxyKind, SECOND, Server, Setup, Sidecar, binary, free_port, run, until_ok};

const ROOT: &str = "3f1c7a52-9d64-4b0e-8a17-6c2e5d9b4f30";

pub(super) struct Site {
    proxies: Vec<Sidecar>,
    backends: Vec<Backend>,
    agent: Server,
    pub(super) server: Server,
    /// The tokens of the services and gateways, by their names.
    pub(super) tokens: BTreeMap<String, String>,
    dir: PathBuf,
}

impl Site {
    /// Starts both agents with the settings `shared`, and the server also with `own`.
    pub(super) async fn start(cluster: &Cluster, number: u8, shared: &str, own: &str) -> Self {
        let start = |mut setup: Setup, token: &str, more: &str| {
            let acl = format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ {token} = \"{ROOT}\" }} }}");
            setup.more.extend(["--hcl".to_owned(), format!("{acl}\n{shared}\n{more}")]);
            Server::start(setup, cluster.path())
        };
        let server = start(cluster.alone(number), "initial_management", own);
        server.until(&with_root("/v1/connect/ca/roots"), |roots| roots["Roots"][0].is_object()).await;
        let retry_join = vec![cluster.address(number)];
        let agent = start(Setup { is_server: false, retry_join, ..cluster.setup(100 + number) }, "agent", "");
        agent.get(&with_root("/v1/acl/token/self")).await;
        let dir = cluster.path().to_owned();
        Self { proxies: Vec::new(), backends: Vec::new(), agent, server, tokens: BTreeMap::new(), dir }
    }

    pub(super) async fn put(&self, path: &str, body: Value) -> Value {
        let text = self.agent.api().until_answered("PUT", &with_root(path), &body.to_string()).await.0;
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub(super) async fn until(&self, path: &str, fits: impl Fn(&Value) -> bool) -> Value {
        self.agent.until(&with_root(path), fits).await
    }

    pub(super) async fn configure(&self, kind: &str, name: &str, mut entry: Value) {
        (entry["Kind"], entry["Name"]) = (kind.into(), name.into());
        self.put("/v1/config", entry).await;
    }

    /// Sets the status of the check with this ID: `pass` or `fail`.
    pub(super) async fn set(&self, check: &str, status: &str) {
        self.put(&format!("/v1/agent/check/{status}/{check}"), Value::Null).await;
    }

    pub(super) async fn token(&self, token: Value) -> String {
        let secret = self.put("/v1/acl/token", token).await["SecretID"].as_str().unwrap().to_owned();
        self.server.get(&format!("/v1/acl/token/self?token={secret}")).await;
        secret
    }

    /// Registers an instance whose check has its name. That must give no notice.
    async fn register(&self, mut service: Value) {
        service["Check"] = json!({"CheckID": service["Name"], "TTL": "24h", "Status": "passing"});
        let path = with_root("/v1/agent/service/register");
        let reply = self.agent.try_send("PUT", &path, &service.to_string()).await.unwrap();
        assert_eq!((reply.status, reply.headers.get("x-weft-notice")), (200, None), "{service}: {}", reply.text());
    }

    /// Starts an application without a sidecar.
    pub(super) async fn external(&mut self, name: &str) {
        let backend = Backend::http(name).await;
        self.register(json!({"Name": name, "Address": "127.0.0.1", "Port": backend.port})).await;
        self.backends.push(backend);
    }

    /// Starts an application with a sidecar: Envoy if it has upstreams, else the built-in proxy.
    pub(super) async fn service(&mut self, name: &str, upstreams: &[Value]) {
        let backend = Backend::http(name).await;
        let check = json!({"Name": "application", "AliasService": name});
        let sidecar = json!({"Port": free_port(), "Proxy": {"Upstreams": upstreams}, "Check": check});
        let connect = json!({"SidecarService": sidecar});
        self.register(json!({"Name": name, "Address": "127.0.0.1", "Port": backend.port, "Connect": connect})).await;
        self.backends.push(backend);
        let proxy = if upstreams.is_empty() { ProxyKind::Own } else { ProxyKind::Envoy };
        self.proxy(&[name], "--sidecar-for", proxy).await;
    }

    /// Starts a gateway with the first of the names, whose token may write all of them.
    pub(super) async fn gateway(&mut self, proxy: ProxyKind, kind: &str, names: &[&str]) {
        self.register(json!({"Kind": kind, "Name": names[0], "Address": "127.0.0.1", "Port": free_port()})).await;
        self.proxy(names, "--proxy-id", proxy.varied()).await;
    }

    async fn proxy(&mut self, names: &[&str], flag: &str, proxy: ProxyKind) {
        let identities: Vec<_> = names.iter().map(|name| json!({"ServiceName": name})).collect();
        let token = self.token(json!({"ServiceIdentities": identities})).await;
        let address = &self.agent.setup.address;
        self.until(&format!("/v1/catalog/service/{}", names[0]), |found| found[0].is_object()).await;
        let flags =
            format!("{flag} {} --token {token} --http-addr {address}:8500 --grpc-addr {address}:8502", names[0]);
        let flags: Vec<_> = flags.split(' ').collect();
        let log = format!("{}-{}", self.agent.setup.name, names[0]);
        self.proxies.push(match proxy {
            ProxyKind::Envoy => Sidecar::envoy(&binary(), &self.dir, &log, &flags),
            ProxyKind::Own => {
                Sidecar::own(&self.dir, &log, free_port(), &[&flags[..], &["--concurrency=1", "--state-dir="]].concat())
            }
        });
        self.tokens.insert(names[0].to_owned(), token);
    }

    /// Repeats a command at the client agent until its exit code and its output fit. Runs of spaces count as one.
    pub(super) async fn until_printed(&self, command: &str, fits: impl Fn(i32, &str) -> bool) -> String {
        let token = if command.contains(" --token ") { String::new() } else { format!(" --token {ROOT}") };
        let whole = format!("{command}{token} --http-addr {}", self.agent.setup.http_address());
        let probe = async || {
            let ended = run(&Vec::from_iter(whole.split(' '))).await;
            let text = Vec::from_iter(ended.stdout.split(' ').filter(|word| !word.is_empty())).join(" ");
            if fits(ended.code, &text) {
                Ok(text)
            } else {
                Err(format!("exit code {}\n{text}{}", ended.code, ended.stderr))
            }
        };
        let text = until_ok(command, 20 * SECOND, probe).await.0;
        println!("$ weft {command}\n{text}");
        text
    }

    /// Waits for an output with all these texts, and without those that begin with `!`.
    pub(super) async fn shows(&self, command: &str, texts: &[&str]) {
        let has = |all: &str, text: &str| text.strip_prefix('!').map_or(all.contains(text), |text| !all.contains(text));
        self.until_printed(command, |code, all| code != 1 && texts.iter().all(|text| has(all, text))).await;
    }

    /// Runs a command that must fail with this text in its errors.
    pub(super) async fn refuses(&self, command: &str, text: &str) {
        let whole = format!("{command} --token {ROOT} --http-addr {}", self.agent.setup.http_address());
        let ended = run(&Vec::from_iter(whole.split(' '))).await;
        assert!(ended.code == 1 && ended.stderr.contains(text), "{command}: {}{}", ended.stdout, ended.stderr);
    }
}

fn with_root(path: &str) -> String {
    format!("{path}{}token={ROOT}", if path.contains('?') { '&' } else { '?' })
}
