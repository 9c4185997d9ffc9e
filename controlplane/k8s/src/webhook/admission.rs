//! Answers the admission reviews that anybody may send. They read only objects of the namespace that they name.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use json_patch::jsonptr::PointerBuf;
use json_patch::{AddOperation, PatchOperation, RemoveOperation};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;
use weft_model::names::namespace::DEFAULT;

use super::solver::{self, User};
use crate::config::kinds::CUSTOM_KINDS;
use crate::config::resources::notices;
use crate::controller::Context;
use crate::kubernetes::api::PodSpec;
use crate::kubernetes::resource::{LIMIT_RANGE, NAMESPACE, RESOURCE_QUOTA, SERVICE_ACCOUNT, TRAFFIC_POLICY};
use crate::kubernetes::{Key, Labels, Object};
use crate::lenient::{self, WithJson};
use crate::owners::Owners;
use crate::owners::mirroring::mirror;
use crate::pod::injection::{Injection, Surroundings, inject};
use crate::pod::{manifest, quota};

/// The longest time that a review waits for a namespace or for the owners of names. The API server waits for ten seconds.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The most containers that a review decodes. Anybody can send a review, and an empty container takes about 500 times
/// as much memory as its JSON.
const DECODED_CONTAINERS_MAX: usize = 1000;

#[derive(Deserialize)]
pub(super) struct Review {
    pub(super) request: ReviewRequest,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ReviewRequest {
    pub(super) uid: String,
    pub(super) kind: WithJson<ReviewedKind>,
    pub(super) namespace: String,
    pub(super) object: Option<Object>,
    pub(super) user_info: User,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ReviewedKind {
    pub(super) kind: String,
}

/// Puts a proxy into a new pod, or refuses a pod that could not work with one.
pub(super) async fn mutate(context: &Context, Review { request }: Review) -> Value {
    let pod = request.object.unwrap_or_default();
    // kubectl's copy of the pod is in the annotations of the request, but not in these.
    let annotations = pod.metadata.annotations.clone();
    let labels = pod.metadata.labels.clone();

    let injection = match solver::is_solver(context, &request.namespace, &request.user_info, &pod).await {
        Ok(true) => Ok(solver::without_proxy(pod)),
        Ok(false) => injection(context, &request.namespace, pod).await,
        Err(why) => Err(why),
    };
    let response = injection.map(|Injection { pod, warnings }| {
        let Some(pod) = pod else { return json!({"warnings": warnings}) };
        let mut patch = spec_operations(&pod.spec);
        patch.extend(metadata_operations("annotations", annotations.as_ref(), pod.annotations()));
        patch.extend(metadata_operations("labels", labels.as_ref(), pod.labels()));
        json!({"warnings": warnings, "patchType": "JSONPatch", "patch": STANDARD.encode(json!(patch).to_string())})
    });
    reviewed(&request.uid, response)
}

/// Replaces the fields of a pod's spec that the injection may have changed.
fn spec_operations(spec: &Value) -> Vec<PatchOperation> {
    let mut operations = Vec::new();
    for field in ["initContainers", "containers", "volumes", "securityContext", "imagePullSecrets"] {
        if !spec[field].is_null() {
            operations.push(add(&["spec", field], spec[field].clone()));
        }
    }
    operations
}

/// Changes the labels or the annotations key by key, so that keys which are in neither version stay.
fn metadata_operations(field: &str, before: Option<&Labels>, after: &Labels) -> Vec<PatchOperation> {
    let Some(before) = before else { return vec![add(&["metadata", field], json!(after))] };

    let mut operations = Vec::new();
    for (key, value) in after {
        if before.get(key) != Some(value) {
            operations.push(add(&["metadata", field, key], json!(value)));
        }
    }
    for key in before.keys() {
        if !after.contains_key(key) {
            let path = PointerBuf::from_tokens(["metadata", field, key.as_str()]);
            operations.push(PatchOperation::Remove(RemoveOperation { path }));
        }
    }
    operations
}

fn add(path: &[&str], value: Value) -> PatchOperation {
    PatchOperation::Add(AddOperation { path: PointerBuf::from_tokens(path.iter().copied()), value })
}

/// Refuses a pod that has too many containers to decode.
fn check_container_count(spec: &Value) -> Result<(), String> {
    if manifest::container_count(spec) > DECODED_CONTAINERS_MAX {
        return Err(format!("expected a pod with at most {DECODED_CONTAINERS_MAX} containers"));
    }
    Ok(())
}

/// Adds the proxy to a pod.
async fn injection(context: &Context, namespace: &str, mut pod: Object) -> Result<Injection, String> {
    check_container_count(&pod.spec)?;
    // The injection does not read the status, so it is not worth decoding.
    pod.status = Value::Null;

    // The objects are read for each pod: a namespace often gets its label just before its first pod.
    let namespace_key = Key::new("", namespace);
    let account_key = Key::new(namespace, lenient::decode::<PodSpec>(&pod.spec).account());
    let read = tokio::try_join!(
        context.kubernetes.get(&NAMESPACE, &namespace_key),
        context.kubernetes.get(&SERVICE_ACCOUNT, &account_key)
    );
    let (found, account) = read.map_err(|error| error.to_string())?;
    let namespace = found.ok_or_else(|| format!("the namespace {namespace} does not exist"))?;

    let controller_ca = &context.authority.certificate;
    let settings = &*context.settings;
    let account = account.as_ref();
    let mut injection = inject(pod, Surroundings { settings, namespace: &namespace, account, controller_ca })?;

    if let Some(pod) = &mut injection.pod {
        injection.warnings.extend(satisfy_quotas(context, namespace.name(), pod).await);
    }
    Ok(injection)
}

/// Returns warnings about the limits that it has chosen. Without a timely answer the pod stays as it is, and a quota decides.
async fn satisfy_quotas(context: &Context, namespace: &str, pod: &mut Object) -> Vec<String> {
    let mut limits = quota::missing_limits(pod);
    if limits.is_empty() {
        return Vec::new();
    }

    let list = |resource| context.kubernetes.list(resource, namespace, "");
    let read = timeout(LOOKUP_TIMEOUT, async { tokio::try_join!(list(&RESOURCE_QUOTA), list(&LIMIT_RANGE)) });
    let Ok(Ok((mut quotas, ranges))) = read.await else { return Vec::new() };

    quotas.retain(|quota| quota::applies(quota, pod));
    limits.retain(|limit| limit.is_demanded(&quotas, &ranges));
    limits.into_iter().filter_map(|limit| limit.add(&mut pod.spec)).collect()
}

/// Refuses a resource that is no valid config entry, and warns about settings without effect.
pub(super) async fn validate(context: &Context, Review { request }: Review) -> Value {
    if request.kind.kind == TRAFFIC_POLICY.kind
        && let Some(policy) = &request.object
    {
        return reviewed(&request.uid, crate::gateway_api::validate_traffic_policy(policy).map(|()| json!({})));
    }

    let kind = CUSTOM_KINDS.iter().find(|kind| request.kind.kind == kind.resource.kind);
    let Some((kind, object)) = kind.zip(request.object) else { return reviewed(&request.uid, Ok(json!({}))) };

    let namespace = read_namespace(context, &request.namespace).await;
    let own = namespace.as_ref().map_or(DEFAULT, |namespace| mirror(&context.settings, namespace));
    let entry = kind.entry(&object, own, &Owners::default());
    reviewed(&request.uid, entry.map(|entry| json!({"warnings": notices(&entry)})))
}

/// `None` without a timely answer. The leader checks each object again before it takes effect.
pub(super) async fn read_namespace(context: &Context, name: &str) -> Option<Object> {
    let key = Key::new("", name);
    timeout(LOOKUP_TIMEOUT, context.kubernetes.get(&NAMESPACE, &key)).await.ok()?.ok()?
}

pub(super) fn reviewed(uid: &str, outcome: Result<Value, String>) -> Value {
    let is_allowed = outcome.is_ok();
    let mut response = outcome.unwrap_or_else(|message| json!({"status": {"code": 400, "message": message}}));
    response["uid"] = json!(uid);
    response["allowed"] = json!(is_allowed);
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_escapes_keys_and_leaves_unchanged_ones_alone() {
        let before: Labels = lenient::decode(&json!({"a/b": "1", "c~d": "1", "same": "1"}));
        let after: Labels = lenient::decode(&json!({"a/b": "2", "same": "1"}));
        assert_eq!(
            json!(metadata_operations("labels", Some(&before), &after)).to_string(),
            r#"[{"op":"add","path":"/metadata/labels/a~1b","value":"2"},{"op":"remove","path":"/metadata/labels/c~0d"}]"#
        );
    }

    #[test]
    fn a_pod_may_have_a_thousand_containers_including_init_containers() {
        let check = |ordinary: usize, init: usize| {
            let containers = vec![json!({}); ordinary];
            let init_containers = vec![json!({}); init];
            check_container_count(&json!({"containers": containers, "initContainers": init_containers}))
        };

        assert_eq!(check(1000, 0), Ok(()));
        assert_eq!(check(500, 500), Ok(()));
        for (ordinary, init) in [(1001, 0), (1, 1000)] {
            assert_eq!(check(ordinary, init).unwrap_err(), "expected a pod with at most 1000 containers");
        }
    }
}
