//! Assembles a server agent. In [`Agent::start`], later components depend on earlier ones; [`Agent::shutdown`] stops
//! them in reverse order.
//!
//! ```text
//! listeners ─> cluster_member: Raft ─> components ─> tasks ─> listeners are served
//! ```

mod cluster_member;
mod components;
pub(crate) mod host;
mod tasks;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use weft_api::host::Cluster;
use weft_model::catalog::Node;
use weft_proxies::streams::Proxies;
use weft_settings::Config;
use weft_state::Store;
use weft_xds::ads::Ads;

use crate::cluster::LocalCluster;
use crate::listeners::{self, Addresses, Listeners};
use crate::log::Logging;
use crate::reload::Reloads;
use crate::self_registration::SelfRegistration;
use crate::tasks::Tasks;
use crate::{bootstrap_entries, duties};
use cluster_member::{ClusterMember, is_alone, servers_port};
use components::Components;

/// The maximum time for ending all requests and xDS streams when a server shuts down.
const DRAIN_MAX: Duration = Duration::from_secs(9);

/// A running server agent. Dropping it stops it like a crash; use [`Agent::shutdown`] for an orderly stop.
pub struct Agent {
    addresses: Addresses,
    cluster: LocalCluster,
    ads: Ads<Proxies>,
    reloads: Reloads,
    stop: CancellationToken,
    /// Stops the listener for other agents, only after Raft has stopped.
    stop_peers: CancellationToken,
    _peers: Option<AbortOnDropHandle<()>>,
    /// The listeners.
    listeners: JoinSet<anyhow::Result<()>>,
    tasks: Tasks,
}

impl Agent {
    /// Starts an agent, which accepts requests when this returns. A single server then also has a leader, a CA root and
    /// its catalog registration. With other servers, these follow once the cluster is formed; until then requests fail
    /// with "No cluster leader".
    ///
    /// # Errors
    /// A port is taken, the data directory cannot be used, or the first writes fail.
    pub async fn start(config: Config) -> anyhow::Result<Self> {
        Self::start_with_log(config, Logging::default()).await
    }

    /// Starts an agent as [`Agent::start`] does, with a handle on the process's log, so that a reload can change the
    /// log level.
    ///
    /// # Errors
    /// As [`Agent::start`].
    pub(crate) async fn start_with_log(config: Config, log: Logging) -> anyhow::Result<Self> {
        let listeners = Listeners::bind(&config).await?;
        let (server_listener, server_port) = servers_port(&config).await?;
        let addresses = listeners.addresses(SocketAddr::new(config.node.address, server_port).to_string())?;
        let (stop, stop_peers) = (CancellationToken::new(), CancellationToken::new());
        let mut tasks = Tasks::default();
        let member = ClusterMember::start(&config, &addresses, server_listener, &stop_peers, &mut tasks).await?;
        let components = Components::new(&config, &member, &addresses, &listeners, log)?;
        member.agents.open(components.for_agents(&member, &stop));
        let registration = components.self_registration(&config, &member.cluster, server_port);
        tasks.start(tasks::before_registration(&components, &member));
        if is_alone(&config) {
            first_writes(&config, &registration).await?;
        }
        components.watches.start(components.rest.clone(), &config.watches);
        let for_clients = components.for_clients(&config, &stop);
        let (ads, reloads) = (components.ads.clone(), components.reloads.clone());
        tasks.start(tasks::after_registration(&config, components, &member, registration));
        let listeners = listeners.serve(for_clients, &config, &stop, &mut tasks);
        let ClusterMember { cluster, peers, .. } = member;
        Ok(Self { addresses, cluster, ads, reloads, stop, stop_peers, _peers: peers, listeners, tasks })
    }

    #[must_use]
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// This agent's node, as registered in the catalog.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.cluster.node
    }

    #[must_use]
    pub fn store(&self) -> &Arc<Store> {
        &self.cluster.store
    }

    /// The handle for requesting configuration reloads.
    pub(crate) fn reloads(&self) -> &Reloads {
        &self.reloads
    }

    /// Waits until the agent must end: a listener has failed, the cluster has refused this server, or the server has
    /// left the cluster.
    ///
    /// # Errors
    /// The listener has failed, or the cluster has refused this server.
    pub async fn ended(&mut self) -> anyhow::Result<()> {
        let LocalCluster { formation, departure, .. } = &self.cluster;
        tokio::select! {
            error = listeners::failed(&mut self.listeners) => Err(error),
            why = formation.refused() => Err(anyhow!(why)),
            () = departure.finished() => Ok(()),
        }
    }

    /// Leaves the cluster.
    ///
    /// # Errors
    /// The leader could not be reached.
    pub async fn leave(&self) -> anyhow::Result<()> {
        Ok(self.cluster.leave().await?)
    }

    /// Shuts down in order: transfer the leadership, accept no new connections, end the streams, wait for running
    /// requests up to a deadline, then stop the background tasks, and Raft last.
    pub async fn shutdown(mut self) {
        self.cluster.announce_restart().await;
        self.cluster.transfer_leadership().await;
        self.stop.cancel();
        self.cluster.store.end_waits();
        let drained = async {
            self.ads.close().await;
            while self.listeners.join_next().await.is_some() {}
        };
        if timeout(DRAIN_MAX, drained).await.is_err() {
            tracing::warn!("shutdown deadline reached: cancelling the remaining requests");
            self.listeners.abort_all();
        }
        tracing::debug!("all listeners are closed");
        drop(std::mem::take(&mut self.tasks));
        self.cluster.raft.shutdown().await;
        self.stop_peers.cancel();
        tracing::debug!("Raft has stopped");
    }
}

/// Writes what a single server has before it accepts requests: its registration, a CA root, the first tokens and the
/// bootstrap entries.
async fn first_writes(config: &Config, registration: &SelfRegistration) -> anyhow::Result<()> {
    let store = &registration.store;
    tokio::select! {
        begun = registration.begin() => begun?,
        why = registration.formation.refused() => bail!("{why}"),
    }
    if config.acl.enabled {
        duties::acl_tokens::create_initial_tokens(store, config.acl.initial_management.as_ref()).await?;
    }
    bootstrap_entries::write(store, &config.entries, config.default_policy, &config.ca_seal_keys).await?;
    Ok(())
}
