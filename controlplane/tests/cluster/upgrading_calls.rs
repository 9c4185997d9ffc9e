//! Rolling upgrades and downgrades of servers and client agents, while a service calls another one through sidecars,
//! which keep running. Needs `WEFT_RELEASED`, like `upgrading`.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{
    Backend, BackgroundCalls, Cluster, Server, Setup, Sidecar, binary, first_call, free_port, pair, run, until_ok,
};

use super::upgrading::{old, released, replace, wait_level};

/// The time limit for a restarted client agent to be passing in the catalog again.
const BACK: Duration = Duration::from_secs(20);

/// Three servers and two client agents, each with a service and its sidecar.
struct Mesh {
    cluster: Cluster,
    /// The client agents of the called service and of its caller.
    agents: [Server; 2],
    sidecars: [Sidecar; 2],
    _backend: Backend,
    /// The port at which the caller reaches the called service.
    upstream: u16,
    changes: usize,
}

impl Mesh {
    /// Starts everything with the released binary.
    async fn of_release() -> Self {
        // Without this setting, client agents of version 0.1.0 leave the cluster on SIGTERM.
        let mut cluster = Cluster::configured(0, "leave_on_terminate = false");
        for number in 1..=3 {
            let setup = Setup { expect: 3, ..cluster.setup(number) };
            cluster.add(old(setup));
        }
        cluster.wait_formed().await;
        let agents = [cluster.agent_of(1, Some(released())).await, cluster.agent_of(2, Some(released())).await];
        let backend = Backend::http("api-1").await;
        let upstream = free_port();
        let http = json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"});
        cluster.servers[0].put("/v1/config", &http.to_string()).await;
        for (agent, service) in agents.iter().zip(pair(backend.port, upstream)) {
            agent.put("/v1/agent/service/register", &service).await;
        }
        let sidecar = async |id, agent: &Server| {
            let address = [agent.setup.address.clone()];
            Sidecar::start_by(&released(), cluster.path(), id, &address).await
        };
        let sidecars = [sidecar("api", &agents[0]).await, sidecar("web", &agents[1]).await];
        first_call(upstream).await;

        Self { cluster, agents, sidecars, _backend: backend, upstream, changes: 0 }
    }

    /// Restarts a server with another `weft` binary; `None` is the current build.
    async fn server(&mut self, server: usize, binary: Option<PathBuf>) {
        replace(&mut self.cluster, server, binary).await;
        self.check_push().await;
    }

    /// Restarts a client agent with another `weft` binary; `None` is the current build.
    async fn agent(&mut self, agent: usize, binary: Option<PathBuf>) {
        let agent = &mut self.agents[agent];
        agent.terminate().await;
        agent.setup.binary = binary;
        agent.restart();
        let node = format!("/v1/health/node/{}", agent.setup.name);
        until_ok("the client agent is back", BACK, async || {
            agent.ask("/v1/agent/services").await?;
            let checks = self.cluster.servers[0].ask(&node).await?;
            if checks[0]["Status"] == "passing" { Ok(()) } else { Err(checks.to_string()) }
        })
        .await;
        self.check_push().await;
    }

    /// Checks that a new intention reaches the sidecar through agents of mixed versions.
    async fn check_push(&mut self) {
        self.changes += 1;
        let word = format!("nobody-{}", self.changes);
        let path = format!("/v1/connect/intentions/exact?source={word}&destination=api");
        self.cluster.servers[self.changes % self.cluster.servers.len()].put(&path, r#"{ "Action": "deny" }"#).await;
        self.sidecars[0].wait_for(&word).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binary: make nightly"]
async fn no_call_fails_during_upgrades_and_downgrades() {
    let mut mesh = Mesh::of_release().await;
    let background = BackgroundCalls::http(mesh.upstream);

    // Upgrade all servers except the last, then the client agents.
    for server in [0, 1] {
        mesh.server(server, None).await;
    }
    for agent in [0, 1] {
        mesh.agent(agent, None).await;
    }
    // Downgrade these servers, then the client agents. In between, client agents of the current build use servers of
    // the released version.
    for server in [1, 0] {
        mesh.server(server, Some(released())).await;
    }
    for agent in [1, 0] {
        mesh.agent(agent, Some(released())).await;
    }
    // Upgrade all agents.
    for server in [0, 1, 2] {
        mesh.server(server, None).await;
    }
    for agent in [0, 1] {
        mesh.agent(agent, None).await;
    }
    // After the last server's upgrade, client agents can still be downgraded.
    wait_level(&mesh.cluster).await;
    mesh.agent(0, Some(released())).await;
    background.end_after(500).await.assert_none_failed();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binary: make upgrades"]
async fn a_cluster_that_is_upgraded_and_adopted_under_load_has_the_settings_of_a_new_one() {
    let mut mesh = Mesh::of_release().await;
    let background = BackgroundCalls::http(mesh.upstream);
    let adopt = async |agent: &Server| {
        run(&["operator", "defaults", "adopt", "--wait", "--timeout=60s", "--http-addr", &agent.setup.http_address()])
            .await
    };

    for server in [0, 1] {
        mesh.server(server, None).await;
    }
    let too_early = adopt(&mesh.cluster.servers[0]).await;
    assert!(too_early.code == 1 && too_early.stderr.contains("upgrade all servers"), "{}", too_early.stderr);

    mesh.server(2, None).await;
    for agent in [0, 1] {
        mesh.agent(agent, None).await;
    }
    wait_level(&mesh.cluster).await;

    let adopted = adopt(&mesh.agents[0]).await;
    assert_eq!(adopted.code, 0, "{}{}", adopted.stdout, adopted.stderr);
    mesh.check_push().await;

    let new = Cluster::formed(1).await;
    for server in &mesh.cluster.servers {
        assert_eq!(settings(server).await, settings(&new.servers[0]).await);
    }

    BackgroundCalls::http(mesh.upstream).end_after(500).await.assert_none_failed();
    background.end_after(500).await.assert_none_failed();
}

async fn settings(server: &Server) -> Vec<(Value, Value)> {
    let answer = server.get("/v1/weft/operator/defaults").await;
    answer["Settings"].as_array().unwrap().iter().map(|row| (row["Key"].clone(), row["Value"].clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binary: make upgrades"]
async fn a_cluster_that_a_release_has_recovered_is_upgraded_and_recovered_again() {
    let recover = |server: &mut Server, peers: &[&str]| {
        let mut command = std::process::Command::new(server.setup.binary.clone().unwrap_or_else(binary));
        command.args(["operator", "raft", "recover", "--data-dir"]).arg(&server.setup.data_dir).args(peers);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };

    let mut mesh = Mesh::of_release().await;
    let background = BackgroundCalls::http(mesh.upstream);
    mesh.cluster.servers[0].put("/v1/kv/a", "1").await;
    mesh.cluster.servers.iter_mut().for_each(Server::kill);
    mesh.cluster.servers.truncate(2);

    let survivors = &mut mesh.cluster.servers;
    survivors.iter_mut().for_each(|server| recover(server, &["--peer", "n1", "--peer", "n2"]));
    survivors.iter_mut().for_each(Server::restart);
    survivors[0].put("/v1/kv/b", "2").await;

    for server in survivors.iter_mut() {
        server.terminate().await;
        server.setup.binary = None;
        server.restart();
        server.put("/v1/kv/c", "3").await;
    }
    mesh.check_push().await;

    mesh.cluster.servers.iter_mut().for_each(Server::kill);
    mesh.cluster.servers.truncate(1);
    let last = &mut mesh.cluster.servers[0];
    recover(last, &[]);
    last.restart();
    assert_eq!(last.get("/v1/kv/?keys").await, json!(["a", "b", "c"]));

    mesh.check_push().await;
    background.end_after(100).await.assert_none_failed();
}
