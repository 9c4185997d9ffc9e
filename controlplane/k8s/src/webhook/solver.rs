//! Keeps the pods that answer cert-manager's HTTP-01 challenges out of the mesh. With a sidecar, a closed namespace would refuse
//! the challenge, and its certificates would expire.

use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use super::admission::LOOKUP_TIMEOUT;
use crate::controller::Context;
use crate::kubernetes::Object;
use crate::kubernetes::resource::ACCESS_REVIEW;
use crate::pod::annotations::INJECT;
use crate::pod::injection::Injection;

const LABEL: &str = "acme.cert-manager.io/http01-solver";

/// Who has sent a request to the API server.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct User {
    username: String,
    groups: Vec<String>,
}

/// Anybody can copy the label, so the pod's creator also needs a right that only cert-manager's controller has.
///
/// Without an answer the pod is refused, so that cert-manager tries again. With a sidecar, it would fail until it is deleted.
pub(super) async fn is_solver(
    context: &Context,
    namespace: &str,
    creator: &User,
    pod: &Object,
) -> Result<bool, String> {
    if pod.label(LABEL) != Some("true") {
        return Ok(false);
    }

    let attributes = json!({
        "namespace": namespace, "verb": "update", "group": "acme.cert-manager.io", "resource": "challenges", "subresource": "status",
    });
    let review =
        json!({"spec": {"user": creator.username, "groups": creator.groups, "resourceAttributes": attributes}});
    let unknown = |why: String| format!("cannot check whether cert-manager creates this pod: {why}");
    let answer = timeout(LOOKUP_TIMEOUT, context.kubernetes.is_allowed(&ACCESS_REVIEW, review)).await;
    answer.map_err(|elapsed| unknown(elapsed.to_string()))?.map_err(|error| unknown(error.to_string()))
}

/// The annotation also tells the checks and the nodes that the pod needs no proxy.
pub(super) fn without_proxy(mut pod: Object) -> Injection {
    pod.metadata.annotations.get_or_insert_default().insert(INJECT.to_owned(), "false".to_owned());
    Injection { pod: Some(pod), warnings: Vec::new() }
}
