//! The background tasks that talk to the agent: they follow its sidecars and the cluster's settings, and report what the machine
//! has observed. A fault is also written into the sidecar's metadata, where lint and released programs read it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weft_client::Client;
use weft_client::failure::{Context, Failure};
use weft_endpoints::{agent, catalog, config, machine, options};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::registration::transparent::{MachineFault, RULES_META};
use weft_policy::machine_settings::MachineSettings;
use weft_policy::status::{Code, Observation};
use weft_policy::verify::listeners::ListenerGroup;

use super::machine::UdpPorts;
use super::published::Published;
use super::registered::{Registered, Sidecar};
use super::self_registration::Selection;
use super::withheld::Phase;
use crate::agent_changes::{AgentChanges, PAUSE_MIN};

const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after the egress settings could not be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a blocking query waits. A service in a new namespace is noticed only after that.
const BLOCKING_WAIT: Duration = Duration::from_secs(30);

/// How often unchanged observations are repeated. The agent forgets them after eight seconds.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(3);

/// What the machine has observed in one round.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Report {
    /// The fault of each sidecar that has one, by its ID.
    pub(super) faults: BTreeMap<String, MachineFault>,
    pub(super) udp_ports: UdpPorts,
    pub(super) listeners: Vec<ListenerGroup>,
    /// See [`super::State::gaps`].
    pub(super) gaps: Vec<String>,
    /// `None` while `weft transparent enable` decides which services get added sidecars.
    pub(super) self_registering: Option<Selection>,
}

/// The handle of the tasks, which stop when it is dropped.
pub(super) struct Follower {
    registered: watch::Receiver<Option<Registered>>,
    outside_denied: watch::Receiver<Option<BTreeSet<String>>>,
    cluster_settings: watch::Receiver<Option<MachineSettings>>,
    report: watch::Sender<Report>,
    _tasks: JoinSet<()>,
}

impl Follower {
    /// Starts the tasks. `saved` is what the previous process knew.
    ///
    /// They wait for the first [`Self::report`], because until then no rule keeps another user from posing as the agent.
    pub(super) fn start(client: Client, state_dir: PathBuf, saved: Registered, changed: Arc<Notify>) -> Self {
        let (registered_sender, registered) = Published::new(None, Arc::clone(&changed));
        let (denied_sender, outside_denied) = Published::new(None, Arc::clone(&changed));
        let (settings_sender, cluster_settings) = Published::new(None, changed);
        let (report, reports) = watch::channel(Report::default());

        let mut tasks = JoinSet::new();
        weft_tasks::spawn_in(&mut tasks, follow_egress(client.clone(), reports.clone(), denied_sender));
        weft_tasks::spawn_in(&mut tasks, follow_settings(client.clone(), reports.clone(), settings_sender));
        weft_tasks::spawn_in(&mut tasks, send_observations(client.clone(), reports.clone(), registered.clone()));
        weft_tasks::spawn_in(&mut tasks, follow_sidecars(client, state_dir, saved, reports, registered_sender));
        Self { registered, outside_denied, cluster_settings, report, _tasks: tasks }
    }

    /// The agent's sidecars; `None` until it has answered.
    pub(super) fn registered(&self) -> Option<Registered> {
        self.registered.borrow().clone()
    }

    /// The services whose egress is denied, with `*` for the whole mesh; `None` until the agent has answered.
    pub(super) fn outside_denied(&self) -> Option<BTreeSet<String>> {
        self.outside_denied.borrow().clone()
    }

    /// `None` until the servers have answered, which those of version 0.4 never do.
    pub(super) fn cluster_settings(&self) -> Option<MachineSettings> {
        *self.cluster_settings.borrow()
    }

    /// Sets what the agent is told.
    pub(super) fn report(&self, report: Report) {
        self.report.send_replace(report);
    }

    /// Confirms that the last report still holds.
    pub(super) fn repeat(&self) {
        self.report.send_modify(|_| {});
    }
}

/// Calls [`sync_sidecars`] whenever the agent or the report has changed, and until it succeeds. An error is
/// logged unless the previous round had the same one.
async fn follow_sidecars(
    client: Client,
    state_dir: PathBuf,
    saved: Registered,
    mut reports: watch::Receiver<Report>,
    published: Published<Option<Registered>>,
) {
    // Wait for the first report, which means that the nftables rules protect the agent's ports.
    let _ = reports.changed().await;

    let mut changes = AgentChanges::watch(client.clone());
    let mut previous_error = None;
    loop {
        let previous = published.get().unwrap_or_else(|| saved.clone());
        let report = reports.borrow().clone();
        let syncing = sync_sidecars(&client, &state_dir, &previous, &report, &published);
        let error = match timeout(POLL_TIMEOUT, syncing).await {
            Ok(Ok(())) => None,
            Ok(Err(failure)) => first_line(&failure),
            Err(_) => Some("the agent does not answer".to_owned()),
        };

        if error != previous_error
            && let Some(error) = &error
        {
            tracing::warn!("{error}");
        }
        previous_error = error;

        sleep(PAUSE_MIN).await;
        if previous_error.is_none() {
            tokio::select! {
                () = changes.next() => {}
                _ = reports.wait_for(|new| new.faults != report.faults || new.self_registering != report.self_registering) => {}
            }
        }
    }
}

/// Reads and publishes the agent's sidecars, adds the missing ones, and corrects the metadata of those that disagree
/// with `report`.
///
/// `report` lists the sidecars that are not in the mesh, or recently were not. If there are fewer sidecars than
/// before while the cluster waits for a snapshot restore, this fails and publishes nothing.
async fn sync_sidecars(
    client: &Client,
    state_dir: &Path,
    previous: &Registered,
    report: &Report,
    published: &Published<Option<Registered>>,
) -> Result<(), Failure> {
    let client = client.clone().with_service_tokens().await?;
    let mut registered = Registered::read(&client, previous).await?;
    if registered.sidecars.len() < previous.sidecars.len() && client.awaits_restore().await {
        return Err(Failure::new("the sidecars stay as they are, because the cluster waits for its snapshot"));
    }

    let mut outdated = Vec::new();
    for sidecar in &mut registered.sidecars {
        // The reported value is taken out, so that it does not become part of the machine's state.
        let reported = sidecar.reported.take();
        let wanted = report.faults.get(&sidecar.id).map(|fault| fault.as_str());
        if sidecar.is_transparent() && !sidecar.is_container && reported.as_deref() != wanted {
            outdated.push(sidecar.clone());
        }
    }
    published.set(Some(registered.clone()));

    // `enable` may have begun since the report, and the sidecars that it has just added have no owner yet.
    let is_moving = Phase::Moving.is_active(state_dir);

    // Try every sidecar, and return the first error.
    let mut result = Ok(());
    if !is_moving && let Some(selection) = &report.self_registering {
        result = registered.add_sidecars(&client, selection).await;
    }
    for sidecar in outdated {
        let patched = patch_metadata(&client, &sidecar, report.faults.get(&sidecar.id).copied()).await;
        result = result.and(patched);
    }
    result
}

/// Sends the observations about the machine and each sidecar to the agent. Each round needs a new report, so a stuck machine falls silent.
async fn send_observations(
    client: Client,
    mut reports: watch::Receiver<Report>,
    registered: watch::Receiver<Option<Registered>>,
) {
    let mut sent = None;
    let mut due = Instant::now();
    while reports.changed().await.is_ok() {
        let report = reports.borrow_and_update().clone();
        let mut sidecars = registered.borrow().as_ref().map(|all| all.sidecars.clone()).unwrap_or_default();
        sidecars.retain(Sidecar::is_transparent);

        let current = Some((report.clone(), Vec::from_iter(sidecars.iter().map(|sidecar| sidecar.id.clone()))));
        if current == sent && Instant::now() < due {
            continue;
        }
        sent = current;
        due = Instant::now() + OBSERVE_INTERVAL;

        let Ok(client) = client.clone().with_service_tokens().await else { continue };

        // The servers show an observation that does not arrive as unknown.
        let gaps = (!report.gaps.is_empty()).then(|| report.gaps.join("; "));
        let of_machine =
            vec![Observation::of_agent(Code::WorkloadsCovered, gaps), Observation::of_listeners(report.listeners)];
        drop(client.call(machine::OBSERVE_MACHINE).body(&of_machine).timeout(POLL_TIMEOUT).send().await);

        for sidecar in sidecars {
            let Ok(client) = client.for_service(sidecar.service.as_str()) else { continue };
            let mut observations = Observation::of_machine(report.faults.get(&sidecar.id).copied()).to_vec();
            observations.extend(report.udp_ports.get(&sidecar.id).map(Observation::of_udp_ports));
            drop(client.call(machine::OBSERVE.at(&sidecar.id)).body(&observations).timeout(POLL_TIMEOUT).send().await);
        }
    }
}

/// Sets or clears the fault in a sidecar's metadata.
async fn patch_metadata(client: &Client, sidecar: &Sidecar, fault: Option<MachineFault>) -> Result<(), Failure> {
    let key = format!("/Meta/{RULES_META}");
    let patch = match fault {
        Some(fault) => json!({"Set": [[key, fault.as_str()]]}),
        None => json!({"Remove": [key]}),
    };

    let client = client.for_service(sidecar.service.as_str())?;
    let request = client.call(agent::PATCH_SERVICE.at(&sidecar.id)).json(patch);
    request.send().await.context(format!("cannot report the state of the rules for {}", sidecar.id))?;
    Ok(())
}

/// Publishes each change of the cluster's settings. After an error, the last ones stay.
async fn follow_settings(
    client: Client,
    mut reports: watch::Receiver<Report>,
    published: Published<Option<MachineSettings>>,
) {
    // The first report means that the rules guard the agent's ports.
    let _ = reports.changed().await;

    let mut index = 0;
    loop {
        let request = client.call(machine::SETTINGS).option(&options::STALE, &true);
        let answer = request.blocking(index, BLOCKING_WAIT).send().await.ok();
        let Some((settings, answer)) = answer.and_then(|answer| Some((answer.read().ok()?, answer))) else {
            index = 0;
            sleep(RETRY_INTERVAL).await;
            continue;
        };

        published.set(Some(settings));
        // A query with index 0 would not block.
        index = answer.index().max(1);
        sleep(PAUSE_MIN).await;
    }
}

/// Calls [`publish_egress_and_wait`] forever. Only the first of a series of errors is logged.
async fn follow_egress(
    client: Client,
    mut reports: watch::Receiver<Report>,
    published: Published<Option<BTreeSet<String>>>,
) {
    // The first report means that the rules guard the agent's ports.
    let _ = reports.changed().await;

    let mut is_failing = false;
    loop {
        let result = publish_egress_and_wait(&client, &published).await;
        if !is_failing
            && let Err(failure) = &result
            && let Some(error) = first_line(failure)
        {
            tracing::warn!("the rules for UDP stay as they are, because the setting Outside cannot be read: {error}");
        }
        is_failing = result.is_err();

        sleep(if is_failing { RETRY_INTERVAL } else { PAUSE_MIN }).await;
    }
}

/// A query for config entries that can deny egress.
struct EgressQuery<'a> {
    client: &'a Client,
    kind: Kind,
    filter: &'static str,
}

/// Publishes the services whose egress is denied, and then waits until the config entries may have changed.
///
/// If the `mesh` entry denies egress, the set contains `*`.
async fn publish_egress_and_wait(
    client: &Client,
    published: &Published<Option<BTreeSet<String>>>,
) -> Result<(), Failure> {
    // Each namespace has its own service defaults, but there is only one mesh entry.
    let clients = client.clone().with_service_tokens().await?.for_each_namespace()?;
    let mut queries = Vec::new();
    for client in &clients {
        queries.push(EgressQuery { client, kind: Kind::ServiceDefaults, filter: r#"Outside == "deny""# });
    }
    queries.push(EgressQuery { client: &clients[0], kind: Kind::Mesh, filter: "" });

    let mut denied = BTreeSet::new();
    let mut blocking_queries = Vec::new();
    for EgressQuery { client, kind, filter } in queries {
        let target = || config::LIST.at(kind.as_str()).with(&catalog::Filtered { filter: filter.to_owned() });
        let request = || client.call(target()).option(&options::STALE, &true);
        let answer = request().send().await.context(target().path)?;
        let entries: Vec<Value> = answer.read_as().context(target().path)?;
        denied.extend(entries.iter().filter_map(denied_service).map(str::to_owned));

        // A query with index 0 would not block.
        blocking_queries.push(Box::pin(request().blocking(answer.index().max(1), BLOCKING_WAIT).send()));
    }
    published.set(Some(denied));

    let (first_answer, ..) = select_all(blocking_queries).await;
    first_answer.context("a blocking query")?;
    Ok(())
}

/// The service whose egress a config entry denies, or `*` for the mesh entry.
fn denied_service(entry: &Value) -> Option<&str> {
    if entry["Outside"] != "deny" {
        return None;
    }
    if entry["Kind"] == "mesh" {
        return Some(WILDCARD);
    }
    Some(entry["Name"].as_str().unwrap_or(WILDCARD))
}

/// The part of an error that belongs in the log. Further lines are advice for a person at a terminal.
fn first_line(failure: &Failure) -> Option<String> {
    failure.to_string().lines().next().map(str::to_owned)
}
