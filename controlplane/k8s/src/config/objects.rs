//! Writes what a plan means for Kubernetes: the pods of Gateways, remote Services, and the status and the finalizers of each object.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::conditions::Fault;
use super::resources::Planned;
use super::sightings::Sightings;
use super::{Plan, Update, WriteResults};
use crate::controller::Context;
use crate::gateway_api::Deployed;
use crate::http::{Error, unless};
use crate::kubernetes::resource::{GATEWAY, NAMESPACE};
use crate::kubernetes::writes::Writes;
use crate::kubernetes::{Key, Kubernetes, Resource};
use crate::report::Problem;

/// How often the status of a canary is read until the canary has ended.
const CANARY_PAUSE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Objects {
    deployments: Writes<Key, Option<Fault>>,
    updates: Writes<(Resource, Key), ()>,
    remote_services: Writes<Key, ()>,
    next_status: Option<Instant>,
    sightings: Sightings,
}

impl Objects {
    /// Deploys the Gateways, and then updates the objects whose status or finalizers differ from the plan.
    /// Returns the problems of the objects. `refused` has the sources whose entries the servers have refused.
    pub(super) async fn write(
        &mut self,
        context: &Context,
        plan: &mut Plan<'_>,
        refused: &BTreeMap<String, String>,
    ) -> Vec<Problem> {
        self.sightings.confirm(&context.servers, plan).await;
        self.deployments.run(plan.gateway_api.deployments(&context.kubernetes, &context.settings)).await;
        self.next_status = plan.resources.iter().any(Planned::is_progressing).then(|| Instant::now() + CANARY_PAUSE);
        let (deployed, unknown) = self.deployed();

        let now = format!("{:.0}", jiff::Timestamp::now());
        let mut problems = self.write_remote_services(context, plan).await;
        let mut changed = Vec::new();
        let mut writes = Vec::new();
        for update in plan.updates(&WriteResults { refused, deployed: &deployed, now: &now }) {
            let resource = update.resource;
            let key = update.object.key();
            problems.extend(update.faults.iter().map(|fault| Problem::of(resource, &update.object, &fault.message)));
            // A Gateway keeps its status while the result of its deployment is unknown.
            if resource == GATEWAY && unknown.contains(&key) {
                problems.extend(self.deployments.error(&key).map(|error| Problem::of(resource, &update.object, error)));
            } else if update.new_finalizers().is_some() || update.has_new_status() {
                changed.push((resource, update.object.clone()));
                writes.push(((resource, key), update.write(context.kubernetes.clone())));
            }
        }

        self.updates.run(writes).await;
        for (resource, object) in changed {
            problems
                .extend(self.updates.error(&(resource, object.key())).map(|why| Problem::of(resource, &object, why)));
        }
        problems
    }

    async fn write_remote_services(&mut self, context: &Context, plan: &Plan<'_>) -> Vec<Problem> {
        let changes = &plan.remote_services;
        let writes =
            changes.iter().map(|change| (change.key.clone(), change.clone().write(context.kubernetes.clone())));
        self.remote_services.run(writes.collect()).await;

        let problems = changes.iter().filter_map(|change| {
            let why =
                format!("the Service {} is not written: {}", change.key, self.remote_services.error(&change.key)?);
            Some(Problem::of(NAMESPACE, change.namespace.as_deref()?, why))
        });
        problems.collect()
    }

    /// The faults of Gateways, and the Gateways that keep their status, because the API server has not answered.
    fn deployed(&self) -> (Deployed, BTreeSet<Key>) {
        let mut faults = Deployed::new();
        let mut unknown = BTreeSet::new();
        for (key, outcome) in self.deployments.outcomes() {
            match outcome {
                Some(Ok(fault)) => faults.extend(fault.clone().map(|fault| (key.clone(), fault))),
                // The status is 500 if a webhook does not answer.
                Some(Err(error)) if error.is_refusal() || error.is(StatusCode::INTERNAL_SERVER_ERROR) => {
                    faults.insert(key.clone(), Fault::new("NoResources", error.to_string()));
                }
                Some(Err(_)) | None => drop(unknown.insert(key.clone())),
            }
        }
        (faults, unknown)
    }

    /// When canaries, or writes that have failed or still run, need another round, but at the `latest`.
    pub(super) fn next_round(&self, latest: Instant) -> Instant {
        self.deployments
            .next_round()
            .into_iter()
            .chain(self.updates.next_round())
            .chain(self.next_status)
            .fold(latest, Instant::min)
    }
}

impl Update {
    fn new_finalizers(&self) -> Option<&[String]> {
        self.finalizers
            .as_deref()
            .filter(|wanted| *wanted != self.object.metadata.finalizers.as_deref().unwrap_or_default())
    }

    fn has_new_status(&self) -> bool {
        let is_empty = |value: &Value| value.as_array().map_or(value.is_null(), Vec::is_empty);
        self.status.as_object().into_iter().flatten().any(|(field, wanted)| {
            let stored = &self.object.status[field];
            stored != wanted && !(is_empty(wanted) && is_empty(stored))
        })
    }

    async fn write(self, kubernetes: Kubernetes) -> Result<(), Error> {
        let write = async {
            let mut object = self.object.clone();
            if let Some(finalizers) = self.new_finalizers() {
                object = kubernetes
                    .merge(&self.resource, &object, json!({"metadata": {"finalizers": finalizers}}))
                    .await?
                    .into();
            }
            if self.has_new_status() {
                kubernetes.merge_status(&self.resource, &object, self.status.clone()).await?;
            }
            Ok(())
        };
        // After a conflict, the watch brings the newer object, and the loop runs again.
        unless(StatusCode::NOT_FOUND, unless(StatusCode::CONFLICT, write.await)).map(drop)
    }
}
