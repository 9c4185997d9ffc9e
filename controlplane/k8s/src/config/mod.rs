//! The loop that turns resources, routes and Services into config entries and virtual IPs, and reports back in their status.
//!
//! ```text
//! Cluster, Groups, stored entries ─> Plan ─> Writer, VirtualIps, pods of Gateways ─> WriteResults ─> status of each object
//! ```

mod changes;
pub(crate) mod conditions;
pub(crate) mod destinations;
pub(crate) mod entries;
pub(crate) mod fields;
mod hints;
pub(crate) mod kinds;
#[cfg(test)]
mod link_tests;
pub(crate) mod linked;
mod moves;
#[cfg(test)]
mod namespace_tests;
mod objects;
pub(crate) mod preview;
mod progress;
mod protocols;
mod remote_services;
pub(crate) mod resources;
pub(crate) mod service_names;
#[cfg(test)]
mod service_tests;
pub(crate) mod sightings;
mod subsets;
#[cfg(test)]
pub(crate) mod tests;
mod unmatched;
mod virtual_ips;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use conditions::Fault;
use destinations::{Addresses, Destinations};
use entries::Entries;
use kinds::CUSTOM_KINDS;
use objects::Objects;
use service_names::Accounts;
use unmatched::Matcher;
use virtual_ips::VirtualIps;
use writer::Writer;

use crate::cluster::Cluster;
use crate::controller::Context;
use crate::endpoints::Groups;
use crate::gateway_api::{self, Certificates, Deployed};
use crate::http::Error;
use crate::kubernetes::resource::{INGRESS, INGRESS_CLASS, NAMESPACE, REFERENCE_GRANT, ROUTING_KINDS, SERVICE};
use crate::kubernetes::{Object, Resource};
use crate::report::Problem;
use crate::settings::Settings;

/// The longest time until the loop notices a change that is not watched: of an entry, or of a Gateway's Secret.
const AUDIT_PAUSE: Duration = Duration::from_secs(15);
/// The same for the entries of linked clusters, unless a round takes more than a tenth of it.
const LINKED_PAUSE: Duration = Duration::from_secs(2);
/// The time that the loop waits for the other objects of a `kubectl apply`.
const GATHERING: Duration = Duration::from_millis(50);

/// What should exist.
pub(crate) struct Plan<'a> {
    pub(crate) entries: Entries<'a>,
    pub(crate) addresses: BTreeMap<String, Addresses>,
    resources: Vec<resources::Planned>,
    gateway_api: gateway_api::Planned,
    remote_services: Vec<remote_services::Change>,
    /// The problems of objects that have no status for them.
    pub(crate) problems: Vec<Problem>,
}

/// What became of a plan.
pub(crate) struct WriteResults<'a> {
    /// The sources whose entries the servers have refused, each with the reason.
    pub(crate) refused: &'a BTreeMap<String, String>,
    pub(crate) deployed: &'a Deployed,
    /// The current time, as Kubernetes writes it.
    pub(crate) now: &'a str,
}

/// What an object should say about itself.
pub(crate) struct Update {
    pub(crate) resource: Resource,
    pub(crate) object: Arc<Object>,
    /// The fields of the status that the controller owns; `null` for none.
    pub(crate) status: Value,
    pub(crate) finalizers: Option<Vec<String>>,
    pub(crate) faults: Vec<Fault>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        settings: &Settings,
        cluster: &Cluster,
        groups: &Groups,
        certificates: &Certificates,
        mut entries: Entries<'a>,
    ) -> Self {
        let mut resources = resources::plan(settings, cluster, &mut entries);
        moves::copy_entries(&cluster.owners, &mut entries);
        let represented = destinations::represented(settings, cluster);
        let mut destinations = Destinations::new(settings, cluster, groups, &represented);
        destinations.add_protocols(&mut entries);
        let gateway_api = gateway_api::plan(settings, cluster, certificates, &mut destinations, &mut entries);
        let (addresses, mut problems) = destinations.addresses(&mut entries);
        moves::complete(&cluster.owners, &mut entries);
        problems.extend(crate::openings::plan(settings, cluster, &mut entries));
        problems.extend(resources.iter().flat_map(|resource| resource.problems(&entries)));
        problems.extend(hints::permissions_beside_tcp(cluster, groups, &entries));

        let mut remote_services = Vec::new();
        if settings.is_linked {
            subsets::add_remote(&mut entries);
            let fault = linked::use_gateways(&mut entries).err().zip(cluster.namespace(&settings.namespace));
            problems.extend(fault.map(|(why, namespace)| Problem::of(NAMESPACE, namespace, why)));
            remote_services = remote_services::plan(settings, cluster, &entries.remote);
        }

        if !resources.is_empty() {
            let matcher = Matcher::new(cluster, groups, &entries, &represented);
            resources.iter_mut().for_each(|resource| resource.compare_with_pods(&matcher));
        }
        Self { entries, addresses, resources, gateway_api, remote_services, problems }
    }

    fn without_entries(self) -> Plan<'static> {
        let Self { entries: _, addresses, resources, gateway_api, remote_services, problems } = self;
        Plan { entries: Entries::none(), addresses, resources, gateway_api, remote_services, problems }
    }

    pub(crate) const fn gateway_api(&self) -> &gateway_api::Planned {
        &self.gateway_api
    }

    pub(crate) fn updates(&self, results: &WriteResults<'_>) -> Vec<Update> {
        self.resources
            .iter()
            .map(|resource| resource.update(results))
            .chain(self.gateway_api.updates(results))
            .collect()
    }
}

/// Keeps the config entries, the virtual IPs and the statuses of resources in line with the cluster. Starts once the
/// groups of pods have been published, and returns when the watches have ended.
pub(crate) async fn run(
    context: Context,
    mut cluster: watch::Receiver<Cluster>,
    mut groups: watch::Receiver<Option<Arc<Groups>>>,
    is_written: watch::Sender<bool>,
) {
    // Without the watches of resources, all of their entries would look deleted.
    if !context.settings.inject.enabled {
        return std::future::pending().await;
    }

    let mut writer = Writer::new(context.servers.clone(), Arc::clone(&context.settings));
    let mut virtual_ips = VirtualIps::new(context.servers.clone(), &context.settings.cluster);
    let mut objects = Objects::default();
    let mut retries = context.retries("writing of config entries");
    let inputs = [NAMESPACE, SERVICE, REFERENCE_GRANT, INGRESS, INGRESS_CLASS].into_iter().chain(ROUTING_KINDS);
    let inputs: Vec<_> = inputs.chain(CUSTOM_KINDS.iter().map(|kind| kind.resource)).collect();
    if groups.wait_for(Option::is_some).await.is_err() {
        return;
    }

    let mut last = None::<(Cluster, Arc<Groups>, Settled)>;
    let mut accounts = Accounts::default();
    let mut next_audit = Instant::now() + AUDIT_PAUSE;
    loop {
        if next_audit <= Instant::now() {
            virtual_ips.audit();
            next_audit = Instant::now() + AUDIT_PAUSE;
        }

        // The last plan is reused if none of its inputs has changed.
        let seen = cluster.borrow_and_update().clone();
        let current = groups.borrow_and_update().clone().unwrap_or_default();
        let last_accounts = std::mem::replace(&mut accounts, Accounts::of(&context.settings, &seen));
        let mut reusable = None;
        if let Some((last_cluster, last_groups, settled)) = last.take()
            && !seen.differs(&last_cluster, &inputs)
            && accounts == last_accounts
            && seen.owners == last_cluster.owners
            && !current.differs(&last_groups, |_| true)
        {
            reusable = Some(settled);
        }

        let begun = Instant::now();
        match round(&context, &seen, &current, reusable, &mut writer, &mut virtual_ips, &mut objects).await {
            Ok(settled) => last = settled.map(|settled| (seen.clone(), Arc::clone(&current), settled)),
            Err(error) => {
                retries.failed(error).await;
                continue;
            }
        }
        retries.succeeded();
        is_written.send_replace(true);

        // Wait for a change that matters, a retry or the next audit. The endpoints in a namespace outside the mesh matter
        // only if a route or a grant can make them backends.
        let counts = |namespace: &str| {
            seen.mesh_namespace(&context.settings, namespace).is_some() || seen.has_configuration_in(namespace)
        };
        let has_changed = |now: &Option<Arc<Groups>>| now.as_ref().is_some_and(|now| now.differs(&current, counts));
        let with_pods = cluster.clone();
        tokio::select! {
            () = until_outdated(&context.settings, &accounts, with_pods) => {}
            has_ended = async { cluster.wait_for(|now| now.differs(&seen, &inputs)).await.is_err() } => if has_ended { return },
            true = async { groups.wait_for(has_changed).await.is_ok() } => {}
            () = sleep_until(objects.next_round(next_audit)) => {}
            () = sleep(LINKED_PAUSE.max(begun.elapsed() * 9)), if context.settings.is_linked => {}
        }
        // Let further changes accumulate, so that one round handles them together.
        sleep(GATHERING).await;
    }
}

/// Waits until a Service that a resource names has other accounts.
async fn until_outdated(settings: &Settings, accounts: &Accounts, mut cluster: watch::Receiver<Cluster>) {
    while cluster.changed().await.is_ok() {
        let begun = Instant::now();
        let now = cluster.borrow_and_update().clone();
        if accounts.is_outdated(settings, &now) {
            return;
        }
        // In a large cluster whose pods keep changing, the comparisons take at most a tenth of the time.
        sleep(GATHERING.max(begun.elapsed() * 9)).await;
    }
    std::future::pending().await
}

/// A plan whose entries the servers have. Each Service has an entry, so an audit plans again only after a change.
struct Settled {
    /// The plan without its entries, and their number.
    plan: Plan<'static>,
    count: usize,
    certificates: Certificates,
    indexes: Vec<u64>,
}

/// Plans, and writes the config entries, the virtual IPs and the statuses. Returns the plan if later rounds can reuse it.
/// `settled` is the result of the last round, if the cluster and the groups have not changed since then.
async fn round(
    context: &Context,
    cluster: &Cluster,
    groups: &Groups,
    settled: Option<Settled>,
    writer: &mut Writer,
    virtual_ips: &mut VirtualIps,
    objects: &mut Objects,
) -> Result<Option<Settled>, Error> {
    let Context { settings, kubernetes, reporter, .. } = context;
    let certificates = gateway_api::read_certificates(kubernetes, settings, cluster).await?;

    // If no certificate and no stored entry has changed either, the entries need no new plan.
    if let Some(mut settled) = settled
        && settled.certificates == certificates
        && settled.indexes == writer.indexes().await?
        && writer.has_same_federation().await?
    {
        let written = virtual_ips.write(&settled.plan.addresses).await;
        let problems = objects.write(context, &mut settled.plan, &BTreeMap::new()).await;
        reporter.set("config entries", settled.count, [settled.plan.problems.clone(), problems].concat());
        return written.map(|()| Some(settled));
    }

    let stored = writer.read().await?;
    let none = BTreeMap::new();
    let mut plan = Plan::new(settings, cluster, groups, &certificates, Entries::new(&stored, &none));
    // A write returns the refused sources with their reasons. A source is what entries are derived from, usually a
    // Kubernetes object.
    let first = writer.write(&plan.entries, &stored).await?;
    let mut refused = first.clone();

    // If the servers have refused a protocol, a second plan leaves out the routes that need it. It also closes a
    // refused host of an Ingress.
    let stored_again;
    if first.keys().any(|source| entries::is_protocol(source) || gateway_api::ingress::is_host(source)) {
        stored_again = writer.read().await?;
        plan = Plan::new(settings, cluster, groups, &certificates, Entries::new(&stored_again, &first));
        refused = writer.write(&plan.entries, &stored_again).await?;
        // The second plan lacks the protocols that were refused, so the second write does not report them.
        let wanted: BTreeSet<_> = plan.entries.wanted.values().map(|wanted| &wanted.source).collect();
        let dropped = first.iter().filter(|(source, _)| entries::is_protocol(source) && !wanted.contains(source));
        refused.extend(dropped.map(|(source, why)| (source.clone(), why.clone())));
    }

    // An error is returned only at the end, so that the statuses are still written.
    let written = virtual_ips.write(&plan.addresses).await;
    let problems = [plan.problems.clone(), objects.write(context, &mut plan, &refused).await].concat();
    let unreported = unreported_refusals(settings, cluster, &refused, &problems);
    reporter.set_refused_hosts(plan.gateway_api().refused_hosts());
    reporter.set_moves(progress::lines(settings, cluster, &stored));
    let count = plan.entries.wanted.len();
    reporter.set("config entries", count, [problems, unreported].concat());

    // A plan is not reused after a refusal, or while services move between mesh namespaces: the progress of a move also
    // depends on single pods.
    let is_reusable = first.is_empty() && cluster.owners.moving.is_empty();
    let indexes = if is_reusable { writer.settled_indexes(&stored) } else { None };
    let plan = plan.without_entries();
    written.map(|()| indexes.map(|indexes| Settled { plan, count, certificates, indexes }))
}

/// The refusals of the servers that no object shows in its status, as problems of the installation's namespace.
fn unreported_refusals(
    settings: &Settings,
    cluster: &Cluster,
    refused: &BTreeMap<String, String>,
    reported: &[Problem],
) -> Vec<Problem> {
    let Some(namespace) = cluster.namespace(&settings.namespace) else { return Vec::new() };
    let unreported = refused.iter().filter(|(_, why)| reported.iter().all(|problem| problem.message != **why));
    unreported.map(|(source, why)| Problem::of(NAMESPACE, namespace, format!("{source}: {why}"))).collect()
}
