//! Starts and stops an agent. In the start of a server, later components depend on earlier ones; its shutdown stops them
//! in reverse order.
//!
//! ```text
//! preflight ─> listeners ─> cluster_member: Raft ─> components ─> tasks ─> listeners are served
//! ```

mod cluster_member;
mod components;
mod tasks;

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use weft_host::Reload;
use weft_model::catalog::Node;
use weft_proxies::streams::Proxies;
use weft_raft::DiskState;
use weft_settings::Config;
use weft_state::Store;
use weft_xds::ads::Ads;

use crate::client_agent::ClientAgent;
use crate::cluster::LocalCluster;
use crate::common::Serving;
use crate::joining::is_alone;
use crate::listeners::{self, Addresses, Listeners, ServeGrpc};
use crate::log::{AuditWriter, Logging};
use crate::self_registration::SelfRegistration;
use crate::tasks::Tasks;
use crate::{bootstrap_entries, grpc, preflight};
use cluster_member::{ClusterMember, ServerPort, servers_port};
use components::Components;

/// The maximum time for ending all requests and xDS streams when a server shuts down.
const DRAIN_MAX: Duration = Duration::from_secs(9);

/// A running server or client agent. Dropping it stops it like a crash; use [`Agent::shutdown`] for an orderly stop.
pub struct Agent {
    serving: Serving,
    role: Role,
    /// The last field, so that it outlives the requests.
    _audit_writer: Option<AuditWriter>,
}

enum Role {
    Server(Box<Server>),
    Client(ClientAgent),
}

/// The parts that only a server has.
struct Server {
    cluster: LocalCluster,
    ads: Ads<Proxies>,
    _proxies: crate::proxy_runtime::ProxyRuntime,
    port: ServerPort,
}

impl Agent {
    /// Starts an agent, which accepts requests when this returns. A single server then also has a leader, a CA root and
    /// its catalog registration, unless its disk is full. With other servers, these follow once the cluster is formed; until then requests fail
    /// with "No cluster leader". A client agent may not have connected to a server yet.
    ///
    /// # Errors
    /// A port is taken, the data directory or the certificates cannot be used, or the first writes fail.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        Self::start_with_log(&config, Logging::default()).await
    }

    /// Starts an agent with a handle on the process's log, so that a reload can change the log level.
    pub(crate) async fn start_with_log(config: &Config, log: Logging) -> anyhow::Result<Self> {
        let to_check = config.clone();
        weft_tasks::spawn_blocking(move || preflight::before_start(&to_check)).await??;

        let listeners = Listeners::bind(config).await?;
        if config.server {
            let (serving, server) = Server::start(config, listeners, log).await?;
            return Self::new(config, serving, Role::Server(Box::new(server)));
        }
        let (serving, client) = ClientAgent::start(config, listeners, log).await?;
        Self::new(config, serving, Role::Client(client))
    }

    fn new(config: &Config, serving: Serving, role: Role) -> anyhow::Result<Self> {
        let audit_writer =
            serving.host.access.audit_log().map(|log| AuditWriter::start(log.clone(), &config.audit_sinks));
        Ok(Self { serving, role, _audit_writer: audit_writer.transpose()? })
    }

    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.serving.addresses
    }

    /// This agent's node, as registered in the catalog.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.serving.host.agent.node
    }

    #[must_use]
    pub fn store(&self) -> &Arc<Store> {
        &self.serving.host.store
    }

    /// The handle for requesting configuration reloads.
    pub(crate) fn reloads(&self) -> &Arc<dyn Reload> {
        &self.serving.host.reload
    }

    /// Waits until the agent is ready: a server is at once, a client agent once it has found a server.
    pub(crate) fn joined(&self) -> BoxFuture<'static, ()> {
        match &self.role {
            Role::Server(_) => ready(()).boxed(),
            Role::Client(client) => client.joined(),
        }
    }

    /// Waits until the agent must end: it has left the cluster, or, with an error, a listener has failed or the cluster
    /// has refused the agent.
    pub(crate) async fn ended(&mut self) -> anyhow::Result<()> {
        let (refused, departure) = match &self.role {
            Role::Server(server) => {
                (Either::Left(server.cluster.formation.stopped().map(anyhow::Error::from)), &server.cluster.departure)
            }
            Role::Client(client) => (Either::Right(client.refused().map(|why| anyhow!(why))), client.departure()),
        };
        tokio::select! {
            error = listeners::failed(&mut self.serving.listeners) => Err(error),
            error = refused => Err(error),
            () = departure.finished() => Ok(()),
        }
    }

    /// Leaves the cluster.
    pub(crate) async fn leave(&self) -> anyhow::Result<()> {
        Ok(self.serving.host.cluster.leave().await?)
    }

    /// Announces a restart to the cluster, and shuts down in order.
    pub async fn shutdown(self) {
        match self.role {
            Role::Server(server) => server.shutdown(self.serving).await,
            Role::Client(client) => client.shutdown(self.serving).await,
        }
    }
}

impl Server {
    /// Starts Raft, the components and the background tasks, and serves the listeners last.
    async fn start(config: &Config, listeners: Listeners, log: Logging) -> anyhow::Result<(Serving, Self)> {
        let (server_listener, server_port) = servers_port(config)?;
        let addresses = listeners.addresses(SocketAddr::new(config.node.address, server_port).to_string())?;

        let mut tasks = Tasks::default();
        let member = ClusterMember::start(config, &addresses, server_listener, &mut tasks).await?;
        if let Err(stop) = member.cluster.formation.decided().await {
            member.abandon().await;
            return Err(stop.into());
        }

        let components = Components::new(config, &member, &addresses, &listeners, log)?;
        member.agents.open(components.for_agents(&member));
        tasks.start(tasks::before_registration(&components, &member));

        let Components { common, host, rest, ads, grpc: routes, runner, reloader, runtime, .. } = components;
        let registration = SelfRegistration { common: common.clone(), cluster: member.cluster.clone(), server_port };
        // A single server writes its registration, CA root, first tokens and bootstrap entries before it serves
        // requests. In a cluster, or if the disk is full, background tasks do that later.
        let written = if is_alone(config) { try_first_writes(config, &registration).await } else { Ok(false) };
        let is_registered = match written {
            Ok(is_registered) => is_registered,
            Err(error) => {
                common.stop.cancel();
                member.abandon().await;
                return Err(error);
            }
        };
        let registration = if is_registered { registration.keep().boxed() } else { registration.run().boxed() };
        tasks.start(tasks::after_registration(&common, &member, &host, registration, runner, reloader));

        let stop = common.stop.clone();
        let handle = runtime.handle.clone();
        let backlog = ads.backlog();
        let grpc: ServeGrpc = Box::new(move |listener, tls| {
            grpc::serve_on(handle.clone(), listener, tls, (routes.clone(), backlog.clone()), stop.clone()).boxed()
        });
        let serving = common.serve(listeners, addresses, host, rest, grpc, tasks);
        Ok((serving, Self { cluster: member.cluster, ads, port: member.port, _proxies: runtime }))
    }

    /// Transfers the leadership, accepts no new connections, ends the streams, waits for running requests up to a
    /// deadline, then stops the background tasks, and Raft last.
    async fn shutdown(self, serving: Serving) {
        if self.cluster.formation.status().stop.is_some() {
            // This server has no cluster to tell, and its requests should not wait for a leader.
            self.cluster.raft.shutdown().await;
        } else {
            self.cluster.announce_restart().await;
            self.cluster.transfer_leadership().await;
        }

        if !serving.shutdown(self.ads.close(), DRAIN_MAX).await {
            tracing::warn!("shutdown deadline reached: cancelling the remaining requests");
        }
        tracing::debug!("all listeners are closed");
        self.cluster.raft.shutdown().await;
        self.port.close().await;
        tracing::debug!("Raft has stopped");
    }
}

/// Makes the [`first_writes`]. Returns false if the disk is full: the background tasks then make them later.
async fn try_first_writes(config: &Config, registration: &SelfRegistration) -> anyhow::Result<bool> {
    let raft = &registration.cluster.raft;
    tokio::select! {
        biased;
        () = raft.wait_for_disk(|disk| disk == DiskState::Full) => Ok(false),
        written = first_writes(config, registration) => match written {
            Ok(()) => Ok(true),
            Err(_) if raft.status().disk == DiskState::Full => Ok(false),
            Err(error) => Err(error),
        },
    }
}

/// Writes what a single server has before it accepts requests: its registration, a CA root, the first tokens and the
/// bootstrap entries.
async fn first_writes(config: &Config, registration: &SelfRegistration) -> anyhow::Result<()> {
    let store = &registration.common.store;
    tokio::select! {
        begun = registration.begin() => begun?,
        why = registration.cluster.formation.stopped() => return Err(why.into()),
    }
    bootstrap_entries::write(store, &config.entries, config.default_policy, &config.ca_seal_keys).await?;
    Ok(())
}
