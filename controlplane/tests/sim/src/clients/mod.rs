//! The simulated clients. Each one sends one request after the other to random servers until it is stopped.

mod additions;
mod issues;
mod locks;
pub(crate) mod pairs;
pub(crate) mod registers;

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_model::ca::{CaRoot, CaState};
use weft_model::{ApplyError, Command, Reply};
use weft_state::{ProposeError, State};

use crate::cluster::Cluster;
use crate::history::{History, OperationResult, Span};
use crate::plan::rng;

/// The log index of a client's command, where it is known, and the result of applying the command.
type Answered = (u64, Result<Reply, ApplyError>);

pub(crate) struct Client {
    id: u64,
    cluster: Arc<Cluster>,
    history: History,
    rng: SmallRng,
    stop: CancellationToken,
    /// How long a simulated client waits for an answer. Impatient clients find other bugs than patient ones.
    max_wait: Duration,
}

/// Starts all clients.
pub(crate) fn start(cluster: &Arc<Cluster>, history: &History, stop: &CancellationToken) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for id in 0..cluster.plan.clients {
        let mut rng = rng(cluster.plan.seed, 1000 + id);
        let max_wait = Duration::from_millis(if rng.random_bool(0.3) { 150 } else { 8_000 });
        let client =
            Client { id, cluster: Arc::clone(cluster), history: history.clone(), rng, stop: stop.clone(), max_wait };
        clients.spawn(client.run());
    }
    clients
}

/// Writes the data that the simulated clients rely on: an active CA root, and the node of the sessions.
pub(crate) async fn prepare(cluster: &Cluster) -> Result<(), ProposeError> {
    let Some(server) = cluster.server(1) else { return Ok(()) };
    let root = CaRoot { active: true, ..CaRoot::default() };
    let ca = Box::new(CaState { roots: vec![root], ..CaState::default() });
    server.store.propose(Command::CaUpdate { expected_modify_index: 0, ca }).await?;
    server.store.propose(additions::register("holder".to_owned())).await?;
    Ok(())
}

impl Client {
    async fn run(mut self) {
        while !self.stop.is_cancelled() {
            match self.rng.random_range(0..10) {
                0 => self.add().await,
                1 => self.issue().await,
                2 => self.write_pair().await,
                3 => self.read_pair().await,
                4 => self.lock().await,
                _ => self.register().await,
            }
            let pause = self.rng.random_range(5..60);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Proposes a command to a random server.
    async fn propose(&mut self, command: Command) -> (Span, OperationResult<Answered>) {
        let asked = self.history.tick();
        let outcome = self.try_propose(command).await;
        let answered = if outcome == OperationResult::Unknown { u64::MAX } else { self.history.tick() };
        self.history.note(|events| match outcome {
            OperationResult::Done(_) => events.answered += 1,
            OperationResult::Unknown => events.unknown += 1,
            OperationResult::Failed => {}
        });
        (Span { asked, answered }, outcome)
    }

    async fn try_propose(&mut self, command: Command) -> OperationResult<Answered> {
        let Some(server) = self.cluster.any(&mut self.rng) else {
            sleep(Duration::from_millis(50)).await;
            return OperationResult::Failed;
        };
        let proposed = timeout(self.max_wait, server.store.propose(command));
        match server.gone.run_until_cancelled(proposed).await {
            Some(Ok(Ok((index, reply)))) => OperationResult::Done((index, Ok(reply))),
            Some(Ok(Err(ProposeError::Refused(refusal)))) => OperationResult::Done((0, Err(refusal))),
            Some(Ok(Err(ProposeError::NoLeader | ProposeError::TooEarly { .. }))) => OperationResult::Failed,
            Some(Ok(Err(ProposeError::Unavailable(_) | ProposeError::TimedOut | ProposeError::ShuttingDown))) => {
                OperationResult::Unknown
            }
            Some(Err(_)) | None => OperationResult::Unknown,
        }
    }

    /// A linearizable read of a random server's state.
    async fn read(&mut self) -> Option<Arc<State>> {
        let server = self.cluster.any(&mut self.rng)?;
        let read = timeout(self.max_wait, server.raft.read_index());
        let read = server.gone.run_until_cancelled(read).await?;
        let state = read.ok()?.ok().map(|_| server.store.current());
        self.history.note(|events| events.answered += u64::from(state.is_some()));
        state
    }
}
