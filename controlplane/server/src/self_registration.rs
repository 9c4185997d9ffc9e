//! Registers this server in the catalog when it has joined the cluster, and again whenever the registration is missing,
//! for example after a snapshot was restored.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use weft_ca::seal::Keyring;
use weft_federation::datacenters::follow_configuration;
use weft_membership::formation::Formation;
use weft_membership::node::{self, SERVER_SERVICE};
use weft_model::ca::CaConfig;
use weft_model::health::SERF_HEALTH;
use weft_model::intention::DefaultPolicy;
use weft_model::{Author, Command, Datacenter, Topic};
use weft_proxies::authority;
use weft_raft::Raft;
use weft_settings::Definitions;
use weft_state::{StateView, Store};

use crate::{definitions, duties};

/// How often to check this server's catalog registration if there is no change notification.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failed registration in the catalog.
const RETRY: Duration = Duration::from_millis(500);
/// How often to check whether the leader has created the CA.
const CA_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The task that keeps this server registered in the catalog.
pub(crate) struct SelfRegistration {
    pub(crate) store: Arc<Store>,
    pub(crate) raft: Arc<Raft>,
    pub(crate) formation: Formation,
    pub(crate) node: node::OwnNode,
    pub(crate) server_port: u16,
    pub(crate) sidecar_ports: (u16, u16),
    /// The services and checks of the configuration files, which a reload replaces.
    pub(crate) definitions: Arc<RwLock<Definitions>>,
    /// The cluster's default intention policy if this server is the first leader.
    pub(crate) default_policy: DefaultPolicy,
    /// The primary datacenter of a new cluster.
    pub(crate) primary: Option<Datacenter>,
    pub(crate) ca: CaConfig,
    pub(crate) ca_seal_keys: Keyring,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) departure: Departure,
}

/// Whether this server is leaving the cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Departure(Arc<watch::Sender<Phase>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Member,
    Leaving,
    Left,
}

impl Default for Departure {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(Phase::Member)))
    }
}

impl Departure {
    /// Called before the server leaves the cluster: it no longer registers itself.
    pub(crate) fn begin(&self) {
        self.0.send_replace(Phase::Leaving);
    }

    /// Called if leaving the cluster has failed: the server remains a member.
    pub(crate) fn cancel(&self) {
        self.0.send_replace(Phase::Member);
    }

    /// Called when the server has left the cluster: the agent must end.
    pub(crate) fn finish(&self) {
        self.0.send_replace(Phase::Left);
    }

    /// Waits until the server has left the cluster.
    pub(crate) async fn finished(&self) {
        // Waiting for a change cannot fail, because `self` holds the channel's sender.
        drop(self.0.subscribe().wait_for(|phase| *phase == Phase::Left).await);
    }

    /// Waits until the server begins to leave the cluster.
    pub(crate) async fn begun(&self) {
        // Waiting for a change cannot fail, because `self` holds the channel's sender.
        drop(self.0.subscribe().wait_for(|phase| *phase != Phase::Member).await);
    }

    /// Whether the server is not leaving the cluster.
    pub(crate) fn is_staying(&self) -> bool {
        *self.0.borrow() == Phase::Member
    }
}

impl SelfRegistration {
    /// Waits until the cluster is formed, then registers this server with its services and checks.
    ///
    /// # Errors
    /// The first writes fail.
    pub(crate) async fn begin(&self) -> anyhow::Result<()> {
        self.formation.settled().await;
        while self.raft.read_index().await.is_err() {
            sleep(RETRY).await;
        }
        let own = self.node.get().datacenter.clone();
        loop {
            let state = self.store.current();
            let place = follow_configuration(&state, &own, self.primary.as_ref());
            // A secondary datacenter gets its CA later, from the primary.
            if StateView::new(&state).ca().is_some() || (state.is_secondary() && place.is_none()) {
                break;
            }
            // The leader creates the CA; the other servers wait for it.
            if !self.raft.leads() {
                sleep(CA_CHECK_INTERVAL).await;
                continue;
            }
            // A new cluster has no older servers, so its feature level can be raised without waiting for the leader duty.
            let level = self.formation.common_level(&self.raft);
            if level > self.raft.level() {
                self.store.propose(Command::Level(level)).await?;
            }
            if let Some(place) = place {
                self.store.propose(place.into()).await?;
                continue;
            }
            // Write the default intention policy before the first CA root: proxies get no rules until that exists, so the
            // policies configured on other servers never apply in a new cluster.
            if let Some(command) = duties::default_policy::initial(&self.store.current(), self.default_policy) {
                let name = "duty: write the default intention policy".to_owned();
                self.store.propose_as(Author { accessor: String::new(), name }, String::new(), command).await?;
            }
            authority::create_first_root(&self.store, &self.ca, &self.ca_seal_keys).await?;
        }
        node::register(&self.store, &self.node.get(), self.server_port).await?;
        let Self { store, node, sidecar_ports, data_dir, .. } = self;
        let definitions = self.definitions.read().clone();
        definitions::register(store, &node.get(), *sidecar_ports, &definitions, &[], data_dir.as_deref())
            .await
            .context("definitions")
    }

    /// Registers this server, retrying until that succeeds, and keeps it registered.
    pub(crate) async fn run(self) {
        while let Err(error) = self.begin().await {
            tracing::warn!("cannot register this server in the catalog, retrying: {error:#}");
            sleep(RETRY).await;
        }
        self.keep().await;
    }

    /// Keeps this server registered. Runs forever.
    pub(crate) async fn keep(self) {
        let mut subscription = self.store.subscribe(BTreeSet::from([Topic::Node(self.node.get().name.clone())]));
        loop {
            // Check the catalog registration after a change as well as after the timeout.
            drop(timeout(CHECK_INTERVAL, subscription.changed()).await);
            if self.is_registered() || !self.departure.is_staying() {
                continue;
            }
            tracing::info!("this server is missing from the catalog, registering it again");
            if let Err(error) = self.begin().await {
                tracing::warn!("cannot register this server in the catalog: {error:#}");
            }
            sleep(RETRY).await;
        }
    }

    fn is_registered(&self) -> bool {
        let state = self.store.current();
        let view = StateView::new(&state);
        let own = self.node.get();
        let name = &own.name;
        view.nodes().iter().any(|node| node.value.id == own.id && node.value.name == *name)
            && view.service(name, &SERVER_SERVICE.into()).is_some()
            && view.check(name, &SERF_HEALTH.into()).is_some()
    }
}
