//! Cluster formation: how servers bootstrap, join, leave and recover a cluster.
//!
//! ```text
//! hellos, Raft's view, time ─> Machine ─> Driver ─> disk, then peers and Raft
//! ```
//!
//! `machine` decides without IO, and `driver` performs its actions. `identity` is the durable state. `fence`
//! blocks elections and replication until this server may take part.

mod admission;
mod bootstrap_expect;
mod data_dir;
pub mod data_dir_check;
mod driver;
mod feature_level;
mod fence;
mod hello;
mod identity;
mod incarnation;
mod machine;
mod refusal;
mod retry_join;
mod set_aside;
mod storage;
mod survivor;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use weft_calls::{Call, Handlers};
use weft_model::feature::LEVEL;
use weft_raft::peer::PeerIdentity;
use weft_raft::{Raft, Server, SimulationRng, Transport};
use weft_settings::ClusterConfig;

pub use data_dir::{inspect, open};
use driver::{Driver, Input};
pub use driver::{FormationStatus, JoinError, Stop};
pub use fence::InboundFence;
use fence::{OutboundFence, Participation};
use hello::{Asked, Hello, JoinProgress, Question, Verdict};
pub use identity::Identity;
use machine::{LocalServer, Machine, Now};
use retry_join::Schedule;
pub use storage::{Opened, Rejoin, SetAside, Storage, request_recovery};
pub use survivor::Survivor;

/// Asks the leader to add a server to the cluster.
const JOIN: Call<Hello, (Verdict, JoinProgress)> = Call::new("formation/join");

/// A server that was in contact within this time is not replaced by another one with its name or address.
const GONE_AFTER: Duration = Duration::from_secs(5);

/// How long a server that waits for a recovery delays its start.
const DECISION_MAX: Duration = Duration::from_secs(6);

/// The capacity of the input queue of cluster formation. Senders wait when it is full.
const QUEUE: usize = 256;

/// The parts of cluster formation that exist before Raft starts.
pub struct Bootstrap {
    inputs: mpsc::Receiver<Input>,
    sender: mpsc::Sender<Input>,
    participation: watch::Sender<Participation>,
    pub inbound: Arc<InboundFence>,
}

/// A handle to the driver of cluster formation. Clones share it.
#[derive(Clone)]
pub struct Formation {
    sender: mpsc::Sender<Input>,
    status: watch::Receiver<FormationStatus>,
}

impl Bootstrap {
    pub fn new(identity: &Identity) -> Self {
        let (sender, inputs) = mpsc::channel(QUEUE);
        let cluster = identity.raft_cluster();
        let (participation, seen) = watch::channel(Participation { open: false, cluster });
        let inbound = Arc::new(InboundFence::new(seen, sender.clone()));
        Self { inputs, sender, participation, inbound }
    }

    /// The transport for Raft, which takes part in elections and replication only once the driver allows it.
    pub fn outbound(&self, transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(OutboundFence { transport, participation: self.participation.subscribe() })
    }

    /// Connects Raft to its peers and starts the driver of cluster formation.
    pub fn start(
        self,
        raft: Arc<Raft>,
        (transport, peer_identity): (Arc<dyn Transport>, Arc<PeerIdentity>),
        opened: Opened,
        (server, version): (Server, String),
        config: &ClusterConfig,
    ) -> (Formation, AbortOnDropHandle<()>) {
        self.inbound.open_to(raft.inbound());

        let ClusterConfig { expect, retry_interval, ref retry_join, .. } = *config;
        if let Some(message) = bootstrap_expect::warning(expect, !retry_join.is_empty()) {
            tracing::warn!("{message}");
        }

        let retry_join = retry_join.iter().cloned().collect();
        let local = LocalServer {
            server,
            version,
            level: LEVEL,
            nonce: SimulationRng.random(),
            expect,
            retry_join,
            rejoins_as_new: opened.may_rejoin,
        };
        let now = Now { wall: weft_host::now(), random: SimulationRng.random(), ..Now::default() };
        let machine = Machine::new(local, opened.identity.clone(), driver::view(&raft), now);

        let (status, status_receiver) = watch::channel(FormationStatus::default());
        let driver = Driver {
            machine,
            saved: opened.saved,
            storage: opened.storage,
            raft: Arc::clone(&raft),
            transport,
            peer_identity,
            inputs: self.inputs,
            results: self.sender.downgrade(),
            participation: self.participation,
            status,
            started: Instant::now(),
            schedule: Schedule::new(retry_interval),
            last_warned: HashMap::new(),
            updating: JoinSet::new(),
            asking: JoinSet::new(),
        };

        driver.publish_status();
        let task = AbortOnDropHandle::new(weft_tasks::spawn(driver.run()));
        (Formation { sender: self.sender, status: status_receiver }, task)
    }
}

impl Formation {
    /// The current state.
    pub fn status(&self) -> FormationStatus {
        self.status.borrow().clone()
    }

    /// The highest feature level that all members of the cluster are known to support.
    pub fn common_level(&self, raft: &Raft) -> u32 {
        feature_level::common_level(&raft.cluster_state().members, &self.status.borrow().builds)
    }

    /// The members of the cluster that are not known to support a feature level, with their addresses and versions.
    pub fn servers_below_level(&self, level: u32, raft: &Raft) -> Vec<String> {
        feature_level::servers_below_level(level, &raft.cluster_state().members, &self.status.borrow().builds)
    }

    /// Waits until this server takes part in a cluster.
    pub async fn settled(&self) {
        // The channel closes only when the driver has stopped with a reason, which `stopped` returns.
        drop(self.status.clone().wait_for(|status| status.settled).await);
    }

    /// Waits a few seconds at most for the outcome of a recovery, so that a starting server answers no request with data
    /// that is about to be replaced.
    ///
    /// # Errors
    /// This server cannot continue with its data.
    pub async fn decided(&self) -> Result<(), Stop> {
        let mut status = self.status.clone();
        drop(timeout(DECISION_MAX, status.wait_for(|status| !status.is_deciding || status.stop.is_some())).await);
        self.status().stop.map_or(Ok(()), Err)
    }

    /// Waits until this server must stop, and says why.
    pub async fn stopped(&self) -> Stop {
        let mut status = self.status.clone();
        let stopped = status.wait_for(|status| status.stop.is_some()).await;
        let why = stopped.ok().and_then(|status| status.stop.clone());
        match why {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    /// Joins the cluster of the server at `address`, or lets that server join this one's.
    pub async fn join(&self, address: String) -> Result<(), JoinError> {
        let (reply, answer) = oneshot::channel();
        self.sender.send(Input::Join { address, reply }).await.map_err(|_| JoinError::ShuttingDown)?;
        answer.await.map_err(|_| JoinError::ShuttingDown)?
    }

    /// Tells the driver that this server is about to leave, or stays after all.
    pub async fn departing(&self, departing: bool) {
        // Sending fails if the driver of cluster formation has ended. The driver then does not react to the removal of
        // this server either.
        drop(self.sender.send(Input::Departing(departing)).await);
    }

    /// Saves that this server has left its cluster.
    pub async fn left(&self) -> anyhow::Result<()> {
        let (reply, answer) = oneshot::channel();
        self.sender.send(Input::Left(reply)).await?;
        answer.await?
    }

    /// Adds the request to join to the calls that this server answers as the leader.
    pub fn serve(&self, leader: &mut Handlers, raft: &Arc<Raft>) {
        leader.add(JOIN, &(self.clone(), Arc::downgrade(raft)), async |(this, raft), hello| {
            let raft = raft.upgrade().ok_or("the leader is shutting down")?;
            this.add_server(&raft, hello).await
        });
    }

    /// Handles a request to join, on the leader: checks the server and adds it to the Raft configuration.
    async fn add_server(&self, raft: &Raft, hello: Hello) -> Result<(Verdict, JoinProgress), String> {
        let id = hello.raft_id;
        let server = hello.server.clone();

        let (reply, answer) = oneshot::channel();
        let asked = Asked { hello, question: Question::Greet };
        let shutting_down = || "the leader is shutting down".to_owned();
        self.sender.send(Input::Asked(Box::new(asked), reply)).await.map_err(|_| shutting_down())?;
        let answer = answer.await.map_err(|_| shutting_down())?;

        let progress = match (&answer.verdict, answer.hello.cluster) {
            (Verdict::Fine, Some(cluster)) => match add(raft, id, server).await {
                Ok(()) => JoinProgress::Joined(cluster),
                Err(why) => JoinProgress::NotNow(why),
            },
            (Verdict::Fine, None) | (Verdict::Pending | Verdict::Refused(_), _) => JoinProgress::Nothing,
        };
        Ok((answer.verdict, progress))
    }
}

/// Adds a server to the Raft configuration. First removes a dead server with the same name or address.
async fn add(raft: &Raft, id: u64, server: Server) -> Result<(), String> {
    let state = raft.cluster_state();
    let replaced = state.members.iter().find(|member| {
        let known = &member.server;
        let same_node = admission::unique_names(&server, known).is_err();
        member.id != id && (same_node || known.address == server.address)
    });

    if let Some(replaced) = replaced {
        // The old server may be alive and only out of contact for a moment. If it has never answered this leader, its
        // silence counts from the beginning of the leadership.
        let silence = replaced.last_contact.or(state.leads_for).unwrap_or_default();
        if silence < GONE_AFTER {
            return Err(format!(
                "{} has the same name or address and was alive less than {GONE_AFTER:?} ago",
                replaced.server
            ));
        }

        tracing::info!(gone = %replaced.server, by = %server, "replacing a dead server");
        raft.remove(replaced.id).await.map_err(|error| error.to_string())?;
    }

    raft.add_learner(id, server).await.map_err(|error| error.to_string())
}
