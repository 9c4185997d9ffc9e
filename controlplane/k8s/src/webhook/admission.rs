//! Answers the admission reviews of the API server.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;
use weft_model::names::namespace::DEFAULT;

use crate::config::kinds::CUSTOM_KINDS;
use crate::config::resources::notices;
use crate::controller::Context;
use crate::kubernetes::resource::{NAMESPACE, SERVICE_ACCOUNT};
use crate::kubernetes::{Key, Object};
use crate::owners::mirroring::mirror;
use crate::owners::uses::Subject;
use crate::owners::{Owners, store};
use crate::pod::Workload;
use crate::pod::injection::{Injection, Surroundings, inject};

/// The longest time that a review waits for the owners of names. The API server waits for ten seconds.
const OWNERS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
pub(super) struct Review {
    request: ReviewRequest,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ReviewRequest {
    uid: String,
    kind: Value,
    namespace: String,
    object: Option<Object>,
}

/// Puts a proxy into a new pod, or refuses a pod that could not work with one.
pub(super) async fn mutate(context: &Context, Review { request }: Review) -> Value {
    let pod = request.object.unwrap_or_default();
    // kubectl's copy of the pod is in the annotations of the request, but not in these.
    let annotations = pod.metadata.annotations.clone();
    let labels = pod.metadata.labels.clone();
    let response = injection(context, &request.namespace, pod).await.map(|Injection { pod, warnings }| {
        let Some(pod) = pod else { return json!({"warnings": warnings}) };
        let fields = ["initContainers", "containers", "volumes", "securityContext"].into_iter();
        let fields = fields.filter(|field| !pod.spec[field].is_null());
        let mut patch: Vec<_> = fields.map(|field| add(format!("/spec/{field}"), &pod.spec[field])).collect();
        for (field, before, after) in
            [("annotations", annotations, pod.annotations()), ("labels", labels, pod.labels())]
        {
            let Some(before) = before else {
                patch.push(add(format!("/metadata/{field}"), &json!(after)));
                continue;
            };
            let path = |key: &str| format!("/metadata/{field}/{}", key.replace('~', "~0").replace('/', "~1"));
            let changed = after.iter().filter(|(key, value)| before.get(*key) != Some(value));
            patch.extend(changed.map(|(key, value)| add(path(key), &json!(value))));
            patch.extend(
                before
                    .keys()
                    .filter(|key| !after.contains_key(*key))
                    .map(|key| json!({"op": "remove", "path": path(key)})),
            );
        }
        json!({"warnings": warnings, "patchType": "JSONPatch", "patch": STANDARD.encode(json!(patch).to_string())})
    });
    reviewed(&request.uid, response)
}

fn add(path: String, value: &Value) -> Value {
    json!({"op": "add", "path": path, "value": value})
}

async fn injection(context: &Context, namespace: &str, pod: Object) -> Result<Injection, String> {
    // The objects are read for each pod: a namespace often gets its label just before its first pod.
    let keys =
        (Key::new("", namespace), Key::new(namespace, pod.spec["serviceAccountName"].as_str().unwrap_or("default")));
    let read = tokio::try_join!(
        context.kubernetes.get(&NAMESPACE, &keys.0),
        context.kubernetes.get(&SERVICE_ACCOUNT, &keys.1)
    );
    let (found, account) = read.map_err(|error| error.to_string())?;
    let namespace = found.ok_or_else(|| format!("the namespace {namespace} does not exist"))?;
    let controller_ca = &context.authority.certificate;
    let settings = &*context.settings;
    let account = account.as_ref();
    let mut injection = inject(pod, Surroundings { settings, namespace: &namespace, account, controller_ca })?;
    let service = injection.pod.as_ref().map(|pod| Workload::read(pod)?.service(settings, &namespace, account));
    if let Some(Ok(service)) = service {
        injection.warnings.extend(check_owners(context, &namespace, vec![Subject::Service(service)]).await?);
    }
    Ok(injection)
}

/// Refuses a resource that is no valid config entry or belongs to another namespace, and warns about settings without effect.
pub(super) async fn validate(context: &Context, Review { request }: Review) -> Value {
    let kind = CUSTOM_KINDS.iter().find(|kind| request.kind["kind"] == kind.resource.kind);
    let Some((kind, object)) = kind.zip(request.object) else { return reviewed(&request.uid, Ok(json!({}))) };
    let checked = async {
        let key = Key::new("", &request.namespace);
        let Ok(Ok(Some(namespace))) = timeout(OWNERS_TIMEOUT, context.kubernetes.get(&NAMESPACE, &key)).await else {
            // The leader checks the names again before the resource takes effect.
            return kind.entry(&object, DEFAULT, &Owners::default()).map(|entry| json!({"warnings": notices(&entry)}));
        };
        let entry = kind.entry(&object, mirror(&context.settings, &namespace), &Owners::default())?;
        let mut warnings = notices(&entry);
        warnings.extend(check_owners(context, &namespace, Subject::of_entry(&entry)).await?);
        Ok(json!({"warnings": warnings}))
    };
    reviewed(&request.uid, checked.await)
}

/// Refuses what belongs to another namespace, or returns a warning if the installation does not enforce owners.
async fn check_owners(
    context: &Context,
    namespace: &Object,
    mut subjects: Vec<Subject>,
) -> Result<Option<String>, String> {
    // Objects are admitted while the servers are down. The leader checks each one again before it takes effect.
    let owners = timeout(OWNERS_TIMEOUT, store::foresee(context, namespace, &subjects)).await.ok().and_then(Result::ok);
    subjects.retain(|subject| owners.is_some() || matches!(subject, Subject::Mesh(_)));
    let owners = owners.unwrap_or_default();
    let settings = &context.settings;
    let namespace = namespace.name();
    subjects.iter().try_for_each(|subject| owners.check(settings, namespace, subject))?;
    Ok(subjects
        .iter()
        .find_map(|subject| owners.owns(settings, namespace, subject).err())
        .as_deref()
        .map(store::warning))
}

fn reviewed(uid: &str, outcome: Result<Value, String>) -> Value {
    let is_allowed = outcome.is_ok();
    let mut response = outcome.unwrap_or_else(|message| json!({"status": {"code": 400, "message": message}}));
    (response["uid"], response["allowed"]) = (json!(uid), json!(is_allowed));
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}
