//! The processes of the mesh, and the real calls through them.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Http1, ProxyKind, SECOND, Scratch, Sidecar, caller, closing_tcp, free_port, tcp,
    until,
};

use super::policy::{CALLERS, GATEWAY, HTTP, Policy, TCP, VIRTUAL};

const REQUESTS: [(&str, &str); 3] = [("GET", "/x"), ("GET", "/y"), ("POST", "/")];

/// A call that the test makes in each state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) from: &'static str,
    /// Empty for the gateway, whose routes choose the service.
    pub(super) to: &'static str,
    pub(super) port: &'static str,
    /// The method and the path; `None`: a TCP connection.
    pub(super) request: Option<(&'static str, &'static str)>,
    local: u16,
}

/// The results that repetitions of a call have had.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Seen {
    pub(super) allowed: bool,
    pub(super) refused: bool,
}

pub(super) struct World {
    pub(super) probes: Vec<Probe>,
    _proxies: Vec<Sidecar>,
    _backends: Vec<Backend>,
    pub(super) agent: Agent,
    _scratch: Scratch,
}

impl World {
    /// Starts the services. One caller and one service of each protocol have an Envoy, and another one the built-in proxy.
    pub(super) async fn start(draw: &mut StdRng) -> Self {
        let scratch = Scratch::new();
        let agent = Agent::dev(&scratch).await;
        agent.write_config(&json!({"Kind": "proxy-defaults", "Config": {"report_interval_ms": 1000}})).await;
        let mut backends = Vec::new();
        let mut probes = Vec::new();
        for name in HTTP.into_iter().chain(TCP).chain([VIRTUAL]) {
            let [main, side] = if TCP.contains(&name) { ["tcp", "http"] } else { ["http", "tcp"] };
            let defaults =
                json!({"Kind": "service-defaults", "Name": name, "Protocol": main, "PortProtocols": {"side": side}});
            agent.write_config(&defaults).await;
            if name == VIRTUAL {
                continue;
            }
            let mut own = [Backend::http(name).await, Backend::tcp(name).await];
            own.rotate_left(usize::from(main == "tcp"));
            let ports =
                json!([{"Name": "main", "Port": own[0].port, "Default": true}, {"Name": "side", "Port": own[1].port}]);
            // The usual check of a sidecar would take seconds to pass.
            let check = json!({"TTL": "24h", "Status": "passing"});
            let sidecar =
                json!({"Port": free_port(), "Ports": [{"Name": "side", "Port": free_port()}], "Check": check});
            register(&agent, json!({"Name": name, "Ports": ports, "Connect": {"SidecarService": sidecar}})).await;
            backends.extend(own);
        }
        for from in CALLERS {
            let mut upstreams = Vec::new();
            for (to, port) in ["a", "b", "t", VIRTUAL].into_iter().flat_map(|to| [(to, ""), (to, "side")]) {
                let probe = Probe { from, to, port, request: None, local: free_port() };
                upstreams.push(json!({
                    "DestinationName": to, "DestinationNamespace": "default", "DestinationPort": port,
                    "LocalBindPort": probe.local,
                    // An ejection after refused handshakes would outlast the policy that has caused it.
                    "Config": {"passive_health_check": {"max_failures": 1_000_000}},
                }));
                probes.extend(if TCP.contains(&to) == port.is_empty() { vec![probe] } else { probe.requests() });
            }
            register(&agent, caller(from, free_port(), &json!(upstreams))).await;
        }
        let edge = Probe { from: GATEWAY, to: "", port: "", request: None, local: free_port() };
        probes.extend(edge.requests());
        let listeners = json!([{"Name": "http", "Port": edge.local, "Protocol": "http"}]);
        agent.write_config(&json!({"Kind": "api-gateway", "Name": GATEWAY, "Listeners": listeners})).await;
        let first = usize::from(draw.random::<bool>());
        let names = HTTP.into_iter().chain(TCP).chain(CALLERS).enumerate();
        let sidecars = names.map(|(at, name)| {
            [BuiltInProxy::Both, BuiltInProxy::Neither][(first + at) % 2].sidecar_for(&scratch, &agent, name)
        });
        let gateway = ProxyKind::Own.varied().gateway(&scratch, &agent, "api", GATEWAY, free_port(), &[]);
        let (mut proxies, gateway) = tokio::join!(futures::future::join_all(sidecars), gateway);
        proxies.push(gateway);
        Self { probes, _proxies: proxies, _backends: backends, agent, _scratch: scratch }
    }

    pub(super) async fn transact(&self, query: &str, policy: &Policy) -> Value {
        let reply = self.agent.send("PUT", &format!("/v1/txn{query}"), policy.transaction()).await;
        assert_eq!(reply.status, 200, "{}: {}", policy.transaction(), reply.text());
        reply.json()
    }

    /// Writes a policy, and waits until all proxies have it.
    pub(super) async fn write(&self, policy: &Policy) {
        self.transact("", policy).await;
        self.until_in_force(&self.agent.get("/v1/weft/revisions?limit=1").await["Revisions"][0]["Index"]).await;
    }

    pub(super) async fn until_in_force(&self, index: &Value) {
        until("all proxies have the change", 10 * SECOND, async || {
            let proxies = self.agent.get(&format!("/v1/weft/proxies?all&index={index}")).await;
            proxies["InForce"] == proxies["Total"]
        })
        .await;
    }
}

/// Registers a service whose name may begin with its namespace.
async fn register(agent: &Agent, mut service: Value) {
    if let Some((namespace, name)) = service["Name"].as_str().unwrap().to_owned().split_once('/') {
        (service["Namespace"], service["Name"]) = (namespace.into(), name.into());
    }
    agent.register(&service).await;
}

impl Probe {
    fn requests(self) -> Vec<Self> {
        REQUESTS.map(|request| Self { request: Some(request), ..self }).into()
    }

    /// Makes the call several times, and also returns the services that have answered. An error is a result that is neither
    /// an answer of a service nor a refusal. `may_be_hidden`: a split or a failover can lead to a service whose endpoints the
    /// caller's proxy does not get.
    pub(super) async fn call(&self, times: usize, may_be_hidden: bool) -> Result<(Seen, BTreeSet<String>), String> {
        let mut seen = Seen::default();
        let mut services = BTreeSet::new();
        let mut client = Http1::to(self.local);
        for _ in 0..times {
            let answer = match self.request {
                Some((method, path)) => {
                    let reply = client.send(method, path, &[]).await?;
                    match reply.status {
                        200 => Some(reply.text()),
                        403 | 404 | 418 => None,
                        503 if may_be_hidden && reply.text() == "no healthy upstream" => None,
                        other => return Err(format!("status {other} for {self:?}")),
                    }
                }
                None => match tcp(self.local).await {
                    Ok(line) => Some(line),
                    Err(_) => closing_tcp(self.local).await.map(|()| None)?,
                },
            };
            *(if answer.is_some() { &mut seen.allowed } else { &mut seen.refused }) = true;
            services.extend(answer.and_then(|text| Some(text.split_once(' ')?.0.to_owned())));
        }
        Ok((seen, services))
    }
}
