//! Runs the [`Machine`] of cluster formation: saves this server's identity before answers are sent, sends requests to
//! other servers and bootstraps Raft.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use weft_raft::peer::PeerIdentity;
use weft_raft::{LogEnd, Method, PeerAddress, Raft, Server, SimulationRng, Transport, TransportError};

use super::feature_level::{self, Builds};
use super::fence::Participation;
use super::hello::{Answer, Asked, Hello, JoinProgress, Question, Verdict};
use super::identity::Identity;
use super::machine::{Action, Machine, Now, RaftMember, RaftView};
use super::retry_join::Schedule;
use super::storage::{Storage, lacks_space};
use super::{JOIN, incarnation};

/// How often the state machine of cluster formation is polled.
const TICK: Duration = Duration::from_millis(100);
/// How often it is polled on a server that is a cluster of its own. Requests of other servers do not wait for that.
const TICK_ALONE: Duration = Duration::from_secs(1);
/// The time limit for another server's answer while a cluster forms.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The time limit for the leader to add a server.
const JOIN_MAX: Duration = Duration::from_secs(15);
/// The pause between two attempts to save the identity on a full disk.
const SAVE_AGAIN: Duration = Duration::from_millis(250);
/// The least time between two equal warnings about cluster formation.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// The driver's inputs.
pub(crate) enum Input {
    /// A request from another server.
    Asked(Box<Asked>, oneshot::Sender<Answer>),
    /// Another server's answer, or the failure of the request to it.
    Answered { address: String, asked: Question, result: Result<Box<Answer>, TransportError> },
    /// An operator asks to join the server at this address.
    Join { address: String, reply: oneshot::Sender<Result<(), JoinError>> },
    /// This server is about to leave its cluster, or stays after all.
    Departing(bool),
    /// This server has left its cluster.
    Left(oneshot::Sender<anyhow::Result<()>>),
}

/// Why an operator's request to join another server has failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The other server does not accept this one, for this reason.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Transport(TransportError),
    #[error("this server's disk is full")]
    DiskFull,
    #[error("the agent is shutting down")]
    ShuttingDown,
}

/// Why a server cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    #[error("{0}")]
    Refused(String),
    /// A recovery changes the log, which needs a new start of Raft and of everything that has read its state.
    #[error("this server must start again to complete a recovery")]
    Restart,
}

/// The state of cluster formation, as other tasks see it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FormationStatus {
    pub settled: bool,
    pub cluster: Option<String>,
    /// The ID of the cluster's incarnation; empty if it was never recovered.
    pub incarnation: String,
    pub stop: Option<Stop>,
    /// Whether this server is about to learn the outcome of a recovery.
    pub(crate) is_deciding: bool,
    pub(crate) builds: Builds,
}

pub(super) struct Driver {
    pub(super) machine: Machine,
    pub(super) saved: Identity,
    pub(super) storage: Arc<dyn Storage>,
    pub(super) raft: Arc<Raft>,
    pub(super) transport: Arc<dyn Transport>,
    /// The Raft ID, datacenter and cluster that this server sends with every request to other servers.
    pub(super) peer_identity: Arc<PeerIdentity>,
    pub(super) inputs: mpsc::Receiver<Input>,
    /// The channel through which tasks report the answers of peers to this driver.
    pub(super) results: mpsc::WeakSender<Input>,
    pub(super) participation: watch::Sender<Participation>,
    pub(super) status: watch::Sender<FormationStatus>,
    pub(super) started: Instant,
    pub(super) schedule: Schedule,
    pub(super) last_warned: HashMap<String, Instant>,
    pub(super) updating: JoinSet<()>,
    pub(super) asking: JoinSet<()>,
}

impl Driver {
    /// Runs cluster formation until its handles are dropped or this server must stop.
    pub(super) async fn run(mut self) {
        let mut ticks = weft_tasks::ticks(TICK);
        let mut ticks_alone = weft_tasks::ticks(TICK_ALONE);
        while self.status.borrow().stop.is_none() {
            let is_alone = self.machine.is_only_server();
            let input = tokio::select! {
                input = self.inputs.recv() => match input {
                    Some(input) => Some(input),
                    None => return,
                },
                _ = ticks.tick(), if !is_alone => None,
                _ = ticks_alone.tick(), if is_alone => None,
            };
            self.reap_tasks();
            let stepped = match input {
                Some(input) => self.receive(input).await,
                None => self.tick().await,
            };
            if let Err(error) = stepped {
                self.stop(Stop::Refused(format!("{error:#}")));
            }
            self.publish_status();
        }
    }

    async fn tick(&mut self) -> anyhow::Result<()> {
        self.update_view();
        let now = self.now();
        let actions = self.machine.poll(now);
        self.perform(actions).await?;
        let share = SimulationRng.random();
        let due = self.schedule.due(self.machine.targets(), now.monotonic, self.machine.is_settled(), share);
        for address in due {
            self.ask(address, Question::Greet, None);
        }
        Ok(())
    }

    /// Handles one input of cluster formation, and performs the actions that the state machine returns for it.
    async fn receive(&mut self, input: Input) -> anyhow::Result<()> {
        self.update_view();
        let now = self.now();

        match input {
            Input::Asked(asked, reply) => {
                let (answer, actions) = self.machine.receive(&asked, now);
                self.perform(actions).await?;
                self.answer(*asked, answer, reply);
            }
            Input::Answered { address, asked, result } => {
                if asked == Question::Greet {
                    self.schedule.note(&address, result.is_ok());
                }

                let actions = match result {
                    Ok(answer) if asked == Question::Invite => self.machine.receive_invited(&address, &answer, now),
                    Ok(answer) => self.machine.receive_answer(&address, &answer, now),
                    Err(error) => self.machine.receive_failure(&address, &error),
                };
                self.perform(actions).await?;
            }
            Input::Join { address, reply } => self.ask(address, Question::Invite, Some(reply)),
            Input::Departing(departing) => self.machine.departing = departing,
            Input::Left(reply) => self.record_left(reply).await,
        }
        Ok(())
    }

    /// A server leaves also if its disk is full. At its next start the cluster then refuses it as a removed one.
    async fn record_left(&mut self, reply: oneshot::Sender<anyhow::Result<()>>) {
        self.machine.identity.left = true;
        // Sending the reply fails if the caller no longer waits for it.
        drop(reply.send(self.try_save().await.map(drop)));
    }

    /// Sends the answer to another server's request. Accepted requests to join first go to the leader.
    fn answer(&mut self, asked: Asked, answer: Answer, reply: oneshot::Sender<Answer>) {
        if asked.question != Question::Join || answer.verdict != Verdict::Fine {
            // Sending the answer fails if the caller no longer waits for it.
            drop(reply.send(answer));
            return;
        }
        let raft = Arc::clone(&self.raft);
        self.asking.spawn(async move { drop(reply.send(join_through_leader(&raft, &asked.hello, answer).await)) });
    }

    fn update_view(&mut self) {
        self.machine.receive_view(view(&self.raft));
    }

    /// Saves this server's identity, then performs the actions that the state machine of cluster formation has
    /// returned.
    async fn perform(&mut self, actions: Vec<Action>) -> anyhow::Result<()> {
        if actions.iter().any(|action| matches!(action, Action::Stop(_))) {
            // The other servers repeat a refusal that is not saved.
            self.try_save().await?;
        } else {
            self.save().await?;
        }

        for action in actions {
            match action {
                Action::Ask { address, question } => self.ask(address, question, None),
                Action::Bootstrap(members) => {
                    tracing::info!(servers = members.len(), "bootstrapping a cluster");
                    if let Err(error) = self.raft.initialize(members).await {
                        self.warn(format!("cannot bootstrap the cluster: {error}"));
                    }
                    self.update_view();
                    self.save().await?;
                }
                Action::SetAddress { id, address } => self.raft.set_address(id, address),
                Action::UpdateServer { id, server } => self.update_server(id, server),
                Action::Stop(why) => self.stop(Stop::Refused(why)),
                Action::Restart(why) => {
                    tracing::warn!("{why}");
                    self.stop(Stop::Restart);
                }
                Action::Warn(text) => self.warn(text),
            }
        }
        Ok(())
    }

    /// Saves the identity. On a full disk it waits for space, and this server neither sends nor answers hellos meanwhile:
    /// a count that is not on the disk would be used again at the next start, which marks a copied data directory.
    async fn save(&mut self) -> anyhow::Result<()> {
        // The requests run into their time limit. A refusal could stop their senders.
        let mut unanswered: Vec<oneshot::Sender<Answer>> = Vec::new();
        while !self.try_save().await? {
            let again_at = Instant::now() + SAVE_AGAIN;
            while let Ok(input) = timeout_at(again_at, self.inputs.recv()).await {
                unanswered.retain(|reply| !reply.is_closed());
                match input.ok_or_else(|| anyhow::anyhow!("this server is stopping"))? {
                    Input::Asked(_, reply) => unanswered.push(reply),
                    Input::Answered { .. } => {}
                    Input::Join { reply, .. } => drop(reply.send(Err(JoinError::DiskFull))),
                    Input::Departing(departing) => self.machine.departing = departing,
                    Input::Left(reply) => self.record_left(reply).await,
                }
            }
        }
        if !unanswered.is_empty() {
            self.asking.spawn(async move {
                tokio::time::sleep(ANSWER_MAX).await;
                drop(unanswered);
            });
        }
        Ok(())
    }

    /// Saves the identity if it has changed. Returns false if the disk has no space for it.
    async fn try_save(&mut self) -> anyhow::Result<bool> {
        if self.saved != self.machine.identity {
            let storage = Arc::clone(&self.storage);
            let identity = self.machine.identity.clone();
            match weft_raft::blocking(move || Ok(storage.save(&identity).map(|()| identity))).await? {
                Ok(identity) => self.saved = identity,
                Err(error) if lacks_space(&error) => self.raft.report_full_disk(),
                Err(error) => return Err(error),
            }
        }

        // The participation in Raft follows only what is on disk.
        let is_saved = self.saved == self.machine.identity;
        let open = if is_saved { self.machine.is_open() } else { self.participation.borrow().open };
        let participation = Participation { open, cluster: self.saved.raft_cluster() };
        self.peer_identity.set_cluster(participation.cluster.as_deref().unwrap_or_default());
        self.participation.send_if_modified(|shown| std::mem::replace(shown, participation) != *shown);
        Ok(is_saved)
    }

    /// Sends a request to the server at `address`. `reply` tells an operator whether that server has accepted this one.
    fn ask(&mut self, address: String, question: Question, reply: Option<oneshot::Sender<Result<(), JoinError>>>) {
        let Some(results) = self.results.upgrade() else { return };
        let asked = Asked { hello: self.machine.hello(self.now()), question };
        let transport = Arc::clone(&self.transport);
        self.asking.spawn(async move {
            let result = ask(&*transport, &address, &asked).await;
            let said = match &result {
                Ok(Answer { verdict: Verdict::Refused(refused), .. }) => Err(JoinError::Refused(refused.why.clone())),
                Ok(_) => Ok(()),
                Err(error) => Err(JoinError::Transport(error.clone())),
            };
            // Sending fails if the driver has ended, or if the operator no longer waits for the reply.
            drop(results.send(Input::Answered { address, asked: asked.question, result: result.map(Box::new) }).await);
            drop(reply.map(|reply| reply.send(said)));
        });
    }

    /// Updates one server at a time in the Raft configuration. The state machine repeats the other updates at the next
    /// tick.
    fn update_server(&mut self, id: u64, server: Server) {
        if !self.updating.is_empty() {
            return;
        }
        let raft = Arc::clone(&self.raft);
        self.updating.spawn(async move {
            match raft.set_server(id, server.clone()).await {
                Ok(()) => tracing::info!(%server, "updated a server in the Raft configuration"),
                Err(error) => {
                    tracing::warn!(%server, %error, "cannot update a server in the Raft configuration");
                    tokio::time::sleep(ANSWER_MAX).await;
                }
            }
        });
    }

    fn reap_tasks(&mut self) {
        while self.updating.try_join_next().is_some() {}
        while self.asking.try_join_next().is_some() {}
    }

    fn stop(&self, why: Stop) {
        self.status.send_modify(|status| status.stop = Some(why));
    }

    pub(super) fn publish_status(&self) {
        let now = self.now();
        let own = self.machine.hello(now);
        let status = FormationStatus {
            settled: self.machine.is_settled(),
            cluster: self.saved.cluster.clone(),
            incarnation: incarnation::id(self.saved.incarnation.as_ref()).to_owned(),
            is_deciding: self.machine.is_deciding(),
            stop: self.status.borrow().stop.clone(),
            builds: self.machine.present(now.monotonic).chain([&own]).map(feature_level::of).collect(),
        };
        self.status.send_if_modified(|shown| std::mem::replace(shown, status) != *shown);
    }

    fn warn(&mut self, text: String) {
        let now = Instant::now();
        self.last_warned.retain(|_, at| now - *at < WARN_INTERVAL);
        if let Entry::Vacant(entry) = self.last_warned.entry(text) {
            tracing::warn!("{}", entry.key());
            entry.insert(now);
        }
    }

    fn now(&self) -> Now {
        Now { monotonic: self.started.elapsed(), wall: weft_host::now(), random: SimulationRng.random() }
    }
}

async fn ask(transport: &dyn Transport, address: &str, asked: &Asked) -> Result<Answer, TransportError> {
    let body = weft_codec::json::to_vec(asked).map_err(|error| TransportError::Unreachable(error.to_string()))?;
    let to = PeerAddress { id: 0, address: address.to_owned() };
    let deadline = if asked.question == Question::Join { JOIN_MAX } else { ANSWER_MAX };
    let answer = transport.call(to, Method::Hello, body.into(), deadline).await?;
    weft_codec::json::from_slice(&answer)
        .map_err(|error| TransportError::Unknown(format!("cannot parse the answer: {error}")))
}

/// Asks the leader to add a server.
async fn join_through_leader(raft: &Raft, hello: &Hello, mut answer: Answer) -> Answer {
    match raft.call_leader(JOIN, hello).await {
        Ok((verdict, outcome)) => {
            answer.verdict = verdict;
            answer.outcome = outcome;
        }
        Err(error) => answer.outcome = JoinProgress::NotNow(error.to_string()),
    }
    answer
}

pub(super) fn view(raft: &Raft) -> RaftView {
    let state = raft.cluster_state();
    let has_leader = raft.contact().known_leader;
    let place = |member: weft_raft::Member| {
        let server = Server { address: member.recorded_address, ..member.server };
        (member.id, RaftMember { server, voter: member.voter, matched: member.matched })
    };
    RaftView {
        // Without members, Raft may have stored a vote, but belongs to no cluster yet.
        initialized: !state.members.is_empty(),
        last_log: state.last_log_index.max(state.former_log_end.index),
        log_end: LogEnd { term: state.last_log_term, index: state.last_log_index }.max(state.former_log_end),
        has_leader,
        retired: raft.retired(),
        level: raft.level(),
        leads: raft.leads() && has_leader,
        changing: state.changing,
        members: state.members.into_iter().map(place).collect(),
    }
}
