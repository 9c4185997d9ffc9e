//! Two services behind their sidecars: `web` calls `api` through a local port.

use std::time::Duration;

use serde_json::{Value, json};

use super::agent::Storage;
use super::call::{self, Http1};
use super::{Agent, Backend, Scratch, Sidecar, Xds, free_port, until_ok};

const FIRST_CALL: Duration = Duration::from_secs(20);

/// The registered port of applications that only call others and accept no calls.
const UNUSED: u16 = 9;

/// The protocol of the called service.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Protocol {
    Tcp,
    Http,
    Http2,
    Grpc,
}

impl Protocol {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Http => "http",
            Self::Http2 => "http2",
            Self::Grpc => "grpc",
        }
    }
}

/// Which sidecars are the built-in proxy instead of Envoy: that of the caller, that of the called service, both or
/// neither.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BuiltInProxy {
    Neither,
    Caller,
    Callee,
    Both,
}

impl BuiltInProxy {
    /// Reads `WEFT_BUILT_IN_PROXY`: caller, callee or both. Tests that read Envoy's counters fail without Envoy.
    fn from_env() -> Self {
        match std::env::var("WEFT_BUILT_IN_PROXY").as_deref() {
            Ok("caller") => Self::Caller,
            Ok("callee") => Self::Callee,
            Ok("both") => Self::Both,
            _ => Self::Neither,
        }
    }

    /// Starts the sidecar of a service in a test where all sidecars under test are the built-in proxy or all are Envoy.
    pub async fn sidecar_for(self, scratch: &Scratch, agent: &Agent, id: &str) -> Sidecar {
        match self {
            Self::Both => Sidecar::built_in_sidecar_for(scratch, agent, id).await,
            Self::Neither | Self::Caller | Self::Callee => Sidecar::sidecar_for(scratch, agent, id, Xds::Delta).await,
        }
    }
}

/// The options of a test mesh.
#[derive(Clone, Copy)]
pub struct Plan {
    pub protocol: Protocol,
    pub xds: Xds,
    pub own: BuiltInProxy,
    pub agent: Storage,
    /// The default intention policy, `allow` or `deny`.
    pub default: &'static str,
    /// Whether Envoys keep all their statistics.
    all_stats: bool,
}

/// An instance of the service `api` with its sidecar. Both are stopped when it is dropped.
#[must_use]
pub struct Instance {
    pub backend: Backend,
    pub envoy: Sidecar,
    /// The sidecar's public port.
    pub public: u16,
}

/// A running test mesh: an agent, and the services `web` and `api` with their sidecars.
pub struct Mesh {
    pub web: Sidecar,
    /// The public port of `web`'s sidecar.
    pub web_public: u16,
    pub api: Instance,
    /// The local port on which `web` calls `api`.
    pub upstream: u16,
    pub agent: Agent,
    pub plan: Plan,
    pub scratch: Scratch,
}

impl Plan {
    pub fn of(protocol: Protocol) -> Self {
        Self {
            protocol,
            xds: Xds::Delta,
            own: BuiltInProxy::from_env(),
            agent: Storage::Memory,
            default: "allow",
            all_stats: false,
        }
    }

    pub fn durable(self) -> Self {
        Self { agent: Storage::Disk, ..self }
    }

    /// Sets the default intention policy to `deny`, and adds an intention that allows `web` to call `api`.
    pub fn denying(self) -> Self {
        Self { default: "deny", ..self }
    }

    pub fn with_built_in(self, own: BuiltInProxy) -> Self {
        Self { own, ..self }
    }

    pub fn with_all_stats(self) -> Self {
        Self { all_stats: true, ..self }
    }

    pub fn over(self, xds: Xds) -> Self {
        Self { xds, ..self }
    }

    /// Starts the processes of the test mesh, and waits until a call from `web` to `api` succeeds.
    pub async fn start(self) -> Mesh {
        let scratch = Scratch::new();
        let agent = Agent::start(&scratch, self.agent, self.default).await;
        if self.default == "deny" {
            agent.intend("web", "api", "allow").await;
        }
        if self.all_stats {
            let config = json!({ "weft_stats": "all" });
            agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
        }
        let protocol = self.protocol.name();
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": protocol })).await;
        let api = Instance::start(&scratch, &agent, self, "api-1").await;
        let upstream = free_port();
        let web_public = free_port();
        let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": upstream }]);
        agent.register(&caller("web", web_public, &upstreams)).await;
        let web = match self.own {
            BuiltInProxy::Caller | BuiltInProxy::Both => Sidecar::built_in_sidecar_for(&scratch, &agent, "web").await,
            BuiltInProxy::Callee | BuiltInProxy::Neither => {
                Sidecar::sidecar_for(&scratch, &agent, "web", self.xds).await
            }
        };
        let mesh = Mesh { web, web_public, api, upstream, agent, plan: self, scratch };
        until_ok("the first call succeeds", FIRST_CALL, async || mesh.call().await).await;
        mesh
    }
}

impl Instance {
    /// Starts another instance of `api`.
    pub async fn start(scratch: &Scratch, agent: &Agent, plan: Plan, id: &str) -> Self {
        let backend = match plan.protocol {
            Protocol::Tcp => Backend::tcp(id).await,
            Protocol::Http | Protocol::Http2 | Protocol::Grpc => Backend::http(id).await,
        };
        let public = free_port();
        agent.register(&callee("api", id, backend.port, public)).await;
        let envoy = match plan.own {
            BuiltInProxy::Callee | BuiltInProxy::Both => Sidecar::built_in_sidecar_for(scratch, agent, id).await,
            BuiltInProxy::Caller | BuiltInProxy::Neither => Sidecar::sidecar_for(scratch, agent, id, plan.xds).await,
        };
        Self { backend, envoy, public }
    }
}

impl Mesh {
    /// Makes a call from `web` to `api` on a new connection, and returns the text of the response.
    pub async fn call(&self) -> Result<String, String> {
        let port = self.upstream;
        let reply = match self.plan.protocol {
            Protocol::Tcp => return call::tcp(port).await,
            Protocol::Http => Http1::to(port).get("/").await?,
            Protocol::Http2 => call::http2(port, "/").await?,
            Protocol::Grpc => call::grpc(port, "/test.Echo/Say").await?,
        };
        // With gRPC, errors from proxies have the HTTP status 200 too.
        let grpc_status = reply.header("grpc-status").filter(|status| *status != "0");
        match (reply.status, grpc_status) {
            (200, None) => Ok(reply.text()),
            (200, Some(status)) => Err(format!("gRPC status {status} {}", reply.text())),
            (status, _) => Err(format!("{status} {}", reply.text())),
        }
    }

    /// Starts another instance of `api` and waits until it receives calls.
    pub async fn add_instance(&self, id: &str) -> Instance {
        let instance = Instance::start(&self.scratch, &self.agent, self.plan, id).await;
        until_ok("the new instance answers", FIRST_CALL, async || match self.call().await? {
            text if text.contains(id) => Ok(()),
            text => Err(text),
        })
        .await;
        instance
    }
}

/// The registration of a service with a passing TTL check and a sidecar.
pub fn callee(name: &str, id: &str, port: u16, public: u16) -> Value {
    json!({
        "Name": name,
        "ID": id,
        "Port": port,
        "Check": { "TTL": "24h", "Status": "passing" },
        "Connect": { "SidecarService": { "Port": public } },
    })
}

/// The registration of a service that only calls others.
pub fn caller(name: &str, public: u16, upstreams: &Value) -> Value {
    json!({
        "Name": name,
        "Port": UNUSED,
        "Connect": { "SidecarService": { "Port": public, "Proxy": { "Upstreams": upstreams } } },
    })
}
