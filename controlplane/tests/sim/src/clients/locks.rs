//! A lock that all simulated clients compete for.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use uuid::Uuid;
use weft_model::session::Behavior;
use weft_model::{Command, GoDuration, KvOp, KvVerb, Reply, Session, SessionId};
use weft_state::StateView;

use super::Client;
use crate::history::{Hold, OperationResult};

const KEY: &str = "lock";

impl Client {
    /// Takes the lock if it is free, holds it for a moment and releases it.
    pub(super) async fn lock(&mut self) {
        let id = SessionId(Uuid::from_u128(self.rng.random()));
        let (_, created) = self.propose(Command::SessionCreate(Box::new(session(id)))).await;
        if !matches!(created, OperationResult::Done((_, Ok(_)))) {
            return self.end_session(id).await;
        }
        let lock = KvOp { value: format!("client {}", self.id).into(), ..KvOp::new(KvVerb::Lock { session: id }, KEY) };
        let (got, outcome) = self.propose(Command::Kv(lock)).await;
        let OperationResult::Done((index, Ok(Reply::Swapped(true)))) = outcome else {
            return self.end_session(id).await;
        };
        let token = self.token(id).await;
        let pause = self.rng.random_range(1..80);
        sleep(Duration::from_millis(pause)).await;
        let release = self.history.tick();
        let hold = Hold { client: self.id, got, index, token, release };
        self.history.note(|events| events.holds.push(hold));
        self.end_session(id).await;
    }

    /// The lock's fencing token; `None` if the session does not hold the lock or the read fails.
    async fn token(&mut self, id: SessionId) -> Option<u64> {
        let state = self.read().await?;
        let entry = StateView::new(&state).kv(KEY)?;
        (entry.value.session == Some(id)).then_some(entry.value.lock_index)
    }

    /// Destroys the session. Retries for a long time, because a remaining session would block the lock forever.
    async fn end_session(&mut self, id: SessionId) {
        for _ in 0..200 {
            let (_, outcome) = self.propose(Command::SessionDestroy(id)).await;
            if matches!(outcome, OperationResult::Done(_)) || self.stop.is_cancelled() {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

fn session(id: SessionId) -> Session {
    Session {
        id,
        name: String::new(),
        node: "holder".into(),
        lock_delay: GoDuration::default(),
        behavior: Behavior::Release,
        ttl: None,
        ttl_text: String::new(),
        node_checks: Vec::new(),
        service_checks: Vec::new(),
    }
}
