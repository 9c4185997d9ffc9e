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
use crate::kubernetes::resource::{NAMESPACE, POD, SERVICE_ACCOUNT};
use crate::kubernetes::{Key, Object, text};
use crate::names::INJECTED_LABEL;
use crate::pod::annotations::{self, Annotations, with_defaults};
use crate::pod::injection::{Surroundings, enrol};
use crate::pod::{NodeState, Pod};
use crate::report::Problem;

/// The pause between two searches for pods without a proxy, which only a failure of the webhook or a removed label leaves.
const SEARCH_PAUSE: Duration = Duration::from_secs(30);
/// The time in which the callers of a leaving pod change to plain text.
const LEAVING: Duration = Duration::from_secs(3);

/// Runs the loop. Returns when the watches have ended.
pub(crate) async fn run(context: Context, mut cluster: watch::Receiver<Cluster>) {
    if !context.settings.inject.node_proxies {
        return std::future::pending().await;
    }
    let (mut retries, mut leaving) = (context.retries("enrolment of running pods"), BTreeMap::new());
    let mut searched = None::<(Cluster, Instant)>;
    loop {
        let current = cluster.borrow_and_update().clone();
        let round = async {
            if searched
                .as_ref()
                .is_none_or(|(then, at)| current.differs(then, [&NAMESPACE]) || at.elapsed() > SEARCH_PAUSE)
            {
                add_pods(&context, &current).await?;
                searched = Some((current.clone(), Instant::now()));
            }
            remove_pods(&context, &current, &mut leaving).await
        };
        match round.await {
            Ok(()) => retries.succeeded(),
            Err(error) => retries.failed(error).await,
        }
        // Each round looks at all pods.
        sleep(Duration::from_millis(250)).await;
        if matches!(timeout(Duration::from_secs(1), cluster.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}

async fn add_pods(context: &Context, cluster: &Cluster) -> Result<(), Error> {
    let (Context { settings, kubernetes, .. }, mut problems) = (context, Vec::new());
    for namespace in cluster.all(&NAMESPACE).filter(|it| settings.is_in_mesh(it) && settings.has_node_proxies(it)) {
        let pods = kubernetes.list(&POD, namespace.name(), &format!("!{INJECTED_LABEL}")).await?;
        let runs =
            |pod: &&Object| matches!(text(&pod.status["phase"]), "Pending" | "Running") && !pod.is_being_deleted();
        for pod in pods.iter().filter(runs) {
            let account = Key::new(namespace.name(), pod.spec["serviceAccountName"].as_str().unwrap_or("default"));
            let around = Surroundings {
                settings,
                namespace,
                account: cluster.get(&SERVICE_ACCOUNT, &account),
                controller_ca: "",
            };
            match enrol(pod.clone(), around).map(|injection| injection.pod) {
                Ok(Some(changed)) => {
                    let removed = pod.annotations().keys().map(|key| (key.clone(), Value::Null));
                    let all: Value = removed
                        .chain(changed.annotations().iter().map(|(key, value)| (key.clone(), json!(value))))
                        .collect();
                    patch(context, (&pod.key(), pod.uid()), json!({"labels": changed.labels(), "annotations": all}))
                        .await?;
                }
                Ok(None) => {}
                Err(why) => problems.push(Problem::of(POD, pod, format!("the pod gets no proxy: {why}"))),
            }
        }
    }
    context.reporter.set("pods that cannot join", problems.len(), problems);
    Ok(())
}

/// `leaving` has the time at which this process first saw each pod in that state.
async fn remove_pods(
    context: &Context,
    cluster: &Cluster,
    leaving: &mut BTreeMap<String, Instant>,
) -> Result<(), Error> {
    let former = std::mem::take(leaving);
    for (key, pod) in &cluster.pods {
        let next = match pod.node_state() {
            Some(NodeState::Leaving) => {
                let since = former.get(&pod.uid).copied().unwrap_or_else(Instant::now);
                leaving.insert(pod.uid.clone(), since);
                (since.elapsed() >= LEAVING).then_some(NodeState::Left)
            }
            Some(NodeState::Left) | None => None,
            Some(NodeState::Joining | NodeState::OlderConnections | NodeState::Joined) => {
                (!stays(context, cluster, key, pod)).then_some(NodeState::Leaving)
            }
        };
        if let Some(next) = next {
            patch(context, (key, &pod.uid), json!({"annotations": {annotations::NODE_STATE: next}})).await?;
        }
    }
    Ok(())
}

fn stays(context: &Context, cluster: &Cluster, key: &Key, pod: &Pod) -> bool {
    let settings = &context.settings;
    // The watch of namespaces may be behind that of pods.
    let Some(namespace) = cluster.namespace(&key.namespace) else { return true };
    let defaults = with_defaults(&BTreeMap::new(), namespace.annotations(), &settings.inject.defaults);
    let own = pod.workload.as_ref().ok().and_then(|workload| workload.wants_proxy);
    settings.is_in_mesh(namespace)
        && own.or_else(|| Annotations(&defaults).switch(annotations::INJECT).ok()?) != Some(false)
}

/// Changes the metadata of a pod, unless it is gone or another pod has its name.
pub(crate) async fn patch(context: &Context, (key, uid): (&Key, &str), mut metadata: Value) -> Result<(), Error> {
    metadata["uid"] = json!(uid);
    let patched = context.kubernetes.merge_by_name(&POD, key, json!({"metadata": metadata})).await;
    unless(StatusCode::NOT_FOUND, unless(StatusCode::UNPROCESSABLE_ENTITY, patched)).map(drop)
}
