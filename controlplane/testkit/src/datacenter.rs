//! Federated datacenters. The processes of `dcN` listen on `127.0.NET.N`, and its mesh gateway also on the WAN address
//! `127.0.NET.(100 + N)`.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::backend::Backend;
use super::process::run;
use super::program::Program;
use super::{Parallelism, Protocol, SECOND, Scratch, Upstream, free_port, until_ok};

/// The proxy of a service.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sidecar {
    Envoy,
    Own,
}

/// What the datacenters of a test share. It must be dropped after them, because their logs are in its folder.
pub(crate) struct Federation {
    net: u8,
    secret: String,
    scratch: Scratch,
}

/// A datacenter with one server.
pub(crate) struct Datacenter {
    name: String,
    pub(crate) address: String,
    pub(crate) wan_address: String,
    dir: PathBuf,
    pub(crate) server: Program,
    proxies: Vec<Program>,
    backends: Vec<Backend>,
}

impl Federation {
    /// Each test needs its own `net`, the third byte of the addresses, so that tests can run in parallel.
    pub(crate) async fn new(net: u8) -> Self {
        let scratch = Scratch::new(Parallelism::Shared).await;
        Self { net, secret: run(&["keygen"]).await.stdout.trim().to_owned(), scratch }
    }

    /// Starts the primary `dc1` and its secondaries, and waits until each has a CA and knows all others.
    pub(crate) async fn start<const COUNT: usize>(&self) -> [Datacenter; COUNT] {
        let join = format!("retry_join_wan = [\"127.0.{}.1\"]", self.net);
        let all = std::array::from_fn(|position| self.datacenter(position + 1, if position == 0 { "" } else { &join }));
        for datacenter in &all {
            datacenter.wait_federated(COUNT).await;
        }
        all
    }

    /// Starts the server of `dc<number>` with more configuration.
    pub(crate) fn datacenter(&self, number: usize, more: &str) -> Datacenter {
        let (name, net, secret) = (format!("dc{number}"), self.net, &self.secret);
        let (address, wan_address) = (format!("127.0.{net}.{number}"), format!("127.0.{net}.{}", 100 + number));
        let dir = self.scratch.path().to_owned();
        let (file, data) = (dir.join(format!("{name}.hcl")), dir.join(&name));
        let config = format!("datacenter = \"{name}\"\nprimary_datacenter = \"dc1\"\nencrypt = \"{secret}\"\n{more}\n");
        std::fs::write(&file, config).unwrap();
        let arguments = format!(
            "agent --server --bootstrap-expect 1 --node s{number} --bind {address} --client {address} --data-dir {} \
             --default-intention-policy deny --config-file {}",
            data.display(),
            file.display()
        );
        let server = Program::start(&format!("{name}-server"), &arguments, &dir, format!("{address}:8500"));
        Datacenter { name, address, wan_address, dir, server, proxies: Vec::new(), backends: Vec::new() }
    }
}

impl Datacenter {
    /// Waits until this datacenter has a CA, and knows this many datacenters.
    pub(crate) async fn wait_federated(&self, count: usize) {
        until_ok("the datacenter is federated", 20 * SECOND, async || {
            let known = self.server.send("GET", "/v1/catalog/datacenters", "").await?;
            let roots = self.server.send("GET", "/v1/connect/ca/roots", "").await?;
            let is_complete = known.matches("dc").count() == count && roots.contains("BEGIN CERTIFICATE");
            if is_complete { Ok(()) } else { Err(format!("{known} {roots}")) }
        })
        .await;
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) {
        self.server.until_answered("PUT", path, &if body.is_null() { String::new() } else { body.to_string() }).await;
    }

    /// Runs a command with the server of this datacenter, and returns its exit code and all that it has printed.
    pub(crate) async fn weft(&self, command: &str) -> (i32, String) {
        let address = format!("{}:8500", self.address);
        let ended = run(&command.split(' ').chain(["--http-addr", &address]).collect::<Vec<_>>()).await;
        (ended.code, ended.stdout + &ended.stderr)
    }

    pub(crate) async fn write_config(&self, entry: &Value) {
        self.put("/v1/config", entry).await;
    }

    /// Sets the protocol of a service, and allows all calls to it.
    pub(crate) async fn define(&self, service: &str, protocol: Protocol) {
        self.write_config(&json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol.name()})).await;
        let sources = json!([{"Name": "*", "Action": "allow"}]);
        self.write_config(&json!({"Kind": "service-intentions", "Name": service, "Sources": sources})).await;
    }

    /// Starts the mesh gateway with more flags.
    pub(crate) fn start_gateway(&mut self, more: &str) {
        self.start_gateway_at("gateway", 8443, more);
    }

    /// Starts a mesh gateway on this port. Its WAN address has the next port.
    pub(crate) fn start_gateway_at(&mut self, id: &str, port: u16, more: &str) {
        let addresses = format!("--address {}:{port} --wan-address {}:{}", self.address, self.wan_address, port + 1);
        let flags = format!("--gateway mesh --register --proxy-id {id} {addresses} {more}");
        self.start_proxy(id, Sidecar::Envoy, &flags);
    }

    /// Starts an instance of a service with Envoy as its sidecar. It answers with the name of this datacenter.
    pub(crate) async fn start_service(&mut self, name: &str, protocol: Protocol) {
        self.start_service_with(name, protocol, Sidecar::Envoy, &self.name.clone()).await;
    }

    /// Starts an instance of a service whose answers begin with `answer`.
    pub(crate) async fn start_service_with(&mut self, name: &str, protocol: Protocol, proxy: Sidecar, answer: &str) {
        let backend = match protocol {
            Protocol::Tcp => Backend::tcp(answer).await,
            Protocol::Http | Protocol::Grpc => Backend::http(answer).await,
        };
        let sidecar = self.sidecar(&json!({"LocalServiceAddress": "127.0.0.1"}));
        let check = json!({"CheckID": name, "TTL": "24h", "Status": "passing"});
        let service = json!({"Name": name, "Port": backend.port, "Check": check, "Connect": sidecar});
        self.put("/v1/agent/service/register", &service).await;
        self.backends.push(backend);
        self.start_proxy(name, proxy, &format!("--sidecar-for {name}"));
    }

    /// Starts the sidecar of a service that only calls others.
    pub(crate) async fn start_caller(&mut self, name: &str, sidecar: Sidecar, upstreams: &[Upstream]) {
        let upstreams: Vec<_> = upstreams.iter().map(|upstream| &upstream.registration).collect();
        let service = json!({"Name": name, "Port": 9, "Connect": self.sidecar(&json!({"Upstreams": upstreams}))});
        self.put("/v1/agent/service/register", &service).await;
        self.start_proxy(name, sidecar, &format!("--sidecar-for {name}"));
    }

    /// The registration of a sidecar that is healthy while its service is, even if its process has ended.
    fn sidecar(&self, proxy: &Value) -> Value {
        let mut proxy = proxy.clone();
        proxy["Config"] = json!({"bind_address": self.address});
        json!({"SidecarService": {"Port": free_port(), "Proxy": proxy, "Check": {"TTL": "24h", "Status": "passing"}}})
    }

    fn start_proxy(&mut self, id: &str, sidecar: Sidecar, flags: &str) {
        let (name, admin) = (format!("{}-{id}", self.name), format!("{}:{}", self.address, free_port()));
        let flags = format!("{flags} --http-addr {0}:8500 --grpc-addr {0}:8502 --admin-bind {admin}", self.address);
        let arguments = match sidecar {
            Sidecar::Envoy => {
                let envoy = std::env::var("WEFT_ENVOY").unwrap_or_else(|_| "envoy".to_owned());
                let small = "--concurrency 1 --disable-hot-restart --log-level warn";
                format!("connect envoy {flags} --envoy-binary {envoy} -- {small}")
            }
            Sidecar::Own => {
                format!("connect proxy {flags} --concurrency 1 --state-dir {}", self.dir.join(&name).display())
            }
        };
        self.proxies.push(Program::start(&name, &arguments, &self.dir, admin));
    }

    /// Waits until all sidecars and gateways have their listeners.
    pub(crate) async fn wait_live(&self) {
        for proxy in &self.proxies {
            proxy.until_answered("GET", "/ready", "").await;
        }
    }

    /// The sidecar of a service, or a gateway.
    pub(crate) fn proxy(&self, id: &str) -> &Program {
        &self.proxies[self.position(id)]
    }

    fn position(&self, id: &str) -> usize {
        self.proxies.iter().position(|proxy| proxy.name == format!("{}-{id}", self.name)).unwrap()
    }

    /// Sets the health of a service and its sidecar: `pass` or `fail`.
    pub(crate) async fn set_health(&self, service: &str, health: &str) {
        self.put(&format!("/v1/agent/check/{health}/service:{service}-sidecar-proxy"), &Value::Null).await;
    }

    /// Sends a signal to all processes.
    pub(crate) fn signal(&self, signal: &str) {
        self.proxies.iter().chain([&self.server]).for_each(|program| program.signal(signal));
    }

    /// Kills all processes.
    pub(crate) fn kill(&mut self) {
        self.server.process.kill();
        self.proxies.iter_mut().for_each(|proxy| proxy.process.kill());
    }

    pub(crate) fn kill_server(&mut self) {
        self.server.process.kill();
    }

    pub(crate) fn kill_proxy(&mut self, id: &str) {
        let position = self.position(id);
        self.proxies[position].process.kill();
    }

    /// Kills the server if it runs, starts it again, and waits until it has a CA.
    pub(crate) async fn restart_server(&mut self) {
        if self.server.process.ended().is_none() {
            self.server.process.kill();
        }
        self.server.restart();
        self.server.until_answered("GET", "/v1/connect/ca/roots", "").await;
    }

    /// Starts all processes again after [`Self::kill`].
    pub(crate) async fn restart(&mut self) {
        self.restart_server().await;
        self.proxies.iter_mut().for_each(Program::restart);
        self.wait_live().await;
    }
}
