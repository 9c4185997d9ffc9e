//! The loop that keeps two tokens in each mirrored namespace: one that reads its services, and one that may also tap them.
//! Those in the namespace of weft do so for the whole mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::StatusCode;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use weft_model::acl::Template;
use weft_model::names::namespace::DEFAULT;
use weft_model::settings::KUBECONFIG_ACCESS;

use super::{KEYS, SECRETS, api_path};
use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::{Error, unless};
use crate::kubernetes::resource::{NAMESPACE, SECRET};
use crate::kubernetes::{Key, Kubernetes, Object};
use crate::owners::mirroring::mirror;
use crate::report::Problem;
use crate::servers::AclPolicy;
use crate::settings::Settings;

/// Somebody who has lost the right to read a Secret keeps its access for at most the lifetime.
const RENEWAL: Duration = Duration::from_secs(3600);
const LIFETIME: &str = "90m";
const PAUSE: Duration = Duration::from_secs(30);

/// Runs the loop. Returns when the watches have ended.
pub(crate) async fn run(context: Context, mut cluster: watch::Receiver<Cluster>) {
    let settings = &context.settings;
    if !settings.inject.enabled || settings.bootstrap_token.is_none() || settings.servers.replicas == 0 {
        return std::future::pending().await;
    }
    let mut retries = context.retries("tokens for users");
    let mut written = BTreeMap::new();
    loop {
        let seen = cluster.borrow_and_update().clone();
        if let Err(error) = round(&context, &seen, &mut written).await {
            retries.failed(error).await;
            continue;
        }
        retries.succeeded();
        if timeout(PAUSE, cluster.wait_for(|now| now.differs(&seen, [&NAMESPACE])))
            .await
            .is_ok_and(|changed| changed.is_err())
        {
            return;
        }
    }
}

/// Gives the installation's namespace, and each one with a mesh namespace of its own, an ACL policy and Secrets with
/// tokens for its users. Deletes the policies and Secrets of namespaces that no longer qualify.
///
/// `written` records when each namespace, by UID, last got tokens. It gets new ones after `RENEWAL`.
async fn round(context: &Context, cluster: &Cluster, written: &mut BTreeMap<String, Instant>) -> Result<(), Error> {
    let Context { settings, servers, kubernetes, reporter, .. } = context;
    let is_wanted = |namespace: &&std::sync::Arc<Object>| {
        settings.get(&KUBECONFIG_ACCESS)
            && settings.is_in_mesh(namespace)
            && !namespace.is_being_deleted()
            && (namespace.name() == settings.namespace || mirror(settings, namespace) != DEFAULT)
    };
    let wanted: Vec<_> = cluster.namespaces.values().filter(is_wanted).collect();
    let names: BTreeSet<_> = wanted.iter().map(|namespace| namespace.name()).collect();

    let prefix = format!("{}_view-", settings.owner());
    let listed: Vec<AclPolicy> = servers.get_lenient("/v1/acl/policies").await?;
    // The IDs of the stored policies, by namespace.
    let policies: BTreeMap<_, _> =
        listed.iter().filter_map(|policy| Some((policy.name.strip_prefix(&prefix)?, &policy.id))).collect();
    for (namespace, id) in policies.iter().filter(|(namespace, _)| !names.contains(*namespace)) {
        delete_secrets(kubernetes, namespace).await?;
        servers.delete(&format!("/v1/acl/policy/{id}")).await?;
    }

    written.retain(|_, at| at.elapsed() < RENEWAL);
    let mut problems = Vec::new();
    for namespace in wanted {
        let id = policies.get(namespace.name());
        if id.is_some() && written.contains_key(namespace.uid()) {
            continue;
        }

        let name = format!("{prefix}{}", namespace.name());
        let policy = json!({"Name": name, "Rules": rules(settings, namespace.name())});
        servers
            .put::<IgnoredAny>(&id.map_or("/v1/acl/policy".to_owned(), |id| format!("/v1/acl/policy/{id}")), &policy)
            .await?;
        // A quota or a webhook of one namespace must not stop the others.
        match write_secrets(context, namespace.name(), &name).await {
            Err(error) if error.is_refusal() => problems.push(Problem::of(NAMESPACE, namespace, error)),
            Err(error) => return Err(error),
            Ok(()) => {
                written.insert(namespace.uid().to_owned(), Instant::now());
            }
        }
    }

    reporter.set("namespaces with tokens for users", names.len(), problems);
    Ok(())
}

fn rules(settings: &Settings, namespace: &str) -> String {
    let services = |prefix: &str| format!("service_prefix \"{prefix}\" {{ policy = \"read\" intentions = \"read\" }}");
    let nodes = if namespace == settings.namespace { String::new() } else { crate::names::node(&settings.cluster, "") };
    let own = if namespace == settings.namespace {
        format!("{0}\nnamespace_prefix \"\" {{ {0} }}\noperator = \"read\"", services(""))
    } else {
        format!(
            "{}\nnamespace \"{namespace}\" {{ {} }}",
            services(&format!("{}_{namespace}_", settings.owner())),
            services("")
        )
    };
    format!("node_prefix \"{nodes}\" {{ policy = \"read\" }}\n{own}\n")
}

async fn write_secrets(context: &Context, namespace: &str, policy: &str) -> Result<(), Error> {
    let Context { settings, servers, kubernetes, .. } = context;
    for (name, templates) in SECRETS.into_iter().zip([json!([{"TemplateName": Template::Tap.as_str()}]), json!([])]) {
        let token = json!({
            "Description": format!("the Secret {namespace}/{name} of the Kubernetes cluster {}", settings.cluster),
            "Policies": [{"Name": policy}], "TemplatedPolicies": templates, "Local": true, "ExpirationTTL": LIFETIME,
        });
        let token = servers.create_token(&token).await?;
        let data: Value =
            KEYS.into_iter().zip([token.secret_id.as_str(), &api_path(settings), &settings.owner()]).collect();
        let secret = json!({"metadata": {"labels": {"app.kubernetes.io/name": "weft"}}, "stringData": data});
        if let Err(error) = kubernetes.apply(&SECRET, &Key::new(namespace, name), secret).await {
            servers.delete_token(&token.accessor_id).await?;
            return Err(error);
        }
    }
    Ok(())
}

pub(crate) async fn delete_secrets(kubernetes: &Kubernetes, namespace: &str) -> Result<(), Error> {
    for name in SECRETS {
        let mut secret: Object = Object::default();
        secret.metadata.namespace = Some(namespace.to_owned());
        secret.metadata.name = Some(name.to_owned());
        unless(StatusCode::FORBIDDEN, kubernetes.delete(&SECRET, &secret).await)?;
    }
    Ok(())
}
