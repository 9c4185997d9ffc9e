//! What has to happen before the objects of an installation are deleted.

use std::time::Duration;

use http::StatusCode;
use serde_json::json;

use crate::access;
use crate::cni::WAIT_COMMAND;
use crate::config::kinds::CUSTOM_KINDS;
use crate::gateway_api::CLASS_FINALIZER;
use crate::http::{Error, unless};
use crate::installation::Installation;
use crate::kubernetes::resource::{DEPLOYMENT, GATEWAY_CLASS, NAMESPACE, POD};
use crate::kubernetes::{Kubernetes, Object, items, text};
use crate::names::{FINALIZER, GATEWAY_CONTROLLER};
use crate::pod::NodeState;

const STOP_MAX: Duration = Duration::from_secs(120);

/// An installation that no pod needs.
pub struct Unused<'a> {
    installation: Installation<'a>,
    /// The name of its release of Helm.
    pub release: String,
}

/// The installation, or else the pods that depend on it.
///
/// # Errors
/// There is no installation, or the API server refuses a request.
pub async fn find<'a>(
    kubernetes: &'a Kubernetes,
    namespace: Option<&str>,
) -> Result<Result<Unused<'a>, Vec<String>>, Error> {
    let installation = Installation::find(kubernetes, namespace).await?;
    let settings = &installation.settings;
    let controller = format!("https://{}", settings.controller_host());
    let depends = |pod: &&Object| {
        let logs_in =
            items(&pod.spec["initContainers"]).iter().any(|it| items(&it["args"]).contains(&json!(controller)));
        let is_of_chart = pod.namespace() == settings.namespace && pod.label("app.kubernetes.io/name") == Some("weft");
        // A pod that has left keeps its init container, which waits again after a restart of the node.
        let waits = items(&pod.spec["initContainers"]).iter().any(|it| it["args"] == json!(WAIT_COMMAND));
        (logs_in || ((waits || NodeState::of(pod).is_some()) && settings.watches(pod.namespace())))
            && !is_of_chart
            && !pod.is_being_deleted()
            && matches!(text(&pod.status["phase"]), "Pending" | "Running")
    };
    let pods = kubernetes.list(&POD, "", "").await?;
    let pods: Vec<_> = pods.iter().filter(depends).map(|pod| pod.key().to_string()).collect();
    let release = installation
        .read(&DEPLOYMENT, "controller")
        .await?
        .label("app.kubernetes.io/instance")
        .unwrap_or_default()
        .to_owned();
    Ok(if pods.is_empty() { Ok(Unused { installation, release }) } else { Err(pods) })
}

impl Unused<'_> {
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.installation.settings.namespace
    }

    /// Stops the controller, and removes what only a controller would remove: finalizers, and the tokens in namespaces.
    ///
    /// # Errors
    /// The API server refuses a request, or the controller does not stop.
    pub async fn release_objects(&self) -> Result<(), Error> {
        let Installation { kubernetes, settings } = &self.installation;
        kubernetes.merge_by_name(&DEPLOYMENT, &settings.own("controller"), json!({"spec": {"replicas": 0}})).await?;
        let labels = "app.kubernetes.io/name=weft,app.kubernetes.io/component=controller";
        let start = std::time::Instant::now();
        while kubernetes
            .list(&POD, &settings.namespace, labels)
            .await?
            .iter()
            .any(|pod| pod.status["phase"] == "Running")
        {
            if start.elapsed() > STOP_MAX {
                return Err(Error::Invalid(format!("the controller has not stopped within {STOP_MAX:?}")));
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        for resource in CUSTOM_KINDS.iter().map(|kind| kind.resource).chain([GATEWAY_CLASS]) {
            for object in unless(StatusCode::NOT_FOUND, kubernetes.list(&resource, "", "").await)?.unwrap_or_default() {
                let own = if object.spec["controllerName"] == GATEWAY_CONTROLLER { CLASS_FINALIZER } else { FINALIZER };
                let all = object.metadata.finalizers.clone().unwrap_or_default();
                let others: Vec<_> = all.iter().filter(|name| *name != own).collect();
                if others.len() < all.len() {
                    kubernetes.merge(&resource, &object, json!({"metadata": {"finalizers": others}})).await?;
                }
            }
        }
        for namespace in kubernetes.list(&NAMESPACE, "", "").await?.iter().filter(|it| settings.is_in_mesh(it)) {
            access::tokens::delete_secrets(kubernetes, namespace.name()).await?;
        }
        Ok(())
    }
}
