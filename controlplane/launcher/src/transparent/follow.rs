//! Follows the agent's sidecars, and writes what is wrong with the machine's rules into their metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::select_all;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use weft_client::failure::{Context, Failure};
use weft_client::{Client, encode_segment};
use weft_model::names::WILDCARD;
use weft_model::registration::transparent::RULES_META;

use super::registered::Registered;

/// The interval between queries of the agent, and their timeout.
const EVERY: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a blocking query waits. A service of a new namespace is noticed after that.
const WAIT: Duration = Duration::from_secs(30);

/// The value for the metadata of each sidecar with a fault, by its ID.
pub(super) type Report = BTreeMap<String, &'static str>;

/// `saved` is what the last process knew. The queries begin with the first report, because until then no rule keeps another
/// user from answering in the agent's place.
pub(super) async fn run(
    client: Client,
    saved: Registered,
    found: watch::Sender<Option<Registered>>,
    mut to_report: watch::Receiver<Report>,
) {
    let (mut logged, _) = (None, to_report.changed().await);
    loop {
        let (former, wanted) = (found.borrow().clone().unwrap_or_else(|| saved.clone()), to_report.borrow().clone());
        let ended = timeout(TIMEOUT, round(&client, &former, &found, &wanted)).await;
        let fault = ended.unwrap_or_else(|_| Err(Failure::new("the agent does not answer"))).err();
        // Further lines advise a person at a terminal.
        let fault = fault.and_then(|it| Some(it.to_string().lines().next()?.to_owned()));
        if let Some(fault) = fault.as_ref().filter(|_| fault != logged) {
            tracing::warn!("{fault}");
        }
        logged = fault;
        sleep(EVERY).await;
    }
}

/// Follows which services may not reach the outside, with blocking queries. `*` stands for the mesh.
pub(super) async fn outside(
    client: Client,
    mut reports: watch::Receiver<Report>,
    denied: watch::Sender<Option<BTreeSet<String>>>,
) {
    let (mut has_failed, _) = (false, reports.changed().await);
    loop {
        let round = async {
            let clients = client.clone().with_service_tokens().await?.for_each_namespace()?;
            let of_services =
                clients.iter().map(|client| (client, "/v1/config/service-defaults", Some(r#"Outside == "deny""#)));
            let mut found = BTreeSet::new();
            let mut waits = Vec::new();
            for (client, path, filter) in of_services.chain([(&clients[0], "/v1/config/mesh", None)]) {
                let request = || client.get(path).param_if("filter", filter).param("stale", "");
                let answer = request().send().await.context(path)?;
                let entries = answer.read::<Vec<Value>>().context(path)?;
                let name = |entry: &Value| {
                    Some(entry["Name"].as_str().filter(|_| entry["Kind"] != "mesh").unwrap_or(WILDCARD).to_owned())
                };
                found.extend(entries.iter().filter(|entry| entry["Outside"] == "deny").filter_map(name));
                waits.push(Box::pin(request().param("index", &answer.index().max(1).to_string()).wait(WAIT).send()));
            }
            denied.send_replace(Some(found));
            select_all(waits).await.0.context("a blocking query")
        };
        let fault = round.await.err().map(|fault: Failure| fault.to_string());
        if let Some(fault) = fault.as_ref().and_then(|it| it.lines().next()).filter(|_| !has_failed) {
            tracing::warn!("the rules for UDP stay as they are, because the setting Outside cannot be read: {fault}");
        }
        has_failed = fault.is_some();
        sleep(if has_failed { TIMEOUT } else { EVERY }).await;
    }
}

async fn round(
    client: &Client,
    former: &Registered,
    found: &watch::Sender<Option<Registered>>,
    wanted: &Report,
) -> Result<(), Failure> {
    let client = client.clone().with_service_tokens().await?;
    let mut registered = Registered::read(&client, former).await?;
    let mut outdated = Vec::new();
    if registered.sidecars.len() < former.sidecars.len() && client.awaits_restore().await {
        return Err(Failure::new("the sidecars stay as they are, because the cluster waits for its snapshot"));
    }
    for sidecar in &mut registered.sidecars {
        if sidecar.reported.take().as_deref() != wanted.get(&sidecar.id).copied() && sidecar.outbound_port.is_some() {
            outdated.push((sidecar.id.clone(), sidecar.service.clone()));
        }
    }
    found.send_replace(Some(registered));
    let key = format!("/Meta/{RULES_META}");
    let mut outcome = Ok(());
    for (id, service) in outdated {
        let patch = wanted.get(&id).map_or_else(|| json!({"Remove": [key]}), |value| json!({"Set": [[key, value]]}));
        let reporting = async {
            let client = client.for_service(service.as_str())?;
            let request = client.put(format!("/v1/agent/service/patch/{}", encode_segment(&id))).json(patch);
            request.send().await.context(format!("cannot report the state of the rules for {id}"))
        };
        outcome = outcome.and(reporting.await.map(drop));
    }
    outcome
}
