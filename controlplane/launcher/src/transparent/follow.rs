//! Follows the agent's sidecars, and writes what is wrong with the machine's rules into their metadata.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use weft_client::failure::{Context, Failure};
use weft_client::{Client, encode_segment};
use weft_model::registration::transparent::RULES_META;

use super::registered::Registered;

/// The interval between queries of the agent, and their timeout.
const EVERY: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);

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

async fn round(
    client: &Client,
    former: &Registered,
    found: &watch::Sender<Option<Registered>>,
    wanted: &Report,
) -> Result<(), Failure> {
    let client = client.clone().with_service_tokens().await?;
    let (mut registered, mut outdated) = (Registered::read(&client, former).await?, Vec::new());
    for sidecar in &mut registered.sidecars {
        if sidecar.reported.take().as_deref() != wanted.get(&sidecar.id).copied() && sidecar.outbound_port.is_some() {
            outdated.push((sidecar.id.clone(), sidecar.service.clone()));
        }
    }
    found.send_replace(Some(registered));
    let (key, mut outcome) = (format!("/Meta/{RULES_META}"), Ok(()));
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
