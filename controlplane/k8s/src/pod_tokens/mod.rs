//! The ACL tokens of pods. A token's accessor ID is its pod's UID, and its secret is derived from that UID. So the controller
//! can give servers that have lost a token the very one that a running proxy still sends.

pub(crate) mod withdrawn;

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use futures::future::try_join_all;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use weft_model::ErrorCode;
use weft_model::acl::Template;
use weft_model::secret::Secret;

use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::{Error, encode};
use crate::kubernetes::Key;
use crate::owners::mirroring::is_in_default;
use crate::pod::{NodeState, Pod};
use crate::settings::Settings;
use crate::webhook::login::{Role, permitted_identities};

/// The number of concurrent requests while tokens are restored. Concurrent writes share one sync of the servers' disks.
const REQUESTS_MAX: usize = 32;

/// Replaces the token of a pod that logs in, and returns its secret. Without ACLs, that is empty.
pub(crate) async fn issue(context: &Context, pod: &Key, uid: &str, services: &[String]) -> Result<Secret, Error> {
    let Some(key) = &context.pod_token_key else { return Ok(Secret::default()) };
    // The previous secret may be compromised.
    let secret = if withdrawn::read(context).await?.contains(uid) {
        uuid::Uuid::new_v4().to_string().as_str().into()
    } else {
        derived_secret(key, uid)
    };

    context.servers.delete_token(uid).await?;
    create(context, pod, uid, services, &secret).await?;
    Ok(secret)
}

/// Creates the missing tokens of the running pods, and deletes the withdrawn ones that are back. Returns how many it has created.
pub(crate) async fn restore(context: &Context, cluster: Cluster) -> Result<usize, Error> {
    let Some(key) = &context.pod_token_key else { return Ok(0) };
    let stored = list(context).await?;
    let withdrawn = withdrawn::update(context, &cluster, BTreeSet::new()).await?;
    for uid in withdrawn.intersection(&stored) {
        context.servers.delete(&format!("/v1/acl/token/{}", encode(uid))).await?;
    }

    // The pods of one service share the queries for their identities.
    let mut missing = BTreeMap::<_, Vec<_>>::new();
    for (name, pod) in &cluster.pods {
        if !stored.contains(&pod.uid)
            && !withdrawn.contains(&pod.uid)
            && let Some(role) = role_of(&context.settings, &cluster, name, pod)
        {
            missing.entry((name.namespace.as_str(), role)).or_default().push((name, pod.uid.as_str()));
        }
    }

    let mut writes = Vec::new();
    for ((namespace, role), pods) in missing {
        let Some(namespace) = cluster.namespace(namespace) else { continue };
        let Ok(services) = permitted_identities(context, namespace, role).await? else { continue };
        for (name, uid) in pods {
            writes.push((name, uid, services.clone()));
        }
    }

    for batch in writes.chunks(REQUESTS_MAX) {
        let mut requests = Vec::new();
        for (name, uid, services) in batch {
            requests.push(create_again(context, name, uid, services, derived_secret(key, uid)));
        }
        try_join_all(requests).await?;
    }
    Ok(writes.len())
}

/// The UIDs of this cluster's pods that have a token.
pub(crate) async fn list(context: &Context) -> Result<BTreeSet<String>, Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Token {
        #[serde(rename = "AccessorID")]
        accessor: String,
        description: String,
    }

    let prefix = description(&context.settings, "");
    let tokens: Vec<Token> = context.servers.get("/v1/acl/tokens").await?;
    Ok(tokens.into_iter().filter(|token| token.description.starts_with(&prefix)).map(|token| token.accessor).collect())
}

/// `None` for a pod that could not log in now.
fn role_of(settings: &Settings, cluster: &Cluster, key: &Key, pod: &Pod) -> Option<Role> {
    if pod.place.is_none() || pod.node_state() == Some(NodeState::Left) {
        return None;
    }

    let workload = pod.workload.as_ref().ok()?;
    let namespace = cluster.mesh_namespace(settings, &key.namespace)?;
    let account = cluster.account(&Key::new(&key.namespace, &workload.account));
    Some(Role::new(workload.service(settings, namespace, account).ok()?, workload))
}

/// Like [`create`], but one pod does not stop the others. It may have logged in meanwhile.
async fn create_again(
    context: &Context,
    pod: &Key,
    uid: &str,
    services: &[String],
    secret: Secret,
) -> Result<(), Error> {
    match create(context, pod, uid, services, &secret).await {
        Err(error) if error.is(StatusCode::CONFLICT) || (error.is_refusal() && !error.is(StatusCode::FORBIDDEN)) => {
            tracing::warn!("the token of the pod {pod} was not restored: {error}");
            Ok(())
        }
        outcome => outcome,
    }
}

async fn create(context: &Context, pod: &Key, uid: &str, services: &[String], secret: &Secret) -> Result<(), Error> {
    let Context { settings, servers, .. } = context;
    let identities: Vec<_> = services.iter().map(|name| json!({"ServiceName": name})).collect();
    let plain = json!({
        "AccessorID": uid, "SecretID": secret, "Description": description(settings, &pod.to_string()), "Local": true,
        "ServiceIdentities": identities,
    });
    let mut wanted = plain.clone();
    // Whoever can create a pod can read its token, and could register the addresses of other tenants with it.
    if settings.enforces_owners() || !is_in_default(&services[0]) {
        wanted["TemplatedPolicies"] = json!([{"TemplateName": Template::Proxy.as_str()}]);
    }

    match servers.create_token(&wanted).await {
        // Older servers lack the templated policy.
        Err(Error::Status { code: Some(ErrorCode::TooEarly | ErrorCode::UnknownTemplate), .. })
            if is_in_default(&services[0]) =>
        {
            servers.create_token(&plain).await.map(drop)
        }
        outcome => outcome.map(drop),
    }
}

/// The description of a pod's token. With an empty pod, it is the start of the descriptions of all such tokens.
fn description(settings: &Settings, pod: &str) -> String {
    format!("proxy in the Kubernetes cluster {}, of the pod {pod}", settings.cluster)
}

fn derived_secret(key: &Secret, uid: &str) -> Secret {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.reveal().as_bytes()), uid.as_bytes());
    let bytes = std::array::from_fn(|at| tag.as_ref()[at]);
    uuid::Builder::from_random_bytes(bytes).into_uuid().to_string().as_str().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Running proxies depend on this value. It is the second test case of RFC 4231, with the version bits of a UUID.
    #[test]
    fn the_secret_of_a_pod_never_changes() {
        let secret = derived_secret(&"Jefe".into(), "what do ya want for nothing?");
        assert_eq!(secret.reveal(), "5bdcc146-bf60-454e-aa04-2426089575c7");
    }
}
