//! Workload W6: authorization. Services call each other through their sidecars all the time, while intentions flip and
//! the CA root rotates. Each call is a new TCP connection with its own mTLS handshake. The default policy is deny.
//!
//! The rules of a route are numbered versions, and version 0 is "no intention". The next version is written only after
//! the current one was acknowledged and calls have shown it. A sidecar that gets no updates therefore stops the flips,
//! instead of being right by chance half of the time. Each write waits for the sidecars with `?enforced`.

use std::io;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::completion::consul;
use super::session::Session;
use super::spec::{Concurrency, Step, Workload};
use crate::cluster::call;
use crate::cluster::sidecars::Service::{self, Api, Db, Web};
use crate::history::{Meta, OpResult};

/// The intention of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Allow,
    Deny,
    Absent,
}

/// The calls of one service to another, with the rules that the versions from 1 on repeat. A route with fewer than two
/// rules does not flip.
struct Route {
    source: Service,
    destination: Service,
    rules: &'static [Rule],
}

const FLIPS: &[Rule] = &[Rule::Allow, Rule::Deny, Rule::Allow, Rule::Absent];

/// `api` has no intentions at all whenever that of `web` is absent. The constant routes make sure that calls must pass
/// and calls must be refused during every fault.
const ROUTES: [Route; 6] = [
    Route { source: Web, destination: Api, rules: FLIPS },
    Route { source: Web, destination: Db, rules: FLIPS },
    Route { source: Api, destination: Web, rules: FLIPS },
    Route { source: Db, destination: Api, rules: &[] },
    Route { source: Api, destination: Db, rules: &[Rule::Allow] },
    Route { source: Db, destination: Web, rules: &[Rule::Allow] },
];

/// The number of calls that must show a rule before it is replaced; fewer if the write was reported as enforced.
const CALLS_PER_RULE: u32 = 8;
const CALLS_PER_ENFORCED_RULE: u32 = 2;
const PAUSE: Duration = Duration::from_millis(100);
/// The timeout of writes. A write that is given up early could take effect after the next version.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit for the sidecars to start, and to enforce the last rules after the load.
const SETTLE: Duration = Duration::from_secs(30);
/// The pause after a rotation of the CA root.
const ROTATE_EVERY: Duration = Duration::from_secs(8);

/// The workload `authz`. Each route has a worker that calls and one that writes; the last worker rotates the root.
#[derive(Default)]
pub struct AuthzWorkload {
    progress: [Mutex<Progress>; ROUTES.len()],
    rotated_at: Mutex<Option<Instant>>,
}

/// How far the current version of a route's rule has come.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    version: usize,
    /// Whether no write of this version was acknowledged yet.
    is_pending: bool,
    /// Whether a write of this version was reported as enforced.
    is_enforced: bool,
    /// The number of calls that have shown this version.
    calls: u32,
}

impl Workload for AuthzWorkload {
    fn name(&self) -> &'static str {
        "authz"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: 2 * ROUTES.len() + 1, pause: PAUSE }
    }

    /// Writes the constant rules, and waits until every sidecar carries calls.
    fn prepare<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let deadline = Instant::now() + SETTLE;
            for (route, progress) in ROUTES.iter().zip(&self.progress).filter(|(route, _)| route.rules.len() == 1) {
                *progress.lock() = Progress { version: 1, is_pending: true, ..Progress::default() };
                loop {
                    route.write_pending(session, progress).await;
                    let passed = route.dial().await;
                    if matches!(passed, Ok(true)) {
                        break;
                    }
                    ensure!(
                        Instant::now() < deadline,
                        "no call of {} passed within {SETTLE:?}: {passed:?}",
                        route.key()
                    );
                    tokio::time::sleep(PAUSE).await;
                }
            }
            for route in &ROUTES {
                while let Err(error) = route.dial().await {
                    ensure!(Instant::now() < deadline, "the route {} is not ready: {error}", route.key());
                    tokio::time::sleep(PAUSE).await;
                }
            }
            Ok(())
        })
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            let at = session.worker % ROUTES.len();
            let route = &ROUTES[at];
            let progress = &self.progress[at];
            match session.worker / ROUTES.len() {
                0 => route.call(session, progress).await,
                1 => {
                    let calls = if progress.lock().is_enforced { CALLS_PER_ENFORCED_RULE } else { CALLS_PER_RULE };
                    route.flip_after(calls, progress);
                    route.write_pending(session, progress).await;
                }
                _ => self.rotate_if_due(session).await?,
            }
            Ok(Step::Next)
        })
    }

    /// Flips the rules through this server once more, and calls until the sidecars enforce them.
    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let deadline = Instant::now() + SETTLE;
            let routes = || ROUTES.iter().zip(&self.progress);
            routes().for_each(|(route, progress)| route.flip_after(1, progress));
            while self.progress.iter().any(|progress| progress.lock().calls == 0) && Instant::now() < deadline {
                for (route, progress) in routes() {
                    route.write_pending(session, progress).await;
                    route.call(session, progress).await;
                }
                tokio::time::sleep(PAUSE).await;
            }
            Ok(())
        })
    }
}

impl AuthzWorkload {
    async fn rotate_if_due(&self, session: &mut Session) -> Result<()> {
        if self.rotated_at.lock().is_some_and(|at| at.elapsed() < ROTATE_EVERY) {
            return Ok(());
        }
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem();
        let config = json!({"Provider": "consul", "Config": {"PrivateKey": key}}).to_string();
        let pending = session.invoke("authz.rotate", "root", Value::Null);
        let response = session.ask_within(Method::PUT, "/v1/connect/ca/configuration", config, TIMEOUT).await;
        if consul(response, &[], |_| Ok(())).end(session, pending, |()| json!(true)).is_some() {
            *self.rotated_at.lock() = Some(Instant::now());
        }
        Ok(())
    }
}

impl Route {
    /// The route's name in the history.
    fn key(&self) -> String {
        format!("{}-to-{}", self.source.name(), self.destination.name())
    }

    fn rule(&self, version: usize) -> Rule {
        version.checked_sub(1).map_or(Rule::Absent, |at| self.rules[at % self.rules.len()])
    }

    /// Begins the next version if this many calls have shown the current one.
    fn flip_after(&self, calls: u32, progress: &Mutex<Progress>) {
        let mut progress = progress.lock();
        if self.rules.len() > 1 && progress.calls >= calls {
            *progress = Progress { version: progress.version + 1, is_pending: true, ..Progress::default() };
        }
    }

    /// Writes the current version, unless it was acknowledged already.
    async fn write_pending(&self, session: &mut Session, progress: &Mutex<Progress>) {
        let Progress { version, is_pending: true, .. } = *progress.lock() else { return };
        let source = self.source.name();
        let destination = self.destination.name();
        let path = format!("/v1/connect/intentions/exact?source={source}&destination={destination}&enforced=2s");
        let (method, rule) = match self.rule(version) {
            Rule::Allow => (Method::PUT, "allow"),
            Rule::Deny => (Method::PUT, "deny"),
            Rule::Absent => (Method::DELETE, "absent"),
        };
        let body = if method == Method::PUT { json!({"Action": rule}).to_string() } else { String::new() };
        let pending = session.invoke("authz.write", &self.key(), json!({"version": version, "rule": rule}));
        let response = session.ask_within(method, &path, body, TIMEOUT).await;
        let is_enforced = consul(response, &[202], |reply| Ok(reply.status == 200));
        if let Some(is_enforced) = is_enforced.end(session, pending, |is_enforced| json!({"enforced": is_enforced})) {
            let mut progress = progress.lock();
            (progress.is_pending, progress.is_enforced) = (false, is_enforced);
        }
    }

    /// Makes and records one call.
    async fn call(&self, session: &mut Session, progress: &Mutex<Progress>) {
        let before = *progress.lock();
        let pending = session.invoke("authz.call", &self.key(), Value::Null);
        let passed = self.dial().await;
        let outcome =
            passed.as_ref().map_or_else(|error| OpResult::Fail(error.to_string()), |&ok| OpResult::Ok(json!(ok)));
        session.end(pending, outcome, Meta::default());
        let mut progress = progress.lock();
        let allows = self.rule(before.version) == Rule::Allow;
        if !before.is_pending && before.version == progress.version && passed.is_ok_and(|passed| passed == allows) {
            progress.calls += 1;
        }
    }

    /// Whether the destination's application answers; `false`: a sidecar closed the connection.
    async fn dial(&self) -> io::Result<bool> {
        call(self.source.upstream(self.destination), self.destination.name()).await
    }
}
