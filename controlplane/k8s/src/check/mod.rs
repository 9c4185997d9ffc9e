//! `weft k8s check` and `weft k8s status`: whether a cluster can take weft, and whether an installation works. They need
//! only the API server, because the controller reports on the servers. [`Mesh`] is for the checks that ask the servers themselves.

mod cluster;
mod cni;
mod control_plane;
mod data_plane;
mod ingresses;
mod join_address;
mod network_policies;
mod openings;
mod placement;
mod proxies;
mod tenants;

use http::StatusCode;

pub use proxies::Mesh;

use crate::http::Error;
use crate::installation::Installation;
use crate::kubernetes::api::WorkloadObject;
use crate::kubernetes::resource::{DEPLOYMENT, STATEFUL_SET};
use crate::kubernetes::{Kubernetes, Object};

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The part of the system that the check is about.
    pub section: &'static str,
    /// What should be true.
    pub title: &'static str,
    /// `None` if it is true.
    pub finding: Option<Finding>,
}

/// What a check has found, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Whether the installation works nevertheless.
    pub is_warning: bool,
    /// One line for each thing that is wrong.
    pub details: Vec<String>,
    /// What to do.
    pub remedy: String,
}

/// The lines of a run of checks.
struct Lines {
    section: &'static str,
    all: Vec<Line>,
}

impl Lines {
    /// Adds a check that fails if there are `details`, or if they could not be found out. Returns whether it has passed.
    fn require(&mut self, title: &'static str, details: Result<Vec<String>, Error>, remedy: &str) -> bool {
        self.add(title, details, remedy, false)
    }

    /// Like [`Self::require`], for something without which the installation works.
    fn advise(&mut self, title: &'static str, details: Result<Vec<String>, Error>, remedy: &str) -> bool {
        self.add(title, details, remedy, true)
    }

    fn add(
        &mut self,
        title: &'static str,
        details: Result<Vec<String>, Error>,
        remedy: &str,
        is_warning: bool,
    ) -> bool {
        let remedy = match &details {
            Err(error) if error.is(StatusCode::FORBIDDEN) => "run the command as a user who may read this",
            Ok(_) | Err(_) => remedy,
        };
        let details = details.unwrap_or_else(|error| vec![error.to_string()]);
        let finding = (!details.is_empty()).then(|| Finding { is_warning, details, remedy: remedy.to_owned() });
        let has_passed = finding.is_none();
        self.all.push(Line { section: self.section, title, finding });
        has_passed
    }
}

/// Checks that a cluster can take an installation.
pub async fn before_installing(kubernetes: &Kubernetes) -> Vec<Line> {
    let mut lines = Lines { section: "Kubernetes", all: Vec::new() };
    if cluster::check_api(kubernetes, &mut lines).await {
        cluster::check_prerequisites(kubernetes, &mut lines).await;
    }
    lines.all
}

/// Checks an installation. `namespace` selects one of several.
pub async fn installation(kubernetes: &Kubernetes, namespace: Option<&str>) -> Vec<Line> {
    let mut lines = Lines { section: "Kubernetes", all: Vec::new() };
    if !cluster::check_api(kubernetes, &mut lines).await {
        return lines.all;
    }
    let found = Installation::find(kubernetes, namespace).await;
    let remedy = "install weft with \"weft k8s install\", or give the namespace of the installation with --namespace";
    lines.require("weft is installed", found.as_ref().map(|_| Vec::new()).map_err(Clone::clone), remedy);
    if let Ok(installation) = found {
        control_plane::check(&installation, &mut lines).await;
        placement::check(&installation, &mut lines).await;
        join_address::check(&installation, &mut lines).await;
        cni::check(&installation, &mut lines).await;
        data_plane::check(&installation, &mut lines).await;
    }
    lines.all
}

/// A summary of an installation, as names and values.
///
/// # Errors
/// There is no installation, or the API server does not answer.
pub async fn status(kubernetes: &Kubernetes, namespace: Option<&str>) -> Result<Vec<(String, String)>, Error> {
    let installation = Installation::find(kubernetes, namespace).await?;
    let settings = &installation.settings;
    let on = |is_on: bool| if is_on { "on" } else { "off" }.to_owned();
    let pods = |(ready, wanted): (u64, u64)| format!("{ready} of {wanted} ready");
    let servers = match settings.servers.replicas {
        0 => format!("external, {}", settings.servers.hosts.join(", ")),
        _ => pods(replicas(&installation.read(&STATEFUL_SET, "server").await?)),
    };

    let mut rows = vec![
        ("Installation", format!("{}/{}", settings.namespace, settings.name)),
        ("Image", settings.image.clone()),
        ("Datacenter", settings.datacenter.clone()),
        ("Cluster name", settings.cluster.clone()),
        ("ACLs", on(settings.bootstrap_token.is_some())),
        ("TLS", on(settings.tls.is_some())),
        ("Owners of names", on(settings.enforces_owners())),
        ("Mirroring", on(settings.mirrors_namespaces())),
        ("Servers", servers),
        ("Controllers", pods(replicas(&installation.read(&DEPLOYMENT, "controller").await?))),
    ];

    let report = installation.report().await?.unwrap_or_default();
    let or_none = |text: &str| if text.is_empty() { "none" } else { text }.to_owned();
    rows.extend([
        ("Leading controller", or_none(&report.controller)),
        ("Leading server", or_none(&report.raft_leader)),
    ]);
    rows.push(("Problems", (report.problems.len() + report.failures.len()).to_string()));
    let counts = report.counts.iter().map(|(things, count)| (capitalized(things), count.to_string()));
    Ok(rows.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(counts).collect())
}

/// The numbers of the ready and of the wanted pods of a Deployment or a StatefulSet.
fn replicas(object: &Object) -> (u64, u64) {
    let workload: WorkloadObject = object.to_typed();
    (workload.status.ready_replicas, workload.spec.replicas.unwrap_or_default())
}

fn capitalized(text: &str) -> String {
    text.chars().take(1).flat_map(char::to_uppercase).chain(text.chars().skip(1)).collect()
}
