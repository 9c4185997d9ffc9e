//! What the controller has done and what it could not do. The leader writes it into a ConfigMap, which `weft k8s check`
//! and `weft k8s status` read, and creates an Event for each new problem of an object.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use weft_base::backoff::Backoff;
use weft_endpoints::status;

use crate::controller::Context;
use crate::http::Error;
use crate::kubernetes::resource::{CONFIG_MAP, EVENT};
use crate::kubernetes::{Key, Object, Resource};
use crate::names::MANAGER;

/// The suffix of the ConfigMap, and its key.
pub(crate) const CONFIG_MAP_SUFFIX: &str = "status";
pub(crate) const CONFIG_MAP_KEY: &str = "status.json";

const PROBLEMS_MAX: usize = 100;
const REFUSED_HOSTS_MAX: usize = 500;
const MESSAGE_MAX: usize = 1000;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The content of the ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Report {
    /// The replica that has written the report, and its version.
    pub(crate) controller: String,
    pub(crate) version: String,
    /// The address of the servers' leader; empty if there is none.
    pub(crate) raft_leader: String,
    pub(crate) raft_peers: usize,
    /// The numbers of what the controller manages, by name.
    pub(crate) counts: BTreeMap<String, usize>,
    /// Why loops fail, by their names.
    pub(crate) failures: BTreeMap<String, String>,
    /// The first problems of objects.
    pub(crate) problems: Vec<String>,
    /// What is left to do in the namespaces that move.
    pub(crate) moves: Vec<String>,
    /// The hosts of Ingresses that are not served, as `NAMESPACE/HOST`; `None` if that is not known, or they are too many.
    pub(crate) refused_hosts: Option<BTreeSet<String>>,
}

/// Something about one object that its owner has to change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    pub(crate) resource: Resource,
    pub(crate) key: Key,
    pub(crate) uid: String,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn of<Spec, Status>(resource: Resource, object: &Object<Spec, Status>, message: impl Display) -> Self {
        Self { resource, key: object.key(), uid: object.uid().to_owned(), message: message.to_string() }
    }
}

/// Shortens a message that may quote what a user has written.
pub(crate) fn shortened(message: &str) -> String {
    message.chars().take(MESSAGE_MAX).collect()
}

#[derive(Clone, Default)]
struct Findings {
    counts: BTreeMap<&'static str, usize>,
    failures: BTreeMap<String, String>,
    problems: BTreeMap<&'static str, Vec<Problem>>,
    moves: Vec<String>,
    refused_hosts: Option<BTreeSet<String>>,
}

/// Collects the findings of the loops. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Reporter(watch::Sender<Findings>);

impl Reporter {
    pub(crate) fn set_moves(&self, lines: Vec<String>) {
        let lines = lines.into_iter().take(PROBLEMS_MAX).map(|line| shortened(&line)).collect();
        self.0.send_if_modified(|findings| std::mem::replace(&mut findings.moves, lines) != findings.moves);
    }

    pub(crate) fn set_refused_hosts(&self, hosts: BTreeSet<String>) {
        let hosts = (hosts.len() <= REFUSED_HOSTS_MAX).then_some(hosts);
        self.0.send_if_modified(|findings| {
            std::mem::replace(&mut findings.refused_hosts, hosts) != findings.refused_hosts
        });
    }

    /// Replaces the number of the things with this name, and their problems.
    pub(crate) fn set(&self, things: &'static str, count: usize, problems: Vec<Problem>) {
        self.0.send_if_modified(|findings| {
            let is_same =
                findings.counts.get(things) == Some(&count) && findings.problems.get(things) == Some(&problems);
            findings.counts.insert(things, count);
            findings.problems.insert(things, problems);
            !is_same
        });
    }
}

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(3200)).with_jitter(0.5, 1.0);

/// Reports the failures of a loop, and pauses after each.
pub(crate) struct Retries {
    reporter: Reporter,
    name: String,
    failures: u32,
}

impl Retries {
    pub(crate) fn new(reporter: Reporter, name: impl Into<String>) -> Self {
        Self { reporter, name: name.into(), failures: 0 }
    }

    /// Reports a failure, and waits for up to three seconds.
    pub(crate) async fn failed(&mut self, error: impl Display) {
        let error = shortened(&error.to_string());
        let is_new = self.reporter.0.send_if_modified(|findings| {
            findings.failures.insert(self.name.clone(), error.clone()).as_ref() != Some(&error)
        });
        if is_new {
            tracing::warn!("{}: {error}", self.name);
        }
        let pause = RETRY.pause_after(self.failures, rand::random());
        self.failures += 1;
        sleep(pause).await;
    }

    pub(crate) fn succeeded(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            tracing::info!("{} works again", self.name);
            self.reporter.0.send_modify(|findings| drop(findings.failures.remove(&self.name)));
        }
    }

    /// Repeats an operation until it succeeds.
    pub(crate) async fn until_done<T, F: Future<Output = Result<T, Error>>>(mut self, operation: impl Fn() -> F) -> T {
        loop {
            match operation().await {
                Ok(value) => {
                    self.succeeded();
                    return value;
                }
                Err(error) => self.failed(error).await,
            }
        }
    }
}

/// A loop that was stopped no longer fails.
impl Drop for Retries {
    fn drop(&mut self) {
        if self.failures > 0 {
            self.reporter.0.send_modify(|findings| drop(findings.failures.remove(&self.name)));
        }
    }
}

/// Keeps the ConfigMap current, and creates Events. Never returns.
pub(crate) async fn publish(context: Context, replica: String) {
    let mut receiver = context.reporter.0.subscribe();
    let mut written = None;
    let mut announced = BTreeSet::new();
    loop {
        let findings = receiver.borrow_and_update().clone();
        let problems: BTreeSet<_> = findings.problems.values().flatten().cloned().collect();

        let report = report(&context, &replica, findings, &problems).await;
        if written.as_ref() != Some(&report) {
            let content = json!({"data": {CONFIG_MAP_KEY: json!(report).to_string()}});
            match context.kubernetes.apply(&CONFIG_MAP, &context.settings.own(CONFIG_MAP_SUFFIX), content).await {
                Ok(_) => written = Some(report),
                Err(error) => tracing::debug!("cannot write the status of the controller: {error}"),
            }
        }

        // Each problem gets one Event, and another one only if it disappears and returns.
        announced.retain(|problem| problems.contains(problem));
        let new: Vec<_> = problems.difference(&announced).take(PROBLEMS_MAX).cloned().collect();
        for problem in new {
            announce(&context, &problem).await;
            announced.insert(problem);
        }

        sleep(PAUSE_MIN).await;
        // The servers' leader can change without a new finding.
        let _ = timeout(PAUSE_MAX, receiver.changed()).await;
    }
}

async fn report(context: &Context, replica: &str, findings: Findings, problems: &BTreeSet<Problem>) -> Report {
    let Findings { counts, mut failures, moves, refused_hosts, .. } = findings;
    let raft = async {
        let leader: String = context.servers.read(status::LEADER).await?;
        Ok::<_, Error>((leader, context.servers.read(status::PEERS).await?.len()))
    };
    let (raft_leader, raft_peers) = raft.await.unwrap_or_else(|error| {
        failures.insert("servers".to_owned(), error.to_string());
        Default::default()
    });

    let line =
        |problem: &Problem| format!("{} {}: {}", problem.resource.kind, problem.key, shortened(&problem.message));
    Report {
        controller: replica.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        raft_leader,
        raft_peers,
        counts: counts.into_iter().map(|(things, count)| (things.to_owned(), count)).collect(),
        failures,
        moves,
        refused_hosts,
        problems: problems.iter().take(PROBLEMS_MAX).map(line).collect(),
    }
}

async fn announce(context: &Context, problem: &Problem) {
    let Problem { resource, key, uid, message } = problem;
    tracing::warn!("{} {key}: {}", resource.kind, shortened(message));
    let now = format!("{:.0}", jiff::Timestamp::now());
    let event = json!({
        "metadata": {"generateName": "weft-"},
        "involvedObject": resource.typed(json!({"namespace": key.namespace, "name": key.name, "uid": uid})),
        "type": "Warning", "reason": "Weft", "message": shortened(message), "source": {"component": MANAGER},
        "firstTimestamp": now, "lastTimestamp": now, "count": 1,
    });
    let namespace = if key.namespace.is_empty() { "default" } else { &key.namespace };
    if let Err(error) = context.kubernetes.create(&EVENT, namespace, event).await {
        tracing::debug!("cannot create an Event: {error}");
    }
}
