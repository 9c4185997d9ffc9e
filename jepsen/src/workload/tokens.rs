//! Workload W9: some clients create and delete ACL tokens, and the others read and write keys with live tokens and with
//! deleted ones.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use uuid::Uuid;

use super::completion::{self, Completion, consul};
use super::session::{ReplyResult, Session};
use super::spec::{Concurrency, Step, Workload};
use crate::client::Request;

/// The secret of the servers' management token.
pub const MANAGEMENT: &str = "6f0c1a52-93d4-4b7e-8a15-0e2d7c4b9a31";

/// The number of workers that create and delete tokens. They have the lowest numbers.
const MANAGERS: usize = 2;
const USERS: usize = 8;

/// The number of live tokens. A token lives for seconds, so a server that is cut off knows those that are deleted next.
const LIVE: usize = 40;

/// The number of the last deleted tokens that clients go on using.
const DELETED: usize = 8;

/// How often the setup asks whether the management token exists, with 100 ms in between.
const SETUP_TRIES: usize = 300;

#[derive(Clone, Copy)]
struct Token {
    accessor: Uuid,
    secret: Uuid,
}

#[derive(Default)]
pub struct TokensWorkload {
    /// The tokens whose creation, and those whose deletion, was acknowledged; the oldest first.
    live: Mutex<VecDeque<Token>>,
    deleted: Mutex<VecDeque<Token>>,
    writes: AtomicU64,
}

impl TokensWorkload {
    async fn create(&self, session: &mut Session) {
        let mut id = || Uuid::from_u128(session.rng.random());
        let token = Token { accessor: id(), secret: id() };
        let body = json!({"AccessorID": token.accessor.to_string(), "SecretID": token.secret.to_string()});
        if manage(session, "tokens.create", token, Method::PUT, "/v1/acl/token", body.to_string()).await {
            self.live.lock().push_back(token);
        }
    }

    async fn delete(&self, session: &mut Session, token: Token) {
        let path = format!("/v1/acl/token/{}", token.accessor);
        if manage(session, "tokens.delete", token, Method::DELETE, &path, String::new()).await {
            let mut deleted = self.deleted.lock();
            deleted.push_back(token);
            if deleted.len() > DELETED {
                deleted.pop_front();
            }
        }
    }

    /// Writes a new key, so that the final reads show which writes took effect.
    async fn write(&self, session: &mut Session, token: Token) {
        let key = format!("tokens/{}", self.writes.fetch_add(1, Ordering::Relaxed));
        let pending = session.invoke("tokens.write", &token.accessor.to_string(), json!(key));
        let response = ask(session, &token.secret.to_string(), Method::PUT, &format!("/v1/kv/{key}"), "1".into()).await;
        accepted(response).end(session, pending, |accepted| json!(accepted));
    }

    async fn read(session: &mut Session, token: Token, mode: &str) {
        let pending = session.invoke("tokens.read", &token.accessor.to_string(), json!(mode));
        let path = format!("/v1/kv/tokens/0?{mode}");
        let response = ask(session, &token.secret.to_string(), Method::GET, &path, String::new()).await;
        accepted(response).for_read().end(session, pending, |accepted| json!(accepted));
    }

    /// A deleted token or, less often, one of the newest live ones.
    fn draw(&self, session: &mut Session) -> Option<Token> {
        let tokens = if session.rng.random_bool(0.7) { self.deleted.lock() } else { self.live.lock() };
        tokens.iter().rev().nth(session.rng.random_range(0..DELETED)).copied()
    }
}

impl Workload for TokensWorkload {
    fn name(&self) -> &'static str {
        "tokens"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: MANAGERS + USERS, pause: Duration::from_millis(50) }
    }

    fn prepare<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(wait_for_management(session))
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            if session.worker < MANAGERS {
                let oldest =
                    Some(self.live.lock()).filter(|live| live.len() >= LIVE).and_then(|mut live| live.pop_front());
                match oldest {
                    Some(token) => self.delete(session, token).await,
                    None => self.create(session).await,
                }
            } else if let Some(token) = self.draw(session) {
                match session.rng.random_range(0..4) {
                    0 => Self::read(session, token, "").await,
                    1 => Self::read(session, token, "consistent").await,
                    _ => self.write(session, token).await,
                }
            }
            Ok(Step::Next)
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let tokens: Vec<Token> = self.live.lock().iter().chain(self.deleted.lock().iter()).copied().collect();
            for token in tokens {
                Self::read(session, token, "").await;
            }
            let pending = session.invoke("tokens.keys", "", Value::Null);
            let response = ask(session, MANAGEMENT, Method::GET, "/v1/kv/tokens/?keys", String::new()).await;
            consul(response, &[], completion::json).for_read().end(session, pending, Clone::clone);
            Ok(())
        })
    }
}

pub(super) async fn wait_for_management(session: &mut Session) -> Result<()> {
    for _ in 0..SETUP_TRIES {
        let response = ask(session, MANAGEMENT, Method::GET, "/v1/acl/token/self", String::new()).await;
        if response.is_ok_and(|reply| reply.status == 200) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    bail!("the leader has not created the management token")
}

/// Creates or deletes a token. Returns whether that was acknowledged.
async fn manage(session: &mut Session, kind: &str, token: Token, method: Method, path: &str, body: String) -> bool {
    let pending = session.invoke(kind, &token.accessor.to_string(), Value::Null);
    let response = ask(session, MANAGEMENT, method, path, body).await;
    // With 403 or 404, a server has not found the token.
    let done = consul(response, &[403, 404], |reply| Ok(reply.status == 200));
    done.end(session, pending, |done| json!(done)) == Some(true)
}

pub(super) async fn ask(session: &mut Session, secret: &str, method: Method, path: &str, body: String) -> ReplyResult {
    let headers = vec![("x-consul-token".to_owned(), secret.to_owned())];
    let timeout = session.timeout();
    session.send(Request { method, path: path.to_owned(), headers, body: body.into(), timeout }).await
}

/// Whether a server has accepted the token of a request. The default policy allows everything, so a 403 means that the
/// server does not know the token.
fn accepted(response: ReplyResult) -> Completion<bool> {
    consul(response, &[403, 404], |reply| Ok(reply.status != 403))
}
