//! Workload W12: services call each other within and between two datacenters and a cluster peer. Each allowed call is a
//! TCP connection with a new mTLS handshake. The intentions never change, so every snapshot has the same ones.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use rand::RngExt as _;
use serde_json::json;
use tokio::time::Instant;
use weft_testkit::try_until;

use super::session::Session;
use super::spec::{Concurrency, Step, Workload};
use crate::cluster::call;
use crate::cluster::mesh::{PATHS, Route};
use crate::history::{Meta, OpResult};

const PAUSE: Duration = Duration::from_millis(300);
/// The fraction of the steps in which a denied route is called.
const DENIED_SHARE: f64 = 0.25;
/// The time limit for the proxies to start.
const START: Duration = Duration::from_secs(60);

/// The workload `mesh`. Each pair of a calling and a called cluster has a worker.
pub struct MeshWorkload;

impl Workload for MeshWorkload {
    fn name(&self) -> &'static str {
        "mesh"
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { workers: PATHS.len(), pause: PAUSE }
    }

    /// Waits until every route passes or refuses calls as its intention says.
    fn prepare<'a>(&'a self, _: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let start = Instant::now();
            for route in Route::all() {
                try_until(START.saturating_sub(start.elapsed()), async move || {
                    let passed = call(route.upstream(), &route.destination.id()).await;
                    let is_ready = passed.as_ref().is_ok_and(|passed| *passed == route.is_allowed());
                    ensure!(is_ready, "the route {} is not ready: {passed:?}", route.key());
                    Ok(())
                })
                .await?;
            }
            Ok(())
        })
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            let (from, to) = PATHS[session.worker];
            for route in from.routes_to(to) {
                if route.is_allowed() || session.rng.random_bool(DENIED_SHARE) {
                    record_call(session, route).await;
                }
            }
            Ok(Step::Next)
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for route in Route::all() {
                record_call(session, route).await;
            }
            Ok(())
        })
    }
}

async fn record_call(session: &mut Session, route: Route) {
    let pending = session.invoke("mesh.call", &route.key(), json!({"allowed": route.is_allowed()}));
    let passed = call(route.upstream(), &route.destination.id()).await;
    let outcome = passed.map_or_else(|error| OpResult::Fail(error.to_string()), |passed| OpResult::Ok(json!(passed)));
    session.end(pending, outcome, Meta::default());
}
