//! The loop that gives running pods a proxy of their node, and takes it away again.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::{Error, unless};
use crate::kubernetes::api::PodObject;
use crate::kubernetes::resource::{NAMESPACE, POD};
use crate::kubernetes::{Key, Labels, Object};
use crate::names::INJECTED_LABEL;
use crate::openings::{Opening, is_permissive};
use crate::pod::annotations::{self, Annotations, with_defaults};
use crate::pod::injection::{Surroundings, enrol};
use crate::pod::{NodeState, Pod};
use crate::report::Problem;
use crate::settings::Settings;

/// The pause between two searches for pods without a proxy, which only a failure of the webhook or a removed label leaves.
const SEARCH_PAUSE: Duration = Duration::from_secs(30);
/// The time in which the callers of a leaving pod change to plain text.
const LEAVING: Duration = Duration::from_secs(3);

/// Adds running pods to the mesh and removes them, with proxies that the agents of their nodes run. Idles forever if
/// node proxies are turned off, and otherwise returns when the watches have ended.
pub(crate) async fn run(context: Context, mut cluster: watch::Receiver<Cluster>) {
    if !context.settings.inject.node_proxies {
        return std::future::pending().await;
    }

    let mut retries = context.retries("enrolment of running pods");
    let mut leaving = BTreeMap::new();
    // The cluster and the time of the last search for pods without a proxy.
    let mut searched = None::<(Cluster, Instant)>;
    loop {
        let current = cluster.borrow_and_update().clone();
        let round = async {
            let is_search_due = searched
                .as_ref()
                .is_none_or(|(previous, at)| current.differs(previous, [&NAMESPACE]) || at.elapsed() > SEARCH_PAUSE);
            if is_search_due {
                add_pods(&context, &current).await?;
                searched = Some((current.clone(), Instant::now()));
            }
            remove_pods(&context, &current, &mut leaving).await
        };
        match round.await {
            Ok(()) => retries.succeeded(),
            Err(error) => retries.failed(error).await,
        }

        // Each round looks at all pods, so even a busy cluster gets a pause between rounds.
        sleep(Duration::from_millis(250)).await;
        if matches!(timeout(Duration::from_secs(1), cluster.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

/// Enrols the pods without a proxy in all namespaces that use node proxies, and reports those that cannot join.
async fn add_pods(context: &Context, cluster: &Cluster) -> Result<(), Error> {
    let Context { settings, kubernetes, .. } = context;
    let mut problems = Vec::new();
    for namespace in cluster.namespaces.values() {
        if !settings.is_in_mesh(namespace) || !settings.has_node_proxies(namespace) {
            continue;
        }

        for object in kubernetes.list(&POD, namespace.name(), &format!("!{INJECTED_LABEL}")).await? {
            let pod: PodObject = object.to_typed();
            if !pod.is_active() {
                continue;
            }

            let account = cluster.account(&Key::new(namespace.name(), pod.spec.account()));
            let around = Surroundings { settings, namespace, account, controller_ca: "" };
            let refused = match enrol(object, around).map(|injection| injection.pod) {
                Ok(Some(enrolled)) => refusal(patch_differences(context, &pod, &enrolled).await)?,
                Ok(None) => None,
                Err(why) => Some(why),
            };
            if let Some(why) = refused {
                problems.push(Problem::of(POD, &pod, format!("the pod gets no proxy: {why}")));
            }
        }
    }

    context.reporter.set("pods that cannot join", problems.len(), problems);
    Ok(())
}

/// Writes only the labels and annotations that differ. Others change the labels of a pod too, such as those that name
/// the primary of a database.
async fn patch_differences(context: &Context, pod: &PodObject, wanted: &Object) -> Result<(), Error> {
    let labels = difference(pod.labels(), wanted.labels());
    let annotations = difference(pod.annotations(), wanted.annotations());
    patch(context, &pod.key(), pod.uid(), json!({"labels": labels, "annotations": annotations})).await
}

/// The merge patch from one map to another.
fn difference(old: &Labels, new: &Labels) -> Value {
    let changed = old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key));
    changed.map(|key| (key.clone(), json!(new.get(key)))).collect()
}

/// The webhook of another product may refuse the change of one pod, which must not stop the others.
fn refusal(outcome: Result<(), Error>) -> Result<Option<String>, Error> {
    match outcome {
        Err(error) if error.is_refusal() => Ok(Some(error.to_string())),
        other => other.map(|()| None),
    }
}

/// Moves the pods that should lose their node proxy to `Leaving`, and after a grace period to `Left`. `leaving` has the
/// time at which this process first saw each pod in that state, by UID.
///
/// While a pod is `Leaving`, its callers switch to plain text. At `Left`, its node removes the rules and the proxy.
async fn remove_pods(
    context: &Context,
    cluster: &Cluster,
    leaving: &mut BTreeMap<String, Instant>,
) -> Result<(), Error> {
    let former = std::mem::take(leaving);
    let mut problems = BTreeMap::new();
    for (key, pod) in &cluster.pods {
        // The watch of namespaces may be behind that of pods.
        let Some(namespace) = cluster.namespace(&key.namespace) else { continue };
        let mut report = |why: String| drop(problems.insert(namespace.name(), Problem::of(NAMESPACE, namespace, why)));

        let next = match pod.node_state() {
            Some(NodeState::Leaving) => {
                let since = former.get(&pod.uid).copied().unwrap_or_else(Instant::now);
                leaving.insert(pod.uid.clone(), since);
                if since.elapsed() < LEAVING {
                    continue;
                }
                NodeState::Left
            }
            Some(NodeState::Left) | None => continue,
            Some(NodeState::Joining | NodeState::OlderConnections | NodeState::Joined) => {
                match leaves(&context.settings, namespace, pod) {
                    Ok(true) => NodeState::Leaving,
                    Ok(false) => continue,
                    // The pod should leave, but keeps its proxy because its namespace requires mutual TLS.
                    Err(why) => {
                        report(why);
                        continue;
                    }
                }
            }
        };

        let patched = patch(context, key, &pod.uid, json!({"annotations": {annotations::NODE_STATE: next}})).await;
        if let Some(why) = refusal(patched)? {
            report(format!("the pod {} cannot leave the mesh: {why}", key.name));
        }
    }

    context.reporter.set("namespaces whose pods cannot leave", problems.len(), problems.into_values().collect());
    Ok(())
}

/// Whether a pod loses its proxy. The error says why it keeps it: a lost label must not open a closed namespace.
pub(crate) fn leaves(settings: &Settings, namespace: &Object, pod: &Pod) -> Result<bool, String> {
    let defaults = with_defaults(&BTreeMap::new(), namespace.annotations(), &settings.inject.defaults);
    let own = pod.workload.as_ref().ok().and_then(|workload| workload.wants_proxy);
    let is_wanted = own.or_else(|| Annotations(&defaults).switch(annotations::INJECT).ok()?) != Some(false);
    let stays = is_wanted && settings.is_in_mesh(namespace);
    if stays || own == Some(false) || is_permissive(settings, namespace) {
        return Ok(!stays);
    }
    let Opening { annotation, values: [open, _] } = Opening::PLAIN_TEXT;
    Err(format!(
        "the pods keep their proxies: they leave the mesh if the namespace has the annotation {annotation}={open}"
    ))
}

/// Changes the metadata of a pod, unless it is gone or another pod has its name.
pub(crate) async fn patch(context: &Context, key: &Key, uid: &str, mut metadata: Value) -> Result<(), Error> {
    metadata["uid"] = json!(uid);
    let patched = context.kubernetes.merge_by_name(&POD, key, json!({"metadata": metadata})).await;
    match unless(StatusCode::NOT_FOUND, patched) {
        Err(error) if error.is_refusal() && error.to_string().contains("metadata.uid") => Ok(()),
        other => other.map(drop),
    }
}
