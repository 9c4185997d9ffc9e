//! Follows the agent's sidecars, and writes what is wrong with the machine's rules into their metadata.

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

/// `saved` is what the last process knew. The queries begin with the first report, because until then no rule keeps another
/// user from answering in the agent's place.
pub(super) async fn run(
    client: Client,
    saved: Registered,
    found: watch::Sender<Option<Registered>>,
    mut to_report: watch::Receiver<Option<&'static str>>,
) {
    let (mut logged, _) = (None, to_report.changed().await);
    loop {
        let (former, wanted) = (found.borrow().clone().unwrap_or_else(|| saved.clone()), *to_report.borrow());
        let ended = timeout(TIMEOUT, round(&client, &former, &found, wanted)).await;
        let fault =
            ended.unwrap_or_else(|_| Err(Failure::new("the agent does not answer"))).err().map(|it| it.to_string());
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
    wanted: Option<&str>,
) -> Result<(), Failure> {
    let client = client.clone().with_service_tokens().await?;
    let (mut registered, mut outdated) = (Registered::read(&client, former).await?, Vec::new());
    for sidecar in &mut registered.sidecars {
        if sidecar.reported.take().as_deref() != wanted && sidecar.outbound_port.is_some() {
            outdated.push((sidecar.id.clone(), sidecar.service.clone()));
        }
    }
    found.send_replace(Some(registered));
    let key = format!("/Meta/{RULES_META}");
    let patch = wanted.map_or_else(|| json!({"Remove": [key]}), |value| json!({"Set": [[key, value]]}));
    for (id, service) in outdated {
        let client = client.for_service(service.as_str())?;
        let request = client.put(format!("/v1/agent/service/patch/{}", encode_segment(&id))).json(patch.clone());
        request.send().await.context(format!("cannot report the state of the rules for {id}"))?;
    }
    Ok(())
}
