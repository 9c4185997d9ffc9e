//! The secured mesh with two datacenters and two teams, which have their own tokens, folders and joined machines.
//!
//! Each team has `web` in the first datacenter, and `api` in two versions: `team-a` there too, `team-b` in the second.
//! Each `web` calls both `api`. Half of the sidecars are Envoy.

mod actions;
mod judge;
mod scenarios;

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use weft_testkit::{Backend, ProxyKind, SECOND, Server, Sidecar, call_once, free_port, until_ok};

use crate::secured::{Datacenter, on};
use judge::{Judge, REFUSED, Results};

const NAMESPACES: [&str; 2] = ["team-a", "team-b"];
const DATACENTERS: [&str; 2] = ["dc1", "dc2"];
/// The names of the backends, by team and version.
const BACKENDS: [[&str; 2]; 2] = [["a1", "a2"], ["b1", "b2"]];
const SUBSETS: [&str; 2] = ["v1", "v2"];

/// What a team has in git.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Folder {
    admits_other: bool,
    default_subset: usize,
    has_router: bool,
}

/// What the actions of a team have led to.
#[derive(Clone, Copy, Debug, Default)]
struct Rules {
    folder: Folder,
    has_grant: bool,
    /// The version that gets the calls, apart from a running canary.
    serving: usize,
    /// Whether the new version of the running canary gets calls.
    canary: Option<bool>,
}

impl Rules {
    fn results(&self, team: usize, caller: usize) -> Results {
        if caller != team && !self.folder.admits_other && !self.has_grant {
            return [REFUSED].into();
        }
        let is_split = self.canary == Some(true);
        [self.serving, self.serving ^ usize::from(is_split)].map(|version| BACKENDS[team][version]).into()
    }
}

/// A joined machine with `web`.
struct Caller {
    team: usize,
    /// By the called team.
    judges: Vec<Judge>,
    _sidecar: Sidecar,
    agent: Server,
}

struct Mesh {
    callers: Vec<Caller>,
    rules: [Rules; 2],
    tokens: Vec<String>,
    machines: u8,
    _proxies: Vec<Sidecar>,
    _backends: Vec<Backend>,
    _agents: Vec<Server>,
    dc: Datacenter,
}

impl Mesh {
    async fn start() -> Self {
        let dc = Datacenter::start().await;
        let secondary = dc.secondary(2).await;
        let mut tokens = Vec::new();
        let mut proxies = Vec::new();
        let mut backends = Vec::new();
        let mut agents = Vec::new();
        for server in [&dc.cluster.servers[0], &secondary] {
            proxies.push(dc.mesh_gateway(server).await);
        }
        agents.push(secondary);
        for (team, namespace) in NAMESPACES.into_iter().enumerate() {
            dc.weft(&format!("acl team {namespace}")).await.unwrap();
            tokens.push(dc.acl_token(&format!("--policy-name {namespace}")).await);
            let mut services = Vec::new();
            for (subset, name) in SUBSETS.into_iter().zip(BACKENDS[team]) {
                let backend = Backend::http(name).await;
                services.push(json!({
                    "name": "api", "id": subset, "namespace": namespace, "port": backend.port,
                    "meta": {"version": subset}, "connect": {"sidecar_service": {"port": free_port()}},
                }));
                backends.push(backend);
            }
            let node = format!("api-{team}");
            let datacenter = DATACENTERS[team];
            let token =
                dc.token(&format!("{node} --namespace {namespace} --service api --datacenter {datacenter}")).await;
            let agent = dc.join(dc.machine(3 + u8::try_from(team).unwrap(), &node, &token, json!(services))).await;
            for (subset, kind) in SUBSETS.into_iter().zip([ProxyKind::Own, ProxyKind::Envoy]) {
                proxies.push(dc.sidecar(kind, &agent, &format!("{namespace}/{subset}")).await);
            }
            agents.push(agent);
        }
        let (callers, rules) = Default::default();
        let mut mesh =
            Self { callers, rules, tokens, machines: 4, _proxies: proxies, _backends: backends, _agents: agents, dc };
        for team in 0..2 {
            mesh.apply(team, Folder::default(), "").await.unwrap();
        }
        for (team, kind) in [ProxyKind::Own, ProxyKind::Envoy].into_iter().enumerate() {
            mesh.join(team, kind).await;
        }
        mesh
    }

    /// Joins a machine with the `web` of a team, and begins its calls.
    async fn join(&mut self, team: usize, kind: ProxyKind) {
        self.machines += 1;
        let node = format!("web-{}", self.machines);
        let namespace = NAMESPACES[team];
        let ports = [free_port(), free_port()];
        let upstreams = [0, 1].map(|called| {
            json!({
                "destination_name": "api", "destination_namespace": NAMESPACES[called],
                "datacenter": DATACENTERS[called], "local_bind_port": ports[called],
            })
        });
        let sidecar = json!({"port": free_port(), "proxy": {"upstreams": upstreams}});
        let web = json!([{"name": "web", "namespace": namespace, "port": 1, "connect": {"sidecar_service": sidecar}}]);
        let token = self.dc.token(&format!("{node} --service {namespace}/web")).await;
        let agent = self.dc.join(self.dc.machine(self.machines, &node, &token, web)).await;
        let sidecar = self.dc.sidecar(kind, &agent, &format!("{namespace}/web")).await;
        until_ok("the first call is answered", 20 * SECOND, async || match call_once(ports[team]).await? {
            reply if reply.status == 200 => Ok(()),
            reply => Err(reply.text()),
        })
        .await;
        let judge = |called: usize| {
            let name = format!("{namespace}/web on {node} -> {}/api", NAMESPACES[called]);
            Judge::start(name, ports[called], self.rules[called].results(called, team))
        };
        let judges = Vec::from([0, 1].map(judge));
        self.callers.push(Caller { team, judges, _sidecar: sidecar, agent });
    }

    /// Runs a command with the token of a team, in its namespace.
    async fn as_team(&self, team: usize, line: &str) -> Result<String, String> {
        let line = format!("{line} --namespace {} --token {}", NAMESPACES[team], self.tokens[team]);
        on(&self.dc.cluster.servers[0], &line).await
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dc.cluster.path().join(name)
    }

    async fn apply(&self, team: usize, folder: Folder, flags: &str) -> Result<String, String> {
        let mut sources = vec![json!({"Name": "web", "Action": "allow"})];
        let other = json!({"Name": "web", "Namespace": NAMESPACES[1 - team], "Action": "allow"});
        sources.extend(folder.admits_other.then_some(other));
        let subsets = SUBSETS.map(|subset| json!({"Filter": format!("Service.Meta.version == {subset}")}));
        let mut entries = vec![
            json!({"Kind": "service-defaults", "Protocol": "http"}),
            json!({"Kind": "service-intentions", "Sources": sources}),
            json!({
                "Kind": "service-resolver", "DefaultSubset": SUBSETS[folder.default_subset],
                "Subsets": {"v1": subsets[0], "v2": subsets[1]},
            }),
        ];
        let route = json!({"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": {"RequestTimeout": "30s"}});
        entries.extend(folder.has_router.then(|| json!({"Kind": "service-router", "Routes": [route]})));
        let dir = self.path(NAMESPACES[team]);
        drop(fs::remove_dir_all(&dir));
        fs::create_dir(&dir).unwrap();
        for mut entry in entries {
            entry["Name"] = json!("api");
            fs::write(dir.join(format!("{}.json", entry["Kind"].as_str().unwrap())), entry.to_string()).unwrap();
        }
        self.as_team(team, &format!("apply -f {} --mark git --prune {flags}", dir.display())).await
    }

    /// Permits the results of these rules too, before a change.
    fn permit(&self, team: usize, rules: Rules) {
        self.callers.iter().for_each(|caller| caller.judges[team].permit(&rules.results(team, caller.team)));
    }

    /// Expects the results of these rules, after a change that all proxies enforce.
    fn expect(&mut self, team: usize, rules: Rules) {
        self.rules[team] = rules;
        self.callers.iter().for_each(|caller| caller.judges[team].expect(rules.results(team, caller.team)));
    }

    /// Runs a command of a team that waits until these rules are in force.
    async fn change(&mut self, team: usize, rules: Rules, line: &str) -> String {
        self.permit(team, rules);
        let printed = self.as_team(team, line).await.unwrap();
        self.expect(team, rules);
        printed
    }

    async fn check_calls(&self) {
        futures::future::join_all(self.callers.iter().flat_map(|caller| &caller.judges).map(Judge::check)).await;
    }

    /// The config entries of a team, without what the servers write.
    async fn entries(&self, team: usize) -> Vec<Value> {
        let mut all = Vec::new();
        for kind in ["service-defaults", "service-intentions", "service-resolver", "service-router", "grant"] {
            let path = format!("/v1/config/{kind}?ns={}&token={}", NAMESPACES[team], self.dc.management);
            all.push(self.dc.cluster.servers[0].get(&path).await);
        }
        all.push(json!(self.phase(team).await.map(|phase| phase.replace("pending", "running"))));
        all
    }

    async fn canary(&self, team: usize) -> Option<Value> {
        let path = format!("/v1/config/canary/api?ns={}&token={}", NAMESPACES[team], self.dc.management);
        self.dc.cluster.servers[0].ask(&path).await.ok()
    }

    async fn canary_index(&self, team: usize) -> Option<u64> {
        Some(self.canary(team).await?["ModifyIndex"].as_u64().unwrap())
    }

    async fn phase(&self, team: usize) -> Option<String> {
        Some(self.canary(team).await?["Status"]["Phase"].as_str().unwrap().to_owned())
    }
}
