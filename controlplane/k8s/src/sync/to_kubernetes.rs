//! The loop that gives the services of the catalog a Service in Kubernetes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::{Error, encode, unless};
use crate::kubernetes::resource::{NAMESPACE, SERVICE};
use crate::kubernetes::watch::in_namespace;
use crate::kubernetes::{Key, Object};
use crate::names::{CLUSTER_META, SYNCED_LABEL, is_label};
use crate::pod::annotations;
use crate::report::Problem;
use crate::settings::Settings;

/// The pause between two reads of the catalog. A blocking query would return for each change of a pod.
const PAUSE: Duration = Duration::from_secs(2);
/// The servers look at all instances for a read, so the pause is also at least this many times as long as a round.
const PAUSE_PER_ROUND: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A row of `/v1/internal/ui/services`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Summary {
    name: String,
    kind: String,
    connected_with_proxy: bool,
    connected_with_gateway: bool,
    connect_native: bool,
}

/// The Service of a service of the catalog.
fn copy(settings: &Settings, summary: &Summary) -> Value {
    let mut service = json!({"metadata": {"labels": {SYNCED_LABEL: settings.owner()}}});
    if summary.connected_with_proxy || summary.connected_with_gateway || summary.connect_native {
        // Sidecars send the connections to this Service's address into the mesh, whatever their port.
        service["metadata"]["annotations"] = json!({annotations::SERVICE: summary.name});
        service["spec"] = json!({"type": "ClusterIP", "ports": [{"name": "mesh", "port": 80}]});
    } else {
        service["spec"] = json!({"type": "ExternalName", "externalName": format!("{}.service.{}", summary.name, settings.sync.domain)});
    }
    service
}

fn is_current(stored: &Object, wanted: &Value) -> bool {
    stored.annotation(annotations::SERVICE) == wanted["metadata"]["annotations"][annotations::SERVICE].as_str()
        && ["type", "externalName"].iter().all(|field| stored.spec[field] == wanted["spec"][field])
}

/// Copies the services. With the sync turned off, the loop removes the copies that it has made before. Never returns.
pub(crate) async fn run(context: Context, cluster: watch::Receiver<Cluster>) {
    loop {
        let start = Instant::now();
        context.retries("sync to Kubernetes").until_done(|| round(&context, &cluster)).await;
        if !context.settings.sync.to_kubernetes {
            return std::future::pending().await;
        }
        tokio::time::sleep((start.elapsed() * PAUSE_PER_ROUND).clamp(PAUSE, PAUSE_MAX)).await;
    }
}

async fn round(context: &Context, cluster: &watch::Receiver<Cluster>) -> Result<(), Error> {
    let Context { settings, kubernetes, .. } = context;
    let mut summaries = Vec::<Summary>::new();
    if settings.sync.to_kubernetes {
        let filter = format!("Node.Meta[{CLUSTER_META:?}] != {:?}", settings.cluster);
        summaries = context.servers.get(&format!("/v1/internal/ui/services?filter={}", encode(&filter))).await?;
    }
    let (cluster, namespace) = (cluster.borrow().clone(), &settings.sync.write_namespace);
    let (mut wanted, mut problems) = (BTreeMap::new(), Vec::new());
    for summary in summaries.iter().filter(|summary| summary.kind.is_empty() && summary.name != "consul") {
        let key = Key::new(namespace, &format!("{}{}", settings.sync.kubernetes_prefix, summary.name));
        let is_foreign =
            cluster.get(&SERVICE, &key).is_some_and(|it| it.label(SYNCED_LABEL) != Some(&settings.owner()));
        if !is_label(&key.name) {
            let why = format!(
                "the service {:?} is not copied, because {:?} cannot be the name of a Service",
                summary.name, key.name
            );
            problems.extend(cluster.namespace(namespace).map(|namespace| Problem::of(NAMESPACE, namespace, why)));
        } else if !is_foreign {
            wanted.insert(key, copy(settings, summary));
        }
    }
    let (count, services) = (wanted.len(), cluster.table(&SERVICE));
    // A conflict means that the watch has not shown a change yet. The next round sees it.
    for (key, stored) in
        in_namespace(&services, namespace).filter(|(_, it)| it.label(SYNCED_LABEL) == Some(&settings.owner()))
    {
        if wanted.get(key).is_some_and(|wanted| is_current(stored, wanted)) {
            wanted.remove(key);
        } else {
            unless(StatusCode::CONFLICT, kubernetes.delete(&SERVICE, stored).await)?;
        }
    }
    let mut outcome = Ok(());
    for (key, mut service) in wanted {
        service["metadata"]["name"] = json!(key.name);
        outcome =
            outcome.and(unless(StatusCode::CONFLICT, kubernetes.create(&SERVICE, namespace, service).await).map(drop));
    }
    if settings.sync.to_kubernetes {
        context.reporter.set("services copied to Kubernetes", count, problems);
    }
    outcome
}
