//! The pods whose tokens an operator has deleted or revoked. A ConfigMap lists them for as long as they exist, so that they
//! stay locked out even after the servers have lost their data.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::Error;
use crate::kubernetes::resource::CONFIG_MAP;
use crate::pod::NodeState;
use crate::resync::Epoch;

const CONFIG_MAP_SUFFIX: &str = "withdrawn-tokens";
/// The key with the UIDs of the pods, one in each line.
const KEY: &str = "pods";

const PAUSE: Duration = Duration::from_secs(20);
/// A pod that logs in again has no token for a moment.
const LOGIN_TIME: Duration = Duration::from_secs(3);
/// The list of revocations comes from the primary datacenter, whose outage must not delay a recovery.
const REVOCATIONS_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn read(context: &Context) -> Result<BTreeSet<String>, Error> {
    let stored = context.kubernetes.get(&CONFIG_MAP, &context.settings.own(CONFIG_MAP_SUFFIX)).await?;
    Ok(stored.unwrap_or_default().config_value(KEY).lines().map(str::to_owned).collect())
}

/// Keeps the list current. Never returns.
pub(crate) async fn record(context: &Context, cluster: &watch::Receiver<Cluster>, epoch: Epoch) {
    if context.pod_token_key.is_none() || !context.settings.inject.enabled {
        return std::future::pending().await;
    }

    let mut retries = context.retries("search for withdrawn tokens");
    let mut with_token = BTreeSet::new();
    loop {
        match round(context, cluster, epoch, &with_token).await {
            Ok(now) => {
                with_token = now;
                retries.succeeded();
                sleep(PAUSE).await;
            }
            Err(error) => retries.failed(error).await,
        }
    }
}

/// Records the running pods that have lost the token which they had `before`. Returns the pods that have one now.
async fn round(
    context: &Context,
    cluster: &watch::Receiver<Cluster>,
    epoch: Epoch,
    before: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let mut now = super::list(context).await?;
    let has_candidates = !without_token(&cluster.borrow(), before, &now).is_empty();
    if has_candidates {
        sleep(LOGIN_TIME).await;
        now.extend(super::list(context).await?);
    }

    // A restore removes tokens too.
    if epoch.is_current(context).await? {
        let cluster = cluster.borrow().clone();
        update(context, &cluster, without_token(&cluster, before, &now)).await?;
    }
    Ok(now)
}

fn without_token(cluster: &Cluster, before: &BTreeSet<String>, now: &BTreeSet<String>) -> BTreeSet<String> {
    // The controller itself deletes the token of a pod that ends, or that leaves the mesh and may be joining again.
    let running =
        cluster.pods.values().filter(|pod| !pod.has_ended && pod.node_state().is_none_or(NodeState::gets_calls));
    running.map(|pod| &pod.uid).filter(|uid| before.contains(*uid) && !now.contains(*uid)).cloned().collect()
}

/// Adds the `deleted` and the revoked tokens to the list, drops the pods that are gone, and returns the result.
pub(super) async fn update(
    context: &Context,
    cluster: &Cluster,
    deleted: BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let stored = read(context).await?;
    let revoked = revoked(context).await;

    let mut wanted = deleted;
    for pod in cluster.pods.values() {
        if stored.contains(&pod.uid) || revoked.contains(&pod.uid) {
            wanted.insert(pod.uid.clone());
        }
    }

    if wanted != stored {
        let lines = Vec::from_iter(wanted.iter().map(String::as_str)).join("\n");
        let content = json!({"metadata": {"labels": {"app.kubernetes.io/name": "weft"}}, "data": {KEY: lines}});
        context.kubernetes.apply(&CONFIG_MAP, &context.settings.own(CONFIG_MAP_SUFFIX), content).await?;
    }
    Ok(wanted)
}

/// The accessor IDs of the revoked tokens. Without an answer there are none: proxies refuse their certificates anyway.
async fn revoked(context: &Context) -> BTreeSet<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Answer {
        revocations: Vec<Row>,
    }

    #[derive(Deserialize)]
    struct Row {
        #[serde(rename = "AccessorID")]
        accessor: Option<String>,
    }

    let request = context.servers.get::<Answer>("/v1/weft/ca/revocations?roots");
    let Ok(Ok(answer)) = timeout(REVOCATIONS_TIMEOUT, request).await else { return BTreeSet::new() };
    answer.revocations.into_iter().filter_map(|row| row.accessor).collect()
}
