//! The handle to a running Raft server.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::metrics::WaitError;
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use weft_model::Command;
use weft_state::{Proposal, Store};

use crate::cluster_state::{self, ClusterState, LeaderContact};
use crate::config::Config;
use crate::core::{Core, Leader, RaftHandle, Storage, leads_with_all_applied};
use crate::core_watch::watch;
use crate::disk;
use crate::error::{LeaderError, ReadError, StartError};
use crate::forward::Forward;
use crate::full_disk::{self, Reports, mirror, quorum_read, shorten};
use crate::heartbeat_switch;
use crate::inbound::PeerHandler;
use crate::last_contact::LastContact;
use crate::leader_calls::{self, EncodedCall};
use crate::leader_failover;
use crate::liveness;
use crate::log_limit;
use crate::member::Server;
use crate::member_calls;
use crate::membership::{self, Change};
use crate::network::NetworkFactory;
use crate::peers::Peers;
use crate::progress::Progress;
use crate::proposer;
use crate::read_index::ReadIndex;
use crate::space::DiskState;
use crate::status::Status;
use crate::storage::{self, OpenedStorage};
use crate::transport::{Inbound, Transport, TransportError};
use crate::types::Metrics;
use crate::verify;
use crate::wire;

/// How often [`Raft::erase_through`] checks whether its current step has ended.
const ERASE_CHECK: Duration = Duration::from_millis(50);

/// How long a server that is the only voter may take to lead and to apply its own log.
const RECOVERY_MAX: Duration = Duration::from_secs(300);

/// How long proposals in flight may take to be answered during shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// How long to wait until a requested raft snapshot is written, before requesting it again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// A running Raft server. Dropping it ends its tasks as a crash would; see [`Raft::shutdown`].
pub struct Raft {
    pub(crate) core: Arc<Core>,
    reads: Arc<ReadIndex>,
    running: Mutex<Option<Running>>,
}

struct Running {
    dir_released: CancellationToken,
    proposer: AbortOnDropHandle<()>,
    _watch: AbortOnDropHandle<()>,
    _read_rounds: AbortOnDropHandle<()>,
    _heartbeat_switch: AbortOnDropHandle<()>,
    _leader_failover: AbortOnDropHandle<()>,
    _liveness: AbortOnDropHandle<()>,
    _verifier: AbortOnDropHandle<()>,
    _disk: [AbortOnDropHandle<()>; 4],
}

impl Raft {
    /// Opens the data directory and starts a Raft server on it. On return, the store has at least everything that was
    /// known to be committed. A server that is the only voter leads and has applied its whole log. A server without a
    /// cluster waits until it founds one or is added to one. A server starts on a full disk too, unless it is new.
    ///
    /// # Errors
    /// The directory belongs to another server or program, or lacks data that was acknowledged.
    pub fn start(
        config: Config,
        store: Arc<Store>,
        proposals: mpsc::Receiver<Proposal>,
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // An `async fn` would be compiled in the caller's crate, with all the generic code of openraft.
        Box::pin(async move {
            let data_dir = config.data_dir.clone();
            let id = config.node_id;
            let disk = weft_tasks::spawn_blocking(move || storage::disk(data_dir.as_deref(), id));
            let disk = disk.await.map_err(failed)??;
            Self::start_on(disk, config, store, proposals, transport).await
        })
    }

    /// Starts Raft on a given disk; see [`Raft::start`].
    pub async fn start_on(
        disk: Arc<dyn disk::Disk>,
        config: Config,
        store: Arc<Store>,
        proposals: mpsc::Receiver<Proposal>,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        let openraft_config = Arc::new(config.openraft()?);
        let progress = Arc::new(Progress::default());
        let dir_released = disk.released();
        let opened = storage::open(disk, config.clone(), Arc::clone(&store), Arc::clone(&progress)).await?;
        let OpenedStorage { log, snapshots, machine, hashes } = opened;

        let peers = Peers::new(transport);
        let network = NetworkFactory { peers: Arc::clone(&peers), progress: Arc::clone(&progress) };
        let built = RaftHandle::build(config.node_id, openraft_config, network, log.clone(), machine);
        let raft = built.await.map_err(failed)?;
        // Elections stay off until `full_disk::run` has checked the disk. On a full disk, an election would make
        // openraft's core wait for space, and `is_only_voter` below would get no answer.
        raft.runtime_config().elect(false);
        raft.run();

        let term_at_start = log.durable().0.map(|vote| vote.leader_id.term);
        let core = Arc::new(Core {
            id: config.node_id,
            raft,
            peers,
            progress,
            storage: parking_lot::Mutex::new(Some(Storage { log, snapshots })),
            store,
            hashes,
            last_contact: LastContact::new(),
            append_stream_ended: Notify::new(),
            reports: Reports::default(),
            term_at_start,
            leading_since: parking_lot::Mutex::default(),
            forward: Forward::default(),
            config,
            stop: CancellationToken::new(),
            leader_handler: OnceLock::new(),
            member_handler: OnceLock::new(),
            membership_lock: Arc::default(),
        });

        let watch = spawn_owned(watch(Arc::clone(&core)));
        let is_only_voter = is_only_voter(&core).await?;
        // These tasks look after the disk space: they watch the disk, keep the state current in memory while it is
        // full, and purge the log early.
        let disk_tasks = [
            spawn_owned(full_disk::run(Arc::clone(&core))),
            spawn_owned(mirror::run(Arc::clone(&core))),
            spawn_owned(shorten::run(Arc::clone(&core))),
            spawn_owned(log_limit::run(Arc::clone(&core))),
        ];

        // The only voter needs no other server, so it applies its whole log before it serves reads and writes.
        if is_only_voter && !core.config.awaits_recovery {
            recover(&core).await?;
        }

        let (reads, read_loop) = ReadIndex::new();
        let running = Running {
            dir_released,
            _watch: watch,
            _disk: disk_tasks,
            _heartbeat_switch: spawn_owned(heartbeat_switch::run(Arc::clone(&core))),
            _leader_failover: spawn_owned(leader_failover::run(Arc::clone(&core))),
            _liveness: spawn_owned(liveness::run(Arc::clone(&core))),
            _read_rounds: spawn_owned(read_loop.run(Arc::clone(&core))),
            proposer: spawn_owned(proposer::run(Arc::clone(&core), proposals)),
            // Regularly compares the hashes of all servers' states.
            _verifier: spawn_owned(verify::run(Arc::clone(&core), core.config.verify_every)),
        };
        Ok(Self { core, reads: Arc::new(reads), running: Mutex::new(Some(running)) })
    }

    /// The handler for requests of other servers.
    #[must_use]
    pub fn inbound(&self) -> Arc<dyn Inbound> {
        Arc::new(PeerHandler::new(&self.core, Arc::clone(&self.reads)))
    }

    /// Initializes a cluster with these servers as voters. Must be called on one of them, once; it does nothing on
    /// a server that already belongs to a cluster. On return, a server that is the only voter leads.
    ///
    /// # Errors
    /// This server is not among the members, or is shutting down.
    pub async fn initialize(&self, members: BTreeMap<u64, Server>) -> Result<(), StartError> {
        match self.core.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(failed(error)),
        }
        if is_only_voter(&self.core).await? {
            recover(&self.core).await?;
        }
        Ok(())
    }

    /// The cluster's members and their state in Raft, as this server sees them.
    #[must_use]
    pub fn cluster_state(&self) -> ClusterState {
        cluster_state::read(&self.core)
    }

    /// The ids of removed servers, which must not be used again.
    #[must_use]
    pub fn retired(&self) -> BTreeSet<u64> {
        self.core.store.current().retired().collect()
    }

    /// The cluster's feature level, which decides the data formats that servers may write, as far as this server knows.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.core.store.current().level()
    }

    /// The last contact of this server with a leader.
    #[must_use]
    pub fn contact(&self) -> LeaderContact {
        cluster_state::leader_contact(&self.core)
    }

    /// Sets a server's address, which overrides the one in the Raft membership.
    pub fn set_address(&self, id: u64, address: String) {
        self.core.peers.set_address(id, address);
    }

    /// Waits until this server's state includes everything that was committed before the call, and returns
    /// the log index. The leader confirms its leadership with its quorum, in one round for all waiting
    /// readers, and never relies on a lease.
    ///
    /// # Errors
    /// No leader confirmed its leadership in time, or this server did not catch up in time.
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        if self.core.leads_as_only_voter() {
            return Ok(self.core.progress.applied());
        }
        self.reads.for_local_read().await
    }

    /// Adds a server as a learner: it receives the log but does not vote.
    ///
    /// # Errors
    /// See [`LeaderError`]; the same holds for all membership changes.
    pub async fn add_learner(&self, id: u64, server: Server) -> Result<(), LeaderError> {
        change_membership(&self.core, Change::AddLearner(id, server)).await
    }

    /// Makes a learner a voter. The learner must have received the log.
    pub async fn promote(&self, id: u64) -> Result<(), LeaderError> {
        change_membership(&self.core, Change::Promote(id)).await
    }

    /// Removes a server from the cluster. Its id cannot be used again.
    pub async fn remove(&self, id: u64) -> Result<(), LeaderError> {
        change_membership(&self.core, Change::Remove(id)).await
    }

    /// Replaces the membership's record of a server, above all its address.
    pub async fn set_server(&self, id: u64, server: Server) -> Result<(), LeaderError> {
        change_membership(&self.core, Change::SetServer(id, server)).await
    }

    /// Transfers the leadership to the server `to`, or with `None` to the most suitable one. Waits until the
    /// new leader leads.
    pub async fn transfer_leader(&self, to: Option<u64>) -> Result<(), LeaderError> {
        change_membership(&self.core, Change::Transfer(to)).await
    }

    /// Sends the call `name` to the leader; see [`Raft::on_leader_call`].
    ///
    /// # Errors
    /// See [`LeaderError`].
    pub async fn ask_leader(&self, name: &str, body: Bytes) -> Result<Bytes, LeaderError> {
        leader_calls::ask(&self.core, EncodedCall { name: name.to_owned(), body }).await
    }

    /// Registers the handler for [`Raft::ask_leader`], which runs while this server leads. An error refuses
    /// the call. Only the first registration counts.
    pub fn on_leader_call<H>(&self, handler: H)
    where
        H: Fn(String, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync + 'static,
    {
        drop(self.core.leader_handler.set(Arc::new(handler)));
    }

    /// Sends the call `name` to one member of the cluster, without retries; see [`Raft::on_call`]. The member may be
    /// this server.
    ///
    /// # Errors
    /// The member cannot be reached, refuses the call, or does not answer within the deadline.
    pub async fn ask(&self, member: u64, name: &str, body: Bytes, deadline: Duration) -> Result<Bytes, TransportError> {
        member_calls::ask(&self.core, member, EncodedCall { name: name.to_owned(), body }, deadline).await
    }

    /// Registers the handler for [`Raft::ask`]. An error refuses the call. The handler's work may be cancelled when
    /// the caller stops waiting. Only the first registration counts.
    pub fn on_call<H>(&self, handler: H)
    where
        H: Fn(String, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync + 'static,
    {
        drop(self.core.member_handler.set(Arc::new(handler)));
    }

    /// Waits until this server has applied the entry at this log index. This can take forever, so callers need a
    /// timeout.
    pub async fn wait_applied(&self, index: u64) {
        self.core.progress.wait_applied(index).await;
    }

    /// Whether this server is the Raft leader, as far as it knows.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.core.leader() == Leader::Local
    }

    #[must_use]
    pub fn status(&self) -> Status {
        Status::new(&self.core.raft.metrics().borrow_watched(), &self.core)
    }

    /// The free bytes on the disk of the data directory, if its file system reports them.
    #[must_use]
    pub fn available_bytes(&self) -> Option<u64> {
        self.core.progress.space.usage().map(|usage| usage.available_bytes)
    }

    /// Waits until the state of this server's disk satisfies `fits`.
    pub async fn wait_for_disk(&self, fits: impl Fn(DiskState) -> bool) {
        self.core.progress.space.wait_for(fits).await;
    }

    /// Records that a write of the caller to the data directory has found no space.
    pub fn report_full_disk(&self) {
        self.core.progress.space.mark_full(0);
    }

    /// Writes a raft snapshot that covers at least all log entries applied so far, and waits until it is durable.
    ///
    /// # Errors
    /// The disk lacks space, or Raft is stopping.
    pub async fn trigger_snapshot(&self) -> Result<(), StartError> {
        let applied = self.core.progress.applied_from_log();
        loop {
            self.core.progress.request_snapshot();
            self.core.raft.trigger().snapshot().await.map_err(failed)?;
            let wait = self.core.raft.wait(Some(SNAPSHOT_RETRY));
            match wait.metrics(move |metrics| written_index(metrics) >= applied, "a raft snapshot").await {
                Ok(_) => return Ok(()),
                Err(WaitError::Timeout(..)) if self.core.progress.space.is_full() => {
                    return Err(failed("the disk has no space for a raft snapshot"));
                }
                // openraft does not begin a raft snapshot while another one is being written.
                Err(WaitError::Timeout(..)) => {}
                Err(error @ WaitError::ShuttingDown) => return Err(failed(error)),
            }
        }
    }

    /// Removes the log entries up to `index`, which this server has applied, from its disk, and the raft snapshots of
    /// earlier states. Followers that still lack these entries get a raft snapshot.
    ///
    /// # Errors
    /// There is no leader, the disk fails, or Raft is stopping.
    pub async fn erase_through(&self, index: u64) -> Result<(), StartError> {
        let older = self.snapshot_from(index).await?;
        // Two raft snapshots are kept. An entry without effect gives the second one an index of its own.
        let (next, _) = self.core.store.propose(Command::Level(0)).await.map_err(failed)?;
        self.snapshot_from(next).await?;

        // The log stays complete after the older raft snapshot, which replaces a damaged newer one.
        self.core.raft.trigger().purge_log(older).await.map_err(failed)?;
        loop {
            let log = self.core.storage().ok_or_else(|| failed("Raft is stopping"))?.log;
            let (_, purged) = log.ends();
            if purged.is_some_and(|purged| purged.index >= older) {
                return log.compact().await.map_err(failed);
            }
            drop(log);
            sleep(ERASE_CHECK).await;
        }
    }

    /// Writes a raft snapshot that covers the log entry at `index`, and returns the last index that it covers.
    async fn snapshot_from(&self, index: u64) -> Result<u64, StartError> {
        loop {
            self.trigger_snapshot().await?;
            let written = written_index(&self.core.raft.metrics().borrow_watched());
            if written >= index {
                return Ok(written);
            }
            sleep(ERASE_CHECK).await;
        }
    }

    /// Shuts down in order: refuses new proposals, answers those in flight, syncs the log, and releases the
    /// data directory for the next server. A second call does nothing.
    pub async fn shutdown(&self) {
        let Some(running) = self.running.lock().await.take() else { return };

        self.core.stop.cancel();
        if timeout(DRAIN_MAX, running.proposer).await.is_err() {
            tracing::warn!("some proposals were not answered before the shutdown; their outcome is unknown");
        }

        // Makes writes that are waiting for disk space give up.
        self.core.progress.space.close();
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::error!(%error, "raft did not shut down cleanly");
        }

        self.core.hashes.release();
        let log = self.core.storage.lock().take().map(|storage| storage.log);
        if let Some(log) = log
            && let Err(error) = log.close().await
        {
            tracing::error!(%error, "the raft log did not close cleanly");
        }

        // Reads that have not ended, and a raft snapshot that is being written, still use the data directory.
        if timeout(DRAIN_MAX, running.dir_released.cancelled()).await.is_err() {
            tracing::warn!("the data directory is still in use after shutdown");
        }
    }
}

impl Drop for Raft {
    /// Other servers may hold streams that this server serves. These streams end with openraft's core.
    fn drop(&mut self) {
        self.core.stop.cancel();
        self.core.progress.space.close();
        self.core.hashes.release();
        self.core.storage.lock().take();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.core.raft.clone();
            runtime.spawn(async move { drop(raft.shutdown().await) });
        }
    }
}

/// Spawns a task that ends when its handle is dropped.
fn spawn_owned(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(weft_tasks::spawn(task))
}

/// Whether this server is the only voter. This is not read from openraft's metrics, which lag.
async fn is_only_voter(core: &Core) -> Result<bool, StartError> {
    let id = core.id;
    let alone = core.raft.with_raft_state(move |state| state.membership_state.effective().voter_ids().eq([id]));
    alone.await.map_err(failed)
}

/// Waits until the only voter has applied its whole log. On a full disk it cannot elect itself, and need not.
async fn recover(core: &Core) -> Result<(), StartError> {
    let recovered = core.raft.wait(Some(RECOVERY_MAX));
    tokio::select! {
        biased;
        led = recovered.metrics(leads_with_all_applied, "the whole log applied") => led.map(drop).map_err(failed),
        () = core.progress.space.wait_for(|state| state == DiskState::Full) => {
            full_disk::observe_leader(core).await;
            quorum_read::read_index(core).await.map(drop).ok_or_else(|| failed("the disk is full"))
        }
    }
}

/// Asks the leader for a membership change.
async fn change_membership(core: &Arc<Core>, change: Change) -> Result<(), LeaderError> {
    let body = wire::encode(&change).map_err(|error| LeaderError::Refused(error.to_string()))?;
    leader_calls::ask(core, EncodedCall { name: membership::NAME.to_owned(), body }).await.map(drop)
}

fn written_index(metrics: &Metrics) -> u64 {
    metrics.snapshot.map_or(0, |snapshot| snapshot.index)
}

fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Raft(error.to_string())
}
