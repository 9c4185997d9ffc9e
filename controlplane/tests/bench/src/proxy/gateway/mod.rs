//! The cost of calls through an API gateway and a mesh gateway, and the time until a new route answers, for weft's own
//! proxy, Envoy and HAProxy. The services end TLS themselves, so the gateway is the only proxy of a call.

mod api;
mod mesh;
mod new_routes;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Handle;

use super::cores::Cores;
use super::load::Load;
use super::pair::{self, BenchSetup, Pair, ProxyKind};
use super::{Protocol, Rounds, backend, hand_configured};
use crate::Arguments;
use crate::agent::{Agent, AgentBinary};
use crate::http::Connection;

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// Number of hosts of the large route table, each with ten routes
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..))]
    hosts: u16,
    /// Number of services to which these routes lead
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    services: u16,
}

pub(crate) fn case_names() -> impl Iterator<Item = &'static str> {
    mesh::CASES.into_iter().map(|(name, _)| name).chain(api::CASES)
}

/// What all cases share.
struct Bench<'a> {
    setup: BenchSetup<'a>,
    kinds: Vec<ProxyKind>,
    generator: Handle,
    rounds: Rounds,
    /// The prefix of the names of the chosen cases.
    cases: &'a str,
    home: TempDir,
}

pub(crate) async fn run(arguments: &Arguments, options: &Options) -> anyhow::Result<()> {
    let weft = &arguments.weft;
    let cores = Cores::split()?;
    let home = TempDir::new()?;
    let setup = BenchSetup { weft, agent: Agent::start(&AgentBinary::Weft(weft.clone())).await?, cores };
    let mut kinds = ProxyKind::all(arguments.envoy.as_deref());
    kinds.retain(|kind| matches!(kind, ProxyKind::Weft | ProxyKind::Envoy(_) | ProxyKind::HaProxy));
    kinds.retain(|kind| !arguments.peers_only || !matches!(kind, ProxyKind::Weft));
    let rounds = if arguments.short {
        Rounds { count: 1, length: Duration::from_secs(1) }
    } else {
        Rounds { count: 5, length: Duration::from_secs(3) }
    };
    let generator = cores.generator()?;
    let bench = Bench { setup, kinds, generator: generator.handle().clone(), rounds, cases: &arguments.case, home };
    let cases = async {
        mesh::run(&bench).await?;
        api::run(&bench, options).await
    };
    let outcome = cases.await;
    // Dropping a tokio runtime blocks, which panics inside another runtime.
    generator.shutdown_background();
    outcome
}

impl Bench<'_> {
    fn has(&self, case: &str) -> bool {
        case.starts_with(self.cases)
    }

    fn home(&self) -> &Path {
        self.home.path()
    }

    async fn api(&self) -> anyhow::Result<Connection> {
        Connection::open(self.setup.agent.http).await
    }

    /// Starts and registers a Connect-native service.
    async fn service(&self, name: &str, protocol: Protocol) -> anyhow::Result<SocketAddr> {
        let mut api = self.api().await?;
        let leaf = hand_configured::leaf(&mut api, name).await?;
        let address = self.generator.spawn(backend::start_with_tls(protocol, leaf)).await??;
        api.put("/v1/config", &json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol.name()})).await?;
        let service = json!({"Name": name, "Port": address.port(), "Connect": {"Native": true}});
        api.put("/v1/agent/service/register", &service).await?;
        Ok(address)
    }

    /// The command that starts a gateway of this kind and service, as the built-in proxy or as Envoy.
    fn command(&self, proxy: &ProxyKind, [kind, service]: [&str; 2], address: SocketAddr) -> anyhow::Result<Command> {
        let id = id(service, proxy);
        let address = address.to_string();
        let flags = ["--gateway", kind, "--register", "--service", service, "--proxy-id", &id, "--address", &address];
        pair::command(&self.setup, proxy, (&id, &flags), self.home())
    }

    /// Deregisters a gateway, so that writes cost the server nothing for it.
    async fn deregister(&self, service: &str, proxy: &ProxyKind) -> anyhow::Result<()> {
        let path = format!("/v1/agent/service/deregister/{}", id(service, proxy));
        self.api().await?.send_expecting(&[200, 404], "PUT", &path, "").await.map(drop)
    }

    /// Measures cases in the same rounds. `gateways` has a gateway of each kind for each case.
    async fn compare(&self, cases: &[&str], load: (Protocol, Load), gateways: &[Pair]) -> anyhow::Result<()> {
        let runs = self.rounds.run(&self.generator, load, gateways).await?;
        let count = self.kinds.len().max(1);
        for ((case, gateways), runs) in cases.iter().zip(gateways.chunks(count)).zip(runs.chunks(count)) {
            super::print_results(("gateway", case), &self.kinds, gateways, runs);
        }
        Ok(())
    }
}

fn id(service: &str, proxy: &ProxyKind) -> String {
    format!("{service}-{}", proxy.name())
}
