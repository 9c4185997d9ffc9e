//! The checks of Kubernetes itself.

use http::StatusCode;
use serde_json::{Value, json};

use super::Lines;
use crate::http::{Error, unless};
use crate::kubernetes::Kubernetes;
use crate::kubernetes::api::ServerVersion;
use crate::kubernetes::resource::{
    CLUSTER_ROLE, DEFINITION, GATEWAY_CLASS, MUTATING_WEBHOOKS, NAMESPACE, OWN_ACCESS_REVIEW, STATEFUL_SET,
    STORAGE_CLASS,
};
use crate::lenient;

/// The oldest minor version of Kubernetes 1 with native sidecars and the `sleep` hook, as in `Chart.yaml`.
const MINOR_MIN: u32 = 30;

/// Returns whether the API server answers.
pub(super) async fn check_api(kubernetes: &Kubernetes, lines: &mut Lines) -> bool {
    let version = kubernetes.read::<Value>("/version").await;
    let remedy = format!("check the current context of your kubeconfig file, whose server is {}", kubernetes.url());
    lines.require("the API server answers", version.as_ref().map(|_| Vec::new()).map_err(Clone::clone), &remedy);
    let Ok(version) = version else { return false };

    let version: ServerVersion = lenient::decode(&version);
    let is_supported = version.minor.trim_end_matches('+').parse::<u32>().is_ok_and(|minor| minor >= MINOR_MIN);
    let details = (!is_supported).then(|| format!("the cluster has the version {}", version.git_version));
    lines.require(
        "the version is supported",
        Ok(details.into_iter().collect()),
        &format!("upgrade the cluster to 1.{MINOR_MIN} or later"),
    );
    true
}

pub(super) async fn check_prerequisites(kubernetes: &Kubernetes, lines: &mut Lines) {
    lines.require(
        "you may create the objects of the chart",
        missing_rights(kubernetes).await,
        "install as a cluster administrator",
    );
    let classes = kubernetes.list(&STORAGE_CLASS, "", "").await.map(|classes| {
        let has_default =
            classes.iter().any(|class| class.annotation("storageclass.kubernetes.io/is-default-class") == Some("true"));
        (!has_default).then(|| "the volumes of the servers would not be provisioned".to_owned()).into_iter().collect()
    });
    lines.advise(
        "there is a default StorageClass",
        classes,
        "set server.storageClass, or create a PersistentVolume for each server",
    );
    check_gateway_api(kubernetes, lines).await;
}

/// Returns whether the Gateway API is installed.
pub(super) async fn check_gateway_api(kubernetes: &Kubernetes, lines: &mut Lines) -> bool {
    let classes = unless(StatusCode::NOT_FOUND, kubernetes.list(&GATEWAY_CLASS, "", "").await);
    let details = classes.map(|found| {
        found.is_none().then(|| "the cluster has no kinds Gateway and HTTPRoute".to_owned()).into_iter().collect()
    });
    lines.advise(
        "the Gateway API is installed",
        details,
        "to use routes and Gateways, apply the standard channel of the Gateway API",
    )
}

async fn missing_rights(kubernetes: &Kubernetes) -> Result<Vec<String>, Error> {
    let mut missing = Vec::new();
    for resource in [NAMESPACE, CLUSTER_ROLE, DEFINITION, MUTATING_WEBHOOKS, STATEFUL_SET] {
        let review = json!({"spec": {"resourceAttributes": {"verb": "create", "group": resource.group, "resource": resource.plural}}});
        if !kubernetes.is_allowed(&OWN_ACCESS_REVIEW, review).await? {
            missing.push(format!("you may not create {}", resource.plural));
        }
    }
    Ok(missing)
}
