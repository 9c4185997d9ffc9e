//! A simulated machine whose server runs cluster formation as well as Raft.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use weft_calls::Handlers;
use weft_membership::formation::{Bootstrap, Formation, Identity, Opened, Rejoin, SetAside, Storage};
use weft_raft::peer::PeerIdentity;
use weft_raft::{Config, OfflineLog, Raft};
use weft_settings::ClusterConfig;
use weft_state::{State, Store};

use crate::disk::{Crash, DiskState, SimDisk};
use crate::net::SimNet;
use crate::plan::Plan;
use crate::server::{config, member};

/// A simulated data directory.
pub(super) struct Files {
    number: u64,
    identity: Mutex<Option<Identity>>,
    disk: Mutex<Arc<Mutex<DiskState>>>,
}

impl Files {
    pub(super) fn new(number: u64, seed: u64) -> Arc<Self> {
        let disk = Arc::new(Mutex::new(DiskState::new(number, seed)));
        Arc::new(Self { number, identity: Mutex::default(), disk: Mutex::new(disk) })
    }

    pub(super) fn crash(&self, crash: Crash) {
        self.disk.lock().lock().crash(crash);
    }

    /// The encoded log entry at an index.
    pub(super) fn entry(&self, index: u64) -> Option<Vec<u8>> {
        self.disk.lock().lock().entry(index).map(<[u8]>::to_vec)
    }

    /// Opens the log while the server is stopped.
    pub(super) fn offline_log(&self) -> Result<OfflineLog> {
        let identity = self.load()?.context("the server has never run")?;
        Ok(OfflineLog::open(&*SimDisk::boot(&self.disk.lock()), identity.raft_id)?)
    }
}

impl Storage for Files {
    fn load(&self) -> Result<Option<Identity>> {
        Ok(self.identity.lock().clone())
    }

    fn save(&self, identity: &Identity) -> Result<()> {
        *self.identity.lock() = Some(identity.clone());
        Ok(())
    }

    fn continue_alone(&self) -> Result<()> {
        Ok(self.offline_log()?.continue_alone()?)
    }

    fn set_aside(&self, identity: &Identity, _: SetAside) -> Result<()> {
        *self.disk.lock() = Arc::new(Mutex::new(DiskState::new(self.number, identity.raft_id)));
        Ok(())
    }
}

/// One run of a server. Dropping it is a crash.
pub(super) struct Process {
    pub(super) raft: Arc<Raft>,
    pub(super) store: Arc<Store>,
    pub(super) formation: Formation,
    _driver: AbortOnDropHandle<()>,
    _gone: DropGuard,
}

impl Process {
    /// Starts a server as `weft agent --server` does, with the addresses of all machines in `retry_join`.
    pub(super) async fn start(files: &Arc<Files>, rejoin: Rejoin, plan: &Plan, net: &Arc<SimNet>) -> Result<Self> {
        let number = files.number;
        let opened = Opened::new(files.clone(), "dc1", rejoin)?;
        let identity = Arc::new(PeerIdentity::new(opened.identity.raft_id, "dc1"));
        let gone = CancellationToken::new();
        let transport = net.transport(number, Arc::clone(&identity), gone.clone());
        let bootstrap = Bootstrap::new(&opened.identity);
        net.attach(number, bootstrap.inbound.clone());

        let config = Config {
            node_id: opened.identity.raft_id,
            awaits_recovery: opened.identity.awaits_recovery(),
            verify_every: Duration::from_secs(4),
            ..config(number, plan)
        };
        let (store, proposals) = Store::new(State::default());
        let disk = SimDisk::boot(&files.disk.lock());
        let outbound = bootstrap.outbound(Arc::clone(&transport));
        let raft = Arc::new(Raft::start_on(disk, config, Arc::clone(&store), proposals, outbound).await?);

        let cluster = ClusterConfig {
            expect: u32::try_from(plan.servers)?,
            retry_join: (1..=plan.servers).map(|other| member(other).address).collect(),
            retry_interval: Duration::from_secs(10),
            ..ClusterConfig::default()
        };
        let own = (member(number), env!("CARGO_PKG_VERSION").to_owned());
        let (formation, driver) = bootstrap.start(Arc::clone(&raft), (transport, identity), opened, own, &cluster);

        let mut handlers = Handlers::default();
        formation.serve(&mut handlers, &raft);
        raft.serve_as_leader(handlers);
        Ok(Self { raft, store, formation, _driver: driver, _gone: gone.drop_guard() })
    }

    pub(super) fn incarnation(&self) -> String {
        self.formation.status().incarnation
    }

    pub(super) fn leads(&self) -> bool {
        self.raft.leads() && self.raft.contact().known_leader
    }

    /// Promotes a learner in the background, as autopilot does. The next call repeats a failed attempt.
    pub(super) fn promote_learner(&self) -> Option<AbortOnDropHandle<()>> {
        let learner = self.raft.cluster_state().members.into_iter().find(|member| !member.voter)?;
        let raft = Arc::clone(&self.raft);
        Some(AbortOnDropHandle::new(tokio::spawn(async move { drop(raft.promote(learner.id).await) })))
    }
}
