//! The loop that registers pods, and deletes the tokens of pods that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::catalog::{AUDIT_PAUSE, Catalog};
use crate::cluster::Cluster;
use crate::controller::Context;
use crate::http::Error;
use crate::kubernetes::Key;
use crate::kubernetes::api::Service;
use crate::kubernetes::resource::POD;
use crate::kubernetes::watch::{Table, changes, in_namespace};
use crate::new_ports::{NewPorts, POLL_PAUSE};
use crate::pod::NodeState;
use crate::pod::registration::{Group, Registration, register};
use crate::pod::selection::ServiceIndex;
use crate::pod_tokens;
use crate::report::Problem;
use crate::servers::Servers;
use crate::settings::Settings;
use crate::slices::{Listed, Meshed, Slices};

/// The endpoints of all Services at one moment. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Groups {
    /// The groups that have pods, each with a number that is new whenever the group gets its first pod.
    pub(crate) pods: Arc<BTreeMap<Arc<Group>, u64>>,
    pub(crate) listed: Table<Listed>,
}

impl Groups {
    /// Whether the groups differ from those of an earlier value, or the listed endpoints in a namespace that `counts`.
    pub(crate) fn differs(&self, earlier: &Self, counts: impl Fn(&str) -> bool) -> bool {
        !Arc::ptr_eq(&self.pods, &earlier.pods)
            || changes(&earlier.listed, &self.listed).any(|(key, ..)| counts(&key.namespace))
    }
}

/// What has left the cluster in the time between two audits.
#[derive(Default)]
struct Departed {
    /// The former versions of Services.
    services: Vec<Arc<Service>>,
    /// The UIDs of pods.
    pods: BTreeSet<String>,
}

/// The pause between two searches for tokens whose pods were deleted while no controller ran.
const SWEEP_PAUSE: Duration = Duration::from_secs(300);
/// The number of tokens that are deleted before the loop looks at the pods again.
const DELETIONS_MAX: usize = 10;

/// The registrations of all pods, which follow the cluster change by change.
#[derive(Default)]
pub(crate) struct Pods {
    cluster: Cluster,
    index: ServiceIndex,
    slices: Slices,
    /// Since the last audit, and in the time before it.
    departed: [Departed; 2],
    /// The Services that have departed.
    former: ServiceIndex,
    /// The former Services whose ports the pods lose with the next update.
    expired: Vec<Arc<Service>>,
    members: BTreeMap<Key, Arc<Group>>,
    /// The number of pods in each group.
    sizes: BTreeMap<Arc<Group>, usize>,
    pub(crate) groups: Groups,
    pub(crate) new_ports: NewPorts,
    /// The number of times that a group has appeared or disappeared.
    generation: u64,
    invalid: BTreeMap<Key, String>,
    /// The UIDs of the pods that were deleted or have ended, which are the accessor IDs of their tokens.
    gone: BTreeSet<String>,
}

impl Pods {
    /// Calls `changed` for each pod whose registration may differ in this cluster from that in the former one.
    /// Returns the other pods whose readiness has changed, with the new one.
    pub(crate) fn update(
        &mut self,
        settings: &Settings,
        cluster: Cluster,
        mut changed: impl FnMut(&Key, Registration),
    ) -> Vec<(Key, bool)> {
        let (affected, readiness) = self.affected(&cluster);
        for key in &affected {
            let mut registration = self.register_pod(settings, &cluster, key);
            self.join(key, registration.group.take());
            changed(key, registration);
        }

        let has_left = |uid: &str| self.departed.iter().any(|departed| departed.pods.contains(uid));
        let meshed = Meshed { groups: &self.members, has_left: &has_left };
        self.slices.update(settings, &self.cluster, &cluster, &affected, meshed);
        self.groups.listed = self.slices.listed.clone();

        self.cluster = cluster;
        readiness
    }

    /// Forgets what had departed before the last call.
    pub(crate) fn expire(&mut self) {
        self.departed.swap(0, 1);
        self.expired.extend(std::mem::take(&mut self.departed[0]).services);
    }

    /// The registration of a pod. It is empty if the pod is gone, or is invalid, in which case the reason is recorded.
    fn register_pod(&mut self, settings: &Settings, cluster: &Cluster, key: &Key) -> Registration {
        self.invalid.remove(key);
        let Some(pod) = cluster.pods.get(key) else { return Registration::default() };
        match register(settings, cluster, [&self.index, &self.former], key, pod) {
            Ok(registration) => registration,
            Err(why) => {
                self.invalid.insert(key.clone(), why);
                Registration::default()
            }
        }
    }

    /// Compares a cluster with the previous one, and records which pods and Services have departed. Returns the pods that
    /// must be registered again, and the pods of which only the readiness has changed.
    ///
    /// `gone` collects the pods whose tokens must be deleted, and `departed[0]` what was deleted since the last audit.
    fn affected(&mut self, cluster: &Cluster) -> (BTreeSet<Key>, Vec<(Key, bool)>) {
        let mut keys = BTreeSet::new();
        let mut readiness = Vec::new();
        for (key, old, new) in changes(&self.cluster.pods, &cluster.pods) {
            if let Some(old) = old {
                // A new pod may have taken the name of a deleted one.
                let same_pod = new.filter(|new| new.uid == old.uid);
                if !old.has_ended && same_pod.is_none_or(|pod| pod.has_ended) {
                    self.gone.insert(old.uid.clone());
                }
                if same_pod.is_none() && old.node_state() != Some(NodeState::Left) {
                    self.departed[0].pods.insert(old.uid.clone());
                }
            }

            if let (Some(old), Some(new)) = (old, new)
                && old.differs_only_in_readiness(new)
            {
                readiness.push((key.clone(), new.is_ready));
            } else {
                keys.insert(key.clone());
            }
        }

        // A change in which namespace owns which service name can affect any pod.
        if cluster.has_other_owners(&self.cluster) {
            keys.extend(cluster.pods.keys().cloned());
        }
        // At the start, all pods are new anyway.
        if !self.cluster.pods.is_empty() {
            keys.extend(dependent_pods(&self.cluster, cluster));
        }
        // Pods keep their ports for a changed or deleted Service until its previous version expires.
        for service in std::mem::take(&mut self.expired) {
            keys.extend(selected_pods(cluster, &service));
        }

        self.index_services(cluster);
        (keys, readiness)
    }

    /// Updates the index of the current Services, and that of their previous versions.
    fn index_services(&mut self, cluster: &Cluster) {
        let previous = &self.cluster.services;
        let changed: Vec<_> = changes(previous, &cluster.services).map(|(key, ..)| key).collect();
        if !changed.is_empty() {
            self.index = ServiceIndex::of(cluster.services.values());
            self.departed[0].services.extend(changed.into_iter().filter_map(|key| previous.get(key).cloned()));
        }
        self.former = ServiceIndex::of(self.departed.iter().flat_map(|departed| departed.services.iter().rev()));
    }

    /// Moves a pod into a group, or with `None` out of its group. A group is the pods of one service that the same
    /// Services select; it exists from its first pod to its last.
    fn join(&mut self, key: &Key, group: Option<Group>) {
        let former = self.members.remove(key);
        if let Some(group) = group {
            // New listeners delay the publication of the groups, until the sidecars have opened them.
            if former.as_ref().is_some_and(|former| !group.ports.has_only_listeners_of(&former.ports)) {
                self.new_ports.add(&group.service);
            }
            let group =
                self.sizes.get_key_value(&group).map_or_else(|| Arc::new(group), |(known, _)| Arc::clone(known));
            let size = self.sizes.entry(Arc::clone(&group)).or_default();
            *size += 1;
            if *size == 1 {
                self.generation += 1;
                Arc::make_mut(&mut self.groups.pods).insert(Arc::clone(&group), self.generation);
            }
            self.members.insert(key.clone(), group);
        }

        let Some((former, size)) = former.and_then(|former| self.sizes.remove_entry(&former)) else { return };
        if size > 1 {
            self.sizes.insert(former, size - 1);
        } else {
            self.generation += 1;
            Arc::make_mut(&mut self.groups.pods).remove(&former);
        }
    }

    fn problems(&self, catalog: &Catalog) -> Vec<Problem> {
        let problem = |(key, message): (&Key, &String)| {
            let uid = self.cluster.pods.get(key)?.uid.clone();
            Some(Problem { resource: POD, key: key.clone(), uid, message: message.clone() })
        };
        self.invalid.iter().chain(catalog.refusals()).filter_map(problem).collect()
    }
}

/// The pods whose namespace, service account or Services differ between two versions of the cluster.
fn dependent_pods(before: &Cluster, cluster: &Cluster) -> Vec<Key> {
    let mut keys = Vec::new();
    for (namespace, ..) in changes(&before.namespaces, &cluster.namespaces) {
        keys.extend(in_namespace(&cluster.pods, &namespace.name).map(|(key, _)| key.clone()));
    }

    for (account, ..) in changes(&before.accounts, &cluster.accounts) {
        for (key, pod) in in_namespace(&cluster.pods, &account.namespace) {
            if pod.workload.as_ref().is_ok_and(|workload| workload.account == account.name) {
                keys.push(key.clone());
            }
        }
    }

    for (_, old, new) in changes(&before.services, &cluster.services) {
        for service in old.into_iter().chain(new) {
            keys.extend(selected_pods(cluster, service));
        }
    }
    keys
}

fn selected_pods<'a>(cluster: &'a Cluster, service: &'a Service) -> impl Iterator<Item = Key> {
    let pods = in_namespace(&cluster.pods, service.namespace());
    pods.filter(|(_, pod)| service.selects(&pod.labels)).map(|(key, _)| key.clone())
}

/// Registers the pods, and publishes their groups once the catalog has them and sidecars listen on their new ports.
/// Returns when the watches have ended.
///
/// A group is the pods of one service that the same Services select. The periodic audit repairs changes that others
/// have made to the catalog, and closes the ports that only previous versions of Services needed.
pub(crate) async fn run(
    context: Context,
    mut cluster: watch::Receiver<Cluster>,
    groups: watch::Sender<Option<Arc<Groups>>>,
) {
    let mut catalog = Catalog::new(context.servers.clone(), &context.settings.cluster, "pods");
    let mut retries = context.retries("registration of pods");
    let mut pods = Pods::default();
    let mut next_audit = Instant::now() + AUDIT_PAUSE;
    let mut next_sweep = Instant::now();

    loop {
        let current = cluster.borrow_and_update().clone();
        let readiness =
            pods.update(&context.settings, current, |key, registration| catalog.set(key, registration.instances));
        for (key, is_ready) in readiness {
            catalog.set_ready(&key, is_ready);
        }

        let round = async {
            catalog.write().await?;
            pods.new_ports.check(&context.servers, catalog.index()).await;
            if !pods.new_ports.is_empty() {
                // Callers still use the former ports, which an audit would close.
                next_audit = Instant::now() + AUDIT_PAUSE;
            }

            let differs = groups.borrow().as_ref().is_none_or(|published| pods.groups.differs(published, |_| true));
            if differs && pods.new_ports.is_empty() {
                groups.send_replace(Some(Arc::new(pods.groups.clone())));
            }

            if next_audit <= Instant::now() {
                pods.expire();
                catalog.audit().await?;
                catalog.write().await?;
                next_audit = Instant::now() + AUDIT_PAUSE;
            }
            delete_tokens(&context, &mut pods, &mut next_sweep).await
        };
        if let Err(error) = round.await {
            retries.failed(error).await;
            continue;
        }
        retries.succeeded();
        context.reporter.set("pods", catalog.owners(), pods.problems(&catalog));

        // The next round begins immediately while there are tokens to delete or ports to close.
        if pods.gone.is_empty() && pods.expired.is_empty() {
            tokio::select! {
                changed = cluster.changed() => if changed.is_err() { return },
                () = sleep_until(next_audit) => {}
                () = sleep(POLL_PAUSE), if !pods.new_ports.is_empty() => {}
            }
        }
    }
}

/// Deletes up to `DELETIONS_MAX` ACL tokens of pods that have ended or were deleted. A token's accessor ID is its pod's
/// UID.
async fn delete_tokens(context: &Context, pods: &mut Pods, next_sweep: &mut Instant) -> Result<(), Error> {
    // Without ACLs, there are no tokens.
    if context.settings.bootstrap_token.is_none() {
        pods.gone.clear();
        return Ok(());
    }

    // A sweep finds the tokens of pods that were deleted while no controller ran.
    if *next_sweep <= Instant::now() {
        // A pod gets its token only after this loop has registered it, so the loop knows the pods of all tokens.
        let known: BTreeSet<_> =
            pods.cluster.pods.values().filter(|pod| !pod.has_ended).map(|pod| pod.uid.as_str()).collect();
        let stored = pod_tokens::list(context).await?;
        pods.gone.extend(stored.into_iter().filter(|uid| !known.contains(uid.as_str())));
        *next_sweep = Instant::now() + SWEEP_PAUSE;
    }

    for _ in 0..DELETIONS_MAX {
        let Some(uid) = pods.gone.first() else { break };
        match context.servers.delete_token(uid).await {
            // The next sweep finds the token again.
            Err(error) if Servers::have_refused(&error) => {
                tracing::warn!("cannot delete a token: {error}")
            }
            outcome => outcome?,
        }
        pods.gone.pop_first();
    }
    Ok(())
}
