//! The loop that gives the services of the catalog a Service in Kubernetes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use weft_model::names::namespace::{DEFAULT, split};

use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::{Error, encode, unless};
use crate::kubernetes::resource::{NAMESPACE, SERVICE};
use crate::kubernetes::watch::in_namespace;
use crate::kubernetes::writes::Writes;
use crate::kubernetes::{Key, Kubernetes, Object};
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
        let host = match split(&summary.name) {
            (DEFAULT, name) => format!("{name}.service.{}", settings.sync.domain),
            (namespace, name) => format!("{name}.service.{namespace}.ns.{}", settings.sync.domain),
        };
        service["spec"] = json!({"type": "ExternalName", "externalName": host});
    }
    service
}

/// The name of the copy of a service. It is invalid if it could also be that of a service in another namespace.
fn copied_name(service: &str) -> String {
    match split(service) {
        (namespace, name) if namespace != DEFAULT && !service.contains("--") => format!("{name}--{namespace}"),
        _ => service.to_owned(),
    }
}

fn is_current(stored: &Object, wanted: &Value) -> bool {
    stored.annotation(annotations::SERVICE) == wanted["metadata"]["annotations"][annotations::SERVICE].as_str()
        && ["type", "externalName"].iter().all(|field| stored.spec[field] == wanted["spec"][field])
}

/// Copies the services. With the sync turned off, the loop removes the copies that it has made before. Never returns.
pub(crate) async fn run(context: Context, cluster: watch::Receiver<Cluster>) {
    let mut retries = context.retries("sync to Kubernetes");
    let mut writes = Writes::default();
    loop {
        let start = Instant::now();
        while let Err(error) = round(&context, &cluster, &mut writes).await {
            retries.failed(error).await;
        }
        retries.succeeded();
        if !context.settings.sync.to_kubernetes && writes.next_round().is_none() {
            return std::future::pending().await;
        }
        tokio::time::sleep((start.elapsed() * PAUSE_PER_ROUND).clamp(PAUSE, PAUSE_MAX)).await;
    }
}

async fn round(
    context: &Context,
    cluster: &watch::Receiver<Cluster>,
    writes: &mut Writes<Key, ()>,
) -> Result<(), Error> {
    let Context { settings, kubernetes, .. } = context;
    let mut summaries = Vec::<Summary>::new();
    if settings.sync.to_kubernetes {
        let filter = format!("Node.Meta[{CLUSTER_META:?}] != {:?}", settings.cluster);
        summaries = context.servers.get(&format!("/v1/internal/ui/services?filter={}", encode(&filter))).await?;
    }
    let (cluster, namespace) = (cluster.borrow().clone(), &settings.sync.write_namespace);
    let mut wanted = BTreeMap::new();
    let mut problems = Vec::new();
    // A service of `default` keeps its copy if that of another one would have the same name.
    summaries.sort_by_key(|summary| split(&summary.name).0 != DEFAULT);
    for summary in summaries.iter().filter(|summary| summary.kind.is_empty() && summary.name != "consul") {
        let key = Key::new(namespace, &format!("{}{}", settings.sync.kubernetes_prefix, copied_name(&summary.name)));
        let is_foreign =
            cluster.get(&SERVICE, &key).is_some_and(|it| it.label(SYNCED_LABEL) != Some(&settings.owner()));
        if !is_label(&key.name) {
            let why = format!(
                "the service {:?} is not copied, because {:?} cannot be the name of a Service",
                summary.name, key.name
            );
            problems.extend(cluster.namespace(namespace).map(|namespace| Problem::of(NAMESPACE, namespace, why)));
        } else if !is_foreign {
            wanted.entry(key).or_insert_with(|| copy(settings, summary));
        }
    }
    let count = wanted.len();
    let services = cluster.table(&SERVICE);
    let mut changes = Vec::new();
    for (key, stored) in
        in_namespace(&services, namespace).filter(|(_, it)| it.label(SYNCED_LABEL) == Some(&settings.owner()))
    {
        let wanted = wanted.remove(key);
        if wanted.as_ref().is_none_or(|wanted| !is_current(stored, wanted)) {
            changes.push((key.clone(), replace(kubernetes.clone(), key.clone(), Some(stored.clone()), wanted)));
        }
    }
    changes
        .extend(wanted.into_iter().map(|(key, new)| (key.clone(), replace(kubernetes.clone(), key, None, Some(new)))));
    writes.run(changes).await;
    let mut failed = writes.outcomes().filter_map(|(key, outcome)| Some((key, outcome?.as_ref().err()?)));
    if !settings.sync.to_kubernetes {
        return failed.next().map_or(Ok(()), |(_, error)| Err(error.clone()));
    }
    problems.extend(failed.filter_map(|(key, error)| {
        Some(Problem::of(
            NAMESPACE,
            cluster.namespace(namespace)?,
            format!("the Service {key} is not written: {error}"),
        ))
    }));
    context.reporter.set("services copied to Kubernetes", count, problems);
    Ok(())
}

/// A conflict means that the watch has not shown a change yet. The next round sees it.
async fn replace(kubernetes: Kubernetes, key: Key, stored: Option<Object>, wanted: Option<Value>) -> Result<(), Error> {
    if let Some(stored) = stored {
        unless(StatusCode::CONFLICT, kubernetes.delete(&SERVICE, &stored).await)?;
    }
    let Some(mut service) = wanted else { return Ok(()) };
    service["metadata"]["name"] = json!(key.name);
    unless(StatusCode::CONFLICT, kubernetes.create(&SERVICE, &key.namespace, service).await).map(drop)
}
