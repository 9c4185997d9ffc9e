//! Federated datacenters. The processes of `dcN` listen on the address `N` of a subnet, and its mesh gateway also on the
//! WAN address `100 + N`.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{
    Backend, Protocol, ProxyKind, SECOND, Scratch, Server, Setup, Sidecar, Subnet, Upstream, binary, free_port, run,
    until_ok,
};

/// What the datacenters of a test share. It must be dropped after them, because their logs are in its folder.
pub struct Federation {
    subnet: Subnet,
    secret: String,
    scratch: Scratch,
}

/// A datacenter with one server.
pub struct Datacenter {
    name: String,
    pub address: String,
    pub wan_address: String,
    dir: PathBuf,
    pub server: Server,
    /// The sidecars and gateways, each with its ID.
    proxies: Vec<(String, Sidecar)>,
    backends: Vec<Backend>,
}

impl Federation {
    pub async fn new() -> Self {
        Self { subnet: Subnet::new(), secret: run(&["keygen"]).await.stdout.trim().to_owned(), scratch: Scratch::new() }
    }

    /// Starts the primary `dc1` and its secondaries, and waits until each has a CA and knows all others.
    pub async fn start<const COUNT: usize>(&self) -> [Datacenter; COUNT] {
        let join = format!("retry_join_wan = [\"{}\"]", self.subnet.address(1));
        let all = std::array::from_fn(|position| self.datacenter(position + 1, if position == 0 { "" } else { &join }));
        for datacenter in &all {
            datacenter.wait_federated(COUNT).await;
        }
        all
    }

    /// Starts the server of `dc<number>` with more configuration.
    pub fn datacenter(&self, number: usize, more: &str) -> Datacenter {
        let name = format!("dc{number}");
        let secret = &self.secret;
        let host = u8::try_from(number).unwrap();
        let address = self.subnet.address(host);
        let wan_address = self.subnet.address(100 + host);
        let dir = self.scratch.path().to_owned();
        let file = dir.join(format!("{name}.hcl"));
        let config = format!("datacenter = \"{name}\"\nprimary_datacenter = \"dc1\"\nencrypt = \"{secret}\"\n{more}\n");
        std::fs::write(&file, config).unwrap();
        let more =
            ["--default-intention-policy", "deny", "--config-file", file.to_str().unwrap()].map(str::to_owned).into();
        let server =
            Server::start(Setup { more, ..Setup::new(&format!("s{number}"), &address, dir.join(&name)) }, &dir);
        Datacenter { name, address, wan_address, dir, server, proxies: Vec::new(), backends: Vec::new() }
    }
}

impl Datacenter {
    /// Waits until this datacenter has a CA, and knows this many datacenters.
    pub async fn wait_federated(&self, count: usize) {
        until_ok("the datacenter is federated", 20 * SECOND, async || {
            let known = self.server.api().ok("GET", "/v1/catalog/datacenters", "").await?;
            let roots = self.server.api().ok("GET", "/v1/connect/ca/roots", "").await?;
            let is_complete = known.matches("dc").count() == count && roots.contains("BEGIN CERTIFICATE");
            if is_complete { Ok(()) } else { Err(format!("{known} {roots}")) }
        })
        .await;
    }

    pub async fn put(&self, path: &str, body: &Value) {
        self.server.put(path, &if body.is_null() { String::new() } else { body.to_string() }).await;
    }

    /// Runs a command with the server of this datacenter, and returns its exit code and all that it has printed.
    pub async fn weft(&self, command: &str) -> (i32, String) {
        let address = format!("{}:8500", self.address);
        let ended = run(&command.split(' ').chain(["--http-addr", &address]).collect::<Vec<_>>()).await;
        (ended.code, ended.stdout + &ended.stderr)
    }

    pub async fn write_config(&self, entry: &Value) {
        self.put("/v1/config", entry).await;
    }

    /// Sets the protocol of a service, and allows all calls to it.
    pub async fn define(&self, service: &str, protocol: Protocol) {
        self.write_config(&json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol.name()})).await;
        let sources = json!([{"Name": "*", "Action": "allow"}]);
        self.write_config(&json!({"Kind": "service-intentions", "Name": service, "Sources": sources})).await;
    }

    /// Starts the mesh gateway with more flags.
    pub fn start_gateway(&mut self, more: &str) {
        self.start_gateway_at("gateway", 8443, more);
    }

    /// Starts a mesh gateway on this port: the built-in proxy in `dc2`, and Envoy elsewhere. Its WAN address has the next port.
    pub fn start_gateway_at(&mut self, id: &str, port: u16, more: &str) {
        let addresses = format!("--address {}:{port} --wan-address {}:{}", self.address, self.wan_address, port + 1);
        let flags = format!("--gateway mesh --register --proxy-id {id} {addresses} {more}");
        let proxy = if self.name == "dc2" { ProxyKind::Own } else { ProxyKind::Envoy };
        self.start_proxy(id, proxy.varied(), &flags);
    }

    /// Starts an instance of a service with Envoy as its sidecar. It answers with the name of this datacenter.
    pub async fn start_service(&mut self, name: &str, protocol: Protocol) {
        self.start_service_with(name, protocol, ProxyKind::Envoy, &self.name.clone()).await;
    }

    /// Starts an instance of a service whose answers begin with `answer`.
    pub async fn start_service_with(&mut self, name: &str, protocol: Protocol, proxy: ProxyKind, answer: &str) {
        self.start_instance([name, name], protocol, proxy, answer).await;
    }

    /// The same with an ID that differs from the service's name.
    pub async fn start_instance(&mut self, [name, id]: [&str; 2], protocol: Protocol, proxy: ProxyKind, answer: &str) {
        let backend = match protocol {
            Protocol::Tcp => Backend::tcp(answer).await,
            Protocol::Http | Protocol::Http2 | Protocol::Grpc => Backend::http(answer).await,
        };
        let sidecar = self.sidecar(&json!({"LocalServiceAddress": "127.0.0.1"}));
        let check = json!({"CheckID": id, "TTL": "24h", "Status": "passing"});
        let service = json!({"Name": name, "ID": id, "Port": backend.port, "Check": check, "Connect": sidecar});
        self.put("/v1/agent/service/register", &service).await;
        self.backends.push(backend);
        self.start_proxy(id, proxy, &format!("--sidecar-for {id}"));
    }

    /// Starts the sidecar of a service that only calls others.
    pub async fn start_caller(&mut self, name: &str, sidecar: ProxyKind, upstreams: &[Upstream]) {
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

    pub fn start_proxy(&mut self, id: &str, sidecar: ProxyKind, flags: &str) {
        let name = format!("{}-{id}", self.name);
        let dir = &self.dir;
        let flags = format!("{flags} --http-addr {0}:8500 --grpc-addr {0}:8502", self.address);
        let mut flags = Vec::from_iter(flags.split_whitespace());
        let state = dir.join(&name);
        let proxy = match sidecar {
            ProxyKind::Envoy => Sidecar::envoy(&binary(), dir, &name, &flags),
            ProxyKind::Own => {
                flags.extend(["--concurrency", "1", "--state-dir", state.to_str().unwrap()]);
                Sidecar::own(dir, &name, free_port(), &flags)
            }
        };
        self.proxies.push((id.to_owned(), proxy));
    }

    /// Waits until all sidecars and gateways have their listeners.
    pub async fn wait_live(&self) {
        for (_, proxy) in &self.proxies {
            proxy.wait_live().await;
        }
    }

    /// The sidecar of a service, or a gateway.
    pub fn proxy(&self, id: &str) -> &Sidecar {
        &self.proxies[self.position(id)].1
    }

    fn position(&self, id: &str) -> usize {
        self.proxies.iter().position(|(known, _)| known == id).unwrap()
    }

    /// Sets the health of a service and its sidecar: `pass` or `fail`.
    pub async fn set_health(&self, service: &str, health: &str) {
        self.put(&format!("/v1/agent/check/{health}/service:{service}-sidecar-proxy"), &Value::Null).await;
    }

    /// Sends a signal to all processes.
    pub fn signal(&self, signal: &str) {
        self.proxies.iter().for_each(|(_, proxy)| proxy.process.signal(signal));
        self.server.signal(signal);
    }

    /// Kills all processes.
    pub fn kill(&mut self) {
        self.server.kill();
        self.proxies.iter_mut().for_each(|(_, proxy)| proxy.kill());
    }

    pub fn kill_server(&mut self) {
        self.server.kill();
    }

    pub fn kill_proxy(&mut self, id: &str) {
        let position = self.position(id);
        self.proxies[position].1.kill();
    }

    /// Kills the server if it runs, starts it again, and waits until it has a CA.
    pub async fn restart_server(&mut self) {
        if self.server.process.ended().is_none() {
            self.server.kill();
        }
        self.server.restart();
        self.server.get("/v1/connect/ca/roots").await;
    }

    /// Starts all processes again after [`Self::kill`].
    pub async fn restart(&mut self) {
        self.restart_server().await;
        self.proxies.iter_mut().for_each(|(_, proxy)| proxy.process.restart());
        self.wait_live().await;
    }
}
