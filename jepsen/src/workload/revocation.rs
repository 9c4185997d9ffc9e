//! Workload W14: one client gets certificates with new ACL tokens and revokes them, and the others call the sidecars with
//! copies of their keys.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use uuid::Uuid;
use weft_testkit::{Handshake, Identity};

use super::completion::{self, Completion, consul};
use super::session::Session;
use super::spec::{Concurrency, Step, Workload};
use super::tokens::{MANAGEMENT, ask, wait_for_management};
use crate::cluster::sidecars::Service;
use crate::history::{Meta, OpResult};

const CALLERS: usize = 4;

/// The number of the last keys with which clients call. The older half is revoked.
const KEYS: usize = 4;

struct Key {
    accessor: String,
    identity: Identity,
}

#[derive(Default)]
pub struct RevocationWorkload {
    /// The oldest first.
    keys: Mutex<VecDeque<Arc<Key>>>,
}

impl RevocationWorkload {
    async fn issue(session: &mut Session) -> Option<Key> {
        let [accessor, secret] = [(); 2].map(|()| Uuid::from_u128(session.rng.random()).to_string());
        let pending = session.invoke("revocation.issue", &accessor, Value::Null);
        let body = json!({"AccessorID": accessor, "SecretID": secret}).to_string();
        let mut response = ask(session, MANAGEMENT, Method::PUT, "/v1/acl/token", body).await;
        if response.as_ref().is_ok_and(|reply| reply.status == 200) {
            response = ask(session, &secret, Method::GET, "/v1/agent/connect/ca/leaf/web", String::new()).await;
        }
        let leaf = consul(response, &[], completion::json).end(session, pending, |_| json!(true))?;
        let text = |field: &str| leaf[field].as_str().map(str::to_owned);
        Some(Key { accessor, identity: Identity { chain: text("CertPEM")?, key: text("PrivateKeyPEM")? } })
    }

    /// Records whether the report says that all proxies refuse the key.
    async fn revoke(session: &mut Session, key: &Key) {
        let pending = session.invoke("revocation.revoke", &key.accessor, Value::Null);
        let path = format!("/v1/acl/token/{}?revoke=true", key.accessor);
        let deleted = ask(session, MANAGEMENT, Method::DELETE, &path, String::new()).await;
        let mut report = consul(deleted, &[], completion::json);
        if matches!(report, Completion::Ok(..)) {
            let response =
                ask(session, MANAGEMENT, Method::GET, "/v1/weft/ca/revocations?wait=500ms", String::new()).await;
            report = consul(response, &[], completion::json);
        }
        report.end(session, pending, |report| json!(report["NotKnown"] == json!([])));
    }

    async fn call(session: &mut Session, key: &Key, service: Service) {
        let pending = session.invoke("revocation.call", &key.accessor, json!(service.name()));
        let answer = async { Handshake::dial_at(service.public_listener(), &key.identity).await?.exchange(b"?").await };
        session.end(pending, OpResult::Ok(json!(answer.await.is_ok())), Meta::default());
    }
}

impl Workload for RevocationWorkload {
    fn name(&self) -> &'static str {
        "revocation"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: 1 + CALLERS, pause: Duration::from_millis(50) }
    }

    fn prepare<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            wait_for_management(session).await?;
            let all =
                json!({"Kind": "service-intentions", "Name": "*", "Sources": [{"Name": "web", "Action": "allow"}]});
            let response = ask(session, MANAGEMENT, Method::PUT, "/v1/config", all.to_string()).await;
            ensure!(response.is_ok_and(|reply| reply.status == 200), "the intention was not written");
            Ok(())
        })
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            if session.worker > 0 {
                let drawn = self.keys.lock().get(session.rng.random_range(0..KEYS)).cloned();
                let service = if session.rng.random() { Service::Api } else { Service::Db };
                if let Some(key) = drawn {
                    Self::call(session, &key, service).await;
                }
            } else if let Some(key) = Self::issue(session).await {
                let due = {
                    let mut keys = self.keys.lock();
                    keys.push_back(Arc::new(key));
                    if keys.len() > KEYS {
                        keys.pop_front();
                    }
                    keys.iter().rev().nth(KEYS / 2).cloned()
                };
                if let Some(key) = due {
                    Self::revoke(session, &key).await;
                }
            }
            Ok(Step::Next)
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let keys = self.keys.lock().clone();
            for key in keys {
                for service in [Service::Api, Service::Db] {
                    Self::call(session, &key, service).await;
                }
            }
            Ok(())
        })
    }
}
