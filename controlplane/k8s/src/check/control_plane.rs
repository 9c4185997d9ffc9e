//! The checks of the controller and of the servers.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;
use serde_json::json;
use weft_model::settings::KUBECONFIG_ACCESS;

use super::{Installation, Lines};
use crate::bootstrap::{CERTIFICATE, CONTROLLER_CA, expiry};
use crate::config::kinds::CUSTOM_KINDS;
use crate::http::Error;
use crate::kubernetes::api::{ApiResourceList, LeaseSpec, WorkloadObject};
use crate::kubernetes::resource::{ACCESS_REVIEW, DEPLOYMENT, LEASE, SECRET, STATEFUL_SET};
use crate::kubernetes::rights::{Right, Scope, When, rights};
use crate::kubernetes::{Key, Resource, lease};
use crate::lenient;
use crate::report::Report;

const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 60 * 60);

pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let settings = &installation.settings;
    lines.section = "Controller";
    let has_leader = check_controller(installation, lines).await;

    lines.section = "Servers";
    if settings.servers.replicas > 0 {
        let describe = describe_command(&settings.namespace, "server");
        let remedy = format!("{describe}; with fewer nodes than servers, set server.affinity=null");
        lines.require("their pods are ready", installation.unready(&STATEFUL_SET, "server").await, &remedy);
    }
    // Without a leader, the report is old.
    if has_leader {
        check_report(installation, lines).await;
    }
}

fn describe_command(namespace: &str, component: &str) -> String {
    format!("kubectl -n {namespace} describe pods -l app.kubernetes.io/component={component}")
}

fn logs_command(namespace: &str, component: &str) -> String {
    format!("kubectl -n {namespace} logs -l app.kubernetes.io/component={component}")
}

/// Checks the controller's pods, rights, webhooks and certificates. Returns whether one of its pods is the leader.
async fn check_controller(installation: &Installation<'_>, lines: &mut Lines) -> bool {
    let settings = &installation.settings;
    let namespace = &settings.namespace;
    let name = &settings.name;
    let upgrade = "upgrade the installation with the chart of the image's version";

    // `pods` has the numbers of ready and of wanted replicas. If either is zero, that explains the other failures too,
    // so it determines their remedy.
    let pods = installation.read(&DEPLOYMENT, "controller").await.map(|deployment| super::replicas(&deployment));
    let unless_stopped = |remedy: String| match pods {
        Ok((_, 0)) => format!("kubectl -n {namespace} scale deployment {name}-controller --replicas 2"),
        Ok((0, _)) => describe_command(namespace, "controller"),
        Ok(_) | Err(_) => remedy,
    };

    let remedy = unless_stopped(describe_command(namespace, "controller"));
    lines.require("its pods are ready", installation.unready(&DEPLOYMENT, "controller").await, &remedy);
    lines.require("its service account has its rights", installation.missing_rights().await, upgrade);
    let has_leader = lines.require(
        "one of its pods leads",
        installation.without_leader().await,
        &unless_stopped(logs_command(namespace, "controller")),
    );

    if settings.inject.enabled
        && lines.require(
            "weft's kinds of resources are installed",
            installation.missing_kinds().await,
            "set connectInject.installCRDs",
        )
    {
        let remedy = unless_stopped(format!(
            "let the API server reach port {} of the pods behind the Service {name}-controller: check firewalls and \
             network policies, or set connectInject.webhookPort or connectInject.hostNetwork",
            settings.inject.webhook_port
        ));
        lines.require("the API server reaches its webhooks", installation.webhook_fault().await, &remedy);
    }

    let remedy = "replace the Secret, or delete it if the controller has made it, and then restart the controller and all pods with a proxy";
    lines.advise("its certificate authorities are valid for at least 60 days", installation.expiring().await, remedy);
    has_leader
}

/// Why the servers have no leader; `None` if they have one.
fn why_no_raft_leader(report: &Report) -> Option<String> {
    if !report.raft_leader.is_empty() {
        return None;
    }
    let failure = report.failures.get("servers").cloned();
    Some(failure.unwrap_or_else(|| "a majority of the servers is not running".to_owned()))
}

/// Checks what the controller reports about the servers, its own loops and its version.
async fn check_report(installation: &Installation<'_>, lines: &mut Lines) {
    let settings = &installation.settings;
    let report = installation
        .report()
        .await
        .and_then(|report| report.ok_or_else(|| Error::Invalid("the controller has not reported yet".to_owned())));

    let details = report.clone().map(|report| Vec::from_iter(why_no_raft_leader(&report)));
    let remedy = match settings.servers.replicas {
        0 => "check externalServers and global.tls.caCert, and that the servers accept connections from the pods"
            .to_owned(),
        _ => logs_command(&settings.namespace, "server"),
    };
    lines.require("they have a leader", details, &remedy);
    let Ok(report) = report else { return };

    let logs = logs_command(&settings.namespace, "controller");
    let failures =
        report.failures.iter().filter(|(part, _)| *part != "servers").map(|(part, why)| format!("{part}: {why}"));
    let waiting =
        (!report.counts.contains_key("pods")).then(|| "the controller has not read the cluster yet".to_owned());
    lines.require(
        "the controller keeps them up to date",
        Ok(failures.chain(waiting).collect()),
        &format!("follow the message, or read: {logs}"),
    );

    let own = env!("CARGO_PKG_VERSION");
    let other = (report.version != own)
        .then(|| format!("the controller has the version {}, and this command {own}", report.version));
    lines.advise(
        "this command has the version of the controller",
        Ok(other.into_iter().collect()),
        "upgrade the older one",
    );
}

impl Installation<'_> {
    async fn unready(&self, resource: &Resource, component: &str) -> Result<Vec<String>, Error> {
        let workload: WorkloadObject = self.read(resource, component).await?.into_typed();
        let wanted = workload.spec.replicas.unwrap_or_default();
        let ready = workload.status.ready_replicas;
        let updated = workload.status.updated_replicas;
        // During an upgrade, the pods that are ready can be the old ones.
        let is_current = workload.status.observed_generation == workload.metadata.generation
            && workload.status.replicas == wanted
            && updated == wanted;
        if ready >= wanted && wanted > 0 && is_current {
            return Ok(Vec::new());
        }

        let labels = format!("app.kubernetes.io/name=weft,app.kubernetes.io/component={component}");
        let pods = self.kubernetes.pods(&self.settings.namespace, &labels).await?;
        let reasons =
            pods.iter().filter_map(|pod| Some(format!("{}: {}", pod.name(), super::data_plane::why_unready(pod)?)));
        let summary = format!("{ready} of {wanted} pods are ready, and {updated} have the current settings");
        Ok(std::iter::once(summary).chain(reasons).collect())
    }

    /// Describes each permission that the controller needs with these settings, but does not have.
    async fn missing_rights(&self) -> Result<Vec<String>, Error> {
        const CONCURRENT_REVIEWS: usize = 8;

        let settings = &self.settings;
        let is_needed = |right: &Right| match right.when {
            When::Always => true,
            When::Inject => settings.inject.enabled,
            When::Gateways => settings.inject.enabled && settings.gateways.enabled,
            When::Ingresses => settings.gateways.ingress.is_some(),
            When::SyncToCatalog => settings.sync.to_catalog,
            When::Access => settings.inject.enabled && settings.get(&KUBECONFIG_ACCESS),
            When::Linked => settings.is_linked,
            When::NodeProxies => settings.inject.node_proxies,
        };
        let needed: Vec<_> = rights().into_iter().filter(is_needed).collect();

        let reviews = needed.iter().flat_map(|right| right.verbs.iter().map(move |verb| self.lacks(right, verb)));
        let lacking: Vec<_> = futures::stream::iter(reviews).buffered(CONCURRENT_REVIEWS).try_collect().await?;
        Ok(lacking.into_iter().flatten().collect())
    }

    /// Asks the API server whether the controller's service account may use a verb. Returns a message if it may not.
    async fn lacks(&self, right: &Right, verb: &str) -> Result<Option<String>, Error> {
        let settings = &self.settings;
        let (resource, subresource) = right.resource.split_once('/').unwrap_or((&right.resource, ""));
        let object = match right.scope {
            Scope::Cluster => Key::new("", right.names.first().copied().unwrap_or_default()),
            Scope::OwnObject => Key::new("", &settings.name),
            Scope::OwnNamespace => Key::new(&settings.namespace, ""),
            Scope::SyncNamespace => Key::new(&settings.sync.write_namespace, ""),
        };

        let attributes = json!({
            "verb": verb, "group": right.group, "resource": resource, "subresource": subresource, "namespace": object.namespace, "name": object.name,
        });
        let user = format!("system:serviceaccount:{}:{}-controller", settings.namespace, settings.name);
        let review = json!({"spec": {"user": user, "resourceAttributes": attributes}});

        let is_allowed = self.kubernetes.is_allowed(&ACCESS_REVIEW, review).await?;
        Ok((!is_allowed).then(|| format!("it may not {verb} {}", right.resource)))
    }

    async fn without_leader(&self) -> Result<Vec<String>, Error> {
        let lease = self.kubernetes.get(&LEASE, &self.settings.own("controller")).await?.unwrap_or_default();
        let LeaseSpec { holder_identity: holder, renew_time } = lenient::decode(&lease.spec);
        let renewed = if holder.is_empty() { None } else { renew_time.parse::<Timestamp>().ok() };
        Ok(match renewed {
            // The clock of this machine may differ from that of the pod.
            Some(renewed) if renewed + 2 * lease::DURATION > Timestamp::now() => Vec::new(),
            Some(renewed) => vec![format!("{holder} has not renewed the Lease since {renewed:.0}")],
            None => vec!["no pod holds the Lease".to_owned()],
        })
    }

    async fn missing_kinds(&self) -> Result<Vec<String>, Error> {
        let path = format!("/apis/{}", CUSTOM_KINDS[0].resource.api_version());
        let served =
            crate::http::unless(http::StatusCode::NOT_FOUND, self.kubernetes.read::<serde_json::Value>(&path).await)?
                .unwrap_or_default();
        let ApiResourceList { resources } = lenient::decode(&served);
        let missing =
            CUSTOM_KINDS.iter().filter(|kind| resources.iter().all(|served| served.name != kind.resource.plural));
        Ok(missing.map(|kind| format!("{} is missing", kind.resource.kind)).collect())
    }

    /// Tries a resource that only the webhook refuses.
    async fn webhook_fault(&self) -> Result<Vec<String>, Error> {
        let splitter = &CUSTOM_KINDS[3].resource;
        let invalid = json!({"metadata": {"name": "weft-check"}, "spec": {"splits": []}});
        match self.kubernetes.try_create(splitter, &self.settings.namespace, invalid).await {
            Err(Error::Status { text, .. }) if text.contains("denied the request") => Ok(Vec::new()),
            Err(error) => Err(error),
            Ok(_) => Ok(vec![format!("the ValidatingWebhookConfiguration {} is missing", self.settings.name)]),
        }
    }

    async fn expiring(&self) -> Result<Vec<String>, Error> {
        let settings = &self.settings;
        let of_servers =
            settings.tls.iter().map(|tls| (Key::new(&settings.namespace, &tls.ca_cert.name), tls.ca_cert.key.as_str()));
        let mut details = Vec::new();
        for (key, field) in std::iter::once((settings.own(CONTROLLER_CA), CERTIFICATE)).chain(of_servers) {
            let certificate = self.kubernetes.get(&SECRET, &key).await?.and_then(|secret| secret.secret(field));
            match certificate.as_deref().and_then(expiry) {
                Some(end) if end > Timestamp::now() + EXPIRY_WARNING => {}
                Some(end) => details.push(format!("the certificate in the Secret {key} expires at {end}")),
                None => details.push(format!("the Secret {key} has no certificate under the key {field}")),
            }
        }
        Ok(details)
    }
}
