//! The processes of the year. Each datacenter has three servers, a client agent, a mesh gateway, and the services `web`
//! and `api`. Each `web` calls both `api`, so that each proxy calls its own kind and the other one.

use std::path::PathBuf;

use serde_json::{Value, json};
use weft_testkit::{
    Backend, Cluster, Protocol, ProxyKind, Reply, SECOND, Server, Setup, Sidecar, Upstream, binary, call_once,
    free_port, run, until_ok,
};

pub(super) const MANAGEMENT: &str = "5bd6d2a4-5b31-4a5c-9d0e-1f3f0c7a9e11";

/// A leaf of ten days is renewed by the seventh, so no jump of a day passes both its renewal and its expiry. Frequent
/// raft snapshots give each part of the run several to measure.
const SERVER_CONFIG: &str = r#"
    primary_datacenter = "dc1"
    connect { ca_config { leaf_cert_ttl = "240h"  csr_max_per_second = 0 } }
    raft_snapshot_threshold = 4096
    performance { raft_multiplier = 5 }
"#;

pub(super) struct Mesh {
    pub(super) datacenters: [Datacenter; 2],
}

pub(super) struct Datacenter {
    pub(super) name: &'static str,
    pub(super) proxies: Vec<Proxy>,
    pub(super) agent: Server,
    pub(super) cluster: Cluster,
    backend: Backend,
    upstreams: [Upstream; 2],
    web_port: u16,
    /// The ports that the daily upstream of `web` takes in turn.
    daily_ports: [u16; 4],
}

pub(super) struct Proxy {
    pub(super) name: String,
    pub(super) sidecar: Sidecar,
    pub(super) state_dir: PathBuf,
}

pub(super) struct Token {
    pub(super) secret: String,
    /// The path by which the token is deleted.
    pub(super) path: String,
}

impl Mesh {
    pub(super) async fn start() -> Self {
        let secret = run(&["keygen"]).await.stdout;
        let mut primary = Datacenter::start("dc1", secret.trim(), "").await;
        let join = format!("retry_join_wan = [{:?}]", primary.cluster.address(1));
        let mut secondary = Datacenter::start("dc2", secret.trim(), &join).await;

        let defaults = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
        send(&primary.agent, "PUT", "/v1/config", defaults).await;
        allow(&primary.agent, &["web"], "api").await;
        primary.start_proxies(ProxyKind::Envoy, ProxyKind::Own).await;
        secondary.start_proxies(ProxyKind::Own, ProxyKind::Envoy).await;

        let mesh = Self { datacenters: [primary, secondary] };
        for port in mesh.upstream_ports() {
            until_status("web reaches api", port, |status| status == 200).await;
        }
        mesh
    }

    pub(super) fn primary(&self) -> &Datacenter {
        &self.datacenters[0]
    }

    pub(super) fn upstream_ports(&self) -> impl Iterator<Item = u16> {
        self.datacenters.iter().flat_map(|datacenter| &datacenter.upstreams).map(|upstream| upstream.port)
    }

    /// Waits until no leaf of a proxy would expire with the next jump of the clock.
    pub(super) async fn wait_renewed(&self) {
        for proxy in self.datacenters.iter().flat_map(|datacenter| &datacenter.proxies) {
            until_ok(&format!("{} renews its leaf", proxy.name), 10 * SECOND, async || {
                let shown = proxy.sidecar.certificates().await;
                let contexts = shown["certificates"].as_array().into_iter().flatten();
                let mut days =
                    contexts.filter_map(|context| context["cert_chain"][0]["days_until_expiration"].as_str());
                if days.any(|left| matches!(left, "0" | "1")) { Err(shown.to_string()) } else { Ok(()) }
            })
            .await;
        }
    }

    pub(super) async fn rotate_root(&self) {
        let server = self.primary().server(0);
        let path = format!("/v1/connect/ca/roots?token={MANAGEMENT}");
        let former = server.get(&path).await;

        let address = server.setup.http_address();
        let ended = run(&["connect", "ca", "rotate", "--http-addr", &address, "--token", MANAGEMENT]).await;
        // With exit code 2, the rotation goes on in the background.
        assert!(matches!(ended.code, 0 | 2), "{}{}", ended.stdout, ended.stderr);
        for datacenter in &self.datacenters {
            datacenter.server(0).until(&path, |roots| roots["ActiveRootID"] != former["ActiveRootID"]).await;
        }
    }

    /// Runs a sidecar with a new name, whose calls to both datacenters are refused, then allowed, and then revoked.
    pub(super) async fn run_and_revoke_job(&self, name: &str) {
        let primary = self.primary();
        let upstreams = api_upstreams();
        let expect = async |what: &str, fits: fn(u16) -> bool| {
            for upstream in &upstreams {
                until_status(&format!("{name} is {what}"), upstream.port, fits).await;
            }
        };

        let token = Token::create(primary.server(0), name).await;
        let registrations = upstreams.iter().map(|upstream| upstream.registration.clone()).collect();
        primary.register(name, free_port(), registrations, &token.secret).await;
        let proxy = primary.start_proxy(name, ProxyKind::Own, &format!("--sidecar-for {name}"), &token.secret).await;
        expect("refused", |status| status == 403).await;

        allow(&primary.agent, &["web", name], "api").await;
        expect("allowed", |status| status == 200).await;

        send(primary.server(0), "DELETE", &token.path, "").await;
        expect("revoked", |status| status != 200).await;

        drop(proxy);
        primary.deregister(name).await;
        allow(&primary.agent, &["web"], "api").await;
    }
}

impl Datacenter {
    async fn start(name: &'static str, secret: &str, join: &str) -> Self {
        let common = format!(
            r#"datacenter = "{name}"
            encrypt = "{secret}"
            telemetry {{ prometheus_retention_time = "60s" }}"#
        );
        let acl = |token: &str| {
            format!(r#"acl {{ enabled = true  default_policy = "deny"  tokens {{ {token} = "{MANAGEMENT}" }} }}"#)
        };
        let cluster =
            Cluster::configured(3, &format!("{common}\n{}\n{SERVER_CONFIG}\n{join}", acl("initial_management")));
        for server in &cluster.servers {
            server.get(&format!("/v1/agent/connect/ca/leaf/web?token={MANAGEMENT}")).await;
        }

        let more = vec!["--hcl".to_owned(), format!("{common}\n{}", acl("agent"))];
        let setup = Setup { name: "client".to_owned(), is_server: false, more, ..cluster.setup(101) };
        let agent = Server::start(setup, cluster.path());
        agent
            .until(&format!("/v1/health/node/client?token={MANAGEMENT}"), |checks| checks[0]["Status"] == "passing")
            .await;

        Self {
            name,
            proxies: Vec::new(),
            agent,
            cluster,
            backend: Backend::http(name).await,
            upstreams: api_upstreams(),
            web_port: free_port(),
            daily_ports: std::array::from_fn(|_| free_port()),
        }
    }

    async fn start_proxies(&mut self, web_and_gateway: ProxyKind, api: ProxyKind) {
        self.register_web(0).await;
        self.register("api", free_port(), Vec::new(), MANAGEMENT).await;
        for (service, kind) in [("api", api), ("web", web_and_gateway)] {
            let token = Token::create(self.server(0), service).await;
            let proxy = self.start_proxy(service, kind, &format!("--sidecar-for {service}"), &token.secret).await;
            self.proxies.push(proxy);
        }

        let address = &self.agent.setup.address;
        let flags = format!("--gateway mesh --register --address {address}:8443 --wan-address {address}:8443");
        let gateway = self.start_proxy("gateway", web_and_gateway, &flags, MANAGEMENT).await;
        self.proxies.push(gateway);
    }

    async fn start_proxy(&self, name: &str, kind: ProxyKind, flags: &str, token: &str) -> Proxy {
        let dir = self.cluster.path();
        let state_dir = dir.join(name);
        let flags = format!("{flags} --token {token} --http-addr {}", self.agent.setup.http_address());
        let mut flags: Vec<_> = flags.split(' ').collect();
        let (program, sidecar) = match kind {
            ProxyKind::Envoy => ("Envoy", Sidecar::envoy(&binary(), dir, name, &flags)),
            ProxyKind::Own => {
                flags.extend(["--concurrency", "1", "--state-dir", state_dir.to_str().unwrap()]);
                ("built-in", Sidecar::own(dir, name, free_port(), &flags))
            }
        };
        sidecar.wait_live().await;
        Proxy { name: format!("{} {name}, {program}", self.name), sidecar, state_dir }
    }

    /// The servers in turn.
    pub(super) fn server(&self, turn: usize) -> &Server {
        &self.cluster.servers[turn % self.cluster.servers.len()]
    }

    /// Gives the running sidecar of `web` one upstream with a new name, and so a new listener, cluster and statistics.
    pub(super) async fn register_web(&self, day: usize) {
        let port = self.daily_ports[day % self.daily_ports.len()];
        let mut upstreams = vec![json!({"DestinationName": format!("daily-{day:03}"), "LocalBindPort": port})];
        upstreams.extend(self.upstreams.iter().map(|upstream| upstream.registration.clone()));
        self.register("web", self.web_port, upstreams, MANAGEMENT).await;
    }

    /// Registers a service with its sidecar at the client agent.
    pub(super) async fn register(&self, name: &str, sidecar_port: u16, upstreams: Vec<Value>, token: &str) {
        let config = json!({"bind_address": self.agent.setup.address});
        let proxy = json!({"LocalServiceAddress": "127.0.0.1", "Upstreams": upstreams, "Config": config});
        let sidecar = json!({"Port": sidecar_port, "Proxy": proxy, "Check": {"TTL": "24h", "Status": "passing"}});
        let service = json!({"Name": name, "Port": self.backend.port, "Connect": {"SidecarService": sidecar}});
        send_as(token, &self.agent, "PUT", "/v1/agent/service/register", service).await;
    }

    pub(super) async fn deregister(&self, name: &str) {
        send(&self.agent, "PUT", &format!("/v1/agent/service/deregister/{name}"), "").await;
    }
}

impl Token {
    /// Creates a token for a service in the server's datacenter.
    pub(super) async fn create(server: &Server, service: &str) -> Self {
        Self::create_with(server, json!({"Local": true, "ServiceIdentities": [{"ServiceName": service}]})).await
    }

    pub(super) async fn create_with(server: &Server, fields: Value) -> Self {
        let token = send(server, "PUT", "/v1/acl/token", fields).await.json();
        let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
        Self { secret: token["SecretID"].as_str().unwrap().to_owned(), path }
    }
}

/// Sends a request with the management token, which must succeed.
pub(super) async fn send(agent: &Server, method: &str, path: &str, body: impl ToString) -> Reply {
    send_as(MANAGEMENT, agent, method, path, body).await
}

pub(super) async fn send_as(token: &str, agent: &Server, method: &str, path: &str, body: impl ToString) -> Reply {
    let reply =
        agent.api().send_with(method, path, &[("x-consul-token", token)], body.to_string().into()).await.unwrap();
    assert_eq!(reply.status, 200, "{method} {path} at {}: {}", agent.setup.name, reply.text());
    reply
}

pub(super) async fn allow(agent: &Server, callers: &[&str], service: &str) {
    let sources: Vec<_> = callers.iter().map(|name| json!({"Name": name, "Action": "allow"})).collect();
    send(agent, "PUT", "/v1/config", json!({"Kind": "service-intentions", "Name": service, "Sources": sources})).await;
}

fn api_upstreams() -> [Upstream; 2] {
    ["dc1", "dc2"].map(|datacenter| Upstream::new("api", Protocol::Http, datacenter, "local").patient())
}

async fn until_status(what: &str, port: u16, fits: fn(u16) -> bool) {
    until_ok(what, 20 * SECOND, async || {
        let reply = call_once(port).await?;
        if fits(reply.status) { Ok(()) } else { Err(format!("{} {}", reply.status, reply.text())) }
    })
    .await;
}
