//! Compiles the xDS resources of one proxy. After a change of the state, only the affected parts are built again.
//!
//! ```text
//! changed topics ─> the plan, or the parts that depend on them ─> SharedResources ─> ResourceSet
//! ```
//!
//! There is no resource set until the proxy is registered, the certificate authority exists, and the proxy has a
//! certificate: an incomplete set would remove resources from a running proxy. For the same reason, the last set
//! remains after the proxy was deregistered; the server then decides whether to end the stream. For a proxy that holds
//! its own private key, the set is complete without a certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_mesh::memo::Derived;
use weft_mesh::plan::{ClusterId, LeafRequest, ListenerForm};
use weft_mesh::{Notice, Part, Plan, ProxyId};
use weft_model::ca::Leaf;
use weft_model::{ServiceName, Topic};
use weft_state::{State, StateView};

use super::shared::{Compiled, SharedResources};
use super::{gateway, property_override, secret};
use crate::set::{Resource, ResourceSet, ResourceType};

/// The compiler for the xDS resources of one proxy.
#[derive(Debug)]
pub struct ProxyCompiler {
    shared: Arc<SharedResources>,
    proxy: ProxyId,
    listeners: ListenerForm,
    /// The plan without its parts, which the proxy shares with others in `parts`.
    plan: Option<Derived<Option<Plan>>>,
    trusted: bool,
    parts: BTreeMap<Arc<Part>, Compiled>,
    /// The topics of the state on which the resource set depends. The `Arc` is replaced only if the topics change.
    topics: Arc<BTreeSet<Topic>>,
    /// Whether the resource set may depend on other topics of the state since the last update.
    topics_changed: bool,
    leaf: Option<(ServiceName, Arc<Resource>)>,
    /// Whether the resource set is complete only with a certificate for the proxy.
    needs_leaf: bool,
    /// The names of the secrets in the set with leaves that a gateway's plan has asked for.
    requested_leaves: BTreeSet<String>,
    /// The linked services that a terminating gateway is planned without, because it does not have their leaves.
    withheld: BTreeSet<ServiceName>,
    set: ResourceSet,
    offered: Option<ResourceSet>,
}

/// Whether the resource set of a proxy can be compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The proxy is registered, and the certificate authority exists.
    Ready,
    /// The catalog has no sidecar or gateway with this ID.
    Unregistered,
    /// The certificate authority does not exist yet.
    NoAuthority,
}

/// The results of the compiler that an update has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Update {
    /// Whether the update has changed [`ProxyCompiler::resources`].
    pub resources: bool,
    /// Whether the update has changed [`ProxyCompiler::topics`].
    pub topics: bool,
}

impl ProxyCompiler {
    /// Creates a compiler for the resources of a proxy. The first update compiles all of them.
    #[must_use]
    pub fn new(shared: Arc<SharedResources>, proxy: ProxyId) -> Self {
        Self {
            shared,
            proxy,
            listeners: ListenerForm::default(),
            plan: None,
            trusted: false,
            parts: BTreeMap::new(),
            topics: Arc::default(),
            topics_changed: true,
            leaf: None,
            needs_leaf: true,
            requested_leaves: BTreeSet::new(),
            withheld: BTreeSet::new(),
            set: ResourceSet::default(),
            offered: None,
        }
    }

    /// Changes the compiler to one for a proxy that holds its own private key and gets its certificate elsewhere.
    #[must_use]
    pub fn without_leaf(self) -> Self {
        Self { needs_leaf: false, ..self }
    }

    /// Changes the compiler to one for a proxy with listeners of this form.
    #[must_use]
    pub fn with_listeners(self, listeners: ListenerForm) -> Self {
        Self { listeners, ..self }
    }

    /// Compiles those parts of the proxy's configuration from `state` that depend on `fired`, the topics that have
    /// changed since the last update.
    pub fn update(&mut self, state: &State, fired: &BTreeSet<Topic>) -> Update {
        let mut stale = BTreeSet::new();
        if self.is_plan_stale(fired) && (self.reads_any(fired) || self.has_other_caller_rules(state)) {
            let mut plan = self.shared.plan(state, &self.proxy, self.listeners, &self.withheld);
            // Without a plan, the proxy was deregistered and its parts remain.
            if let Some(plan) = &mut plan.value {
                stale = self.replace_parts(std::mem::take(&mut plan.parts));
            }
            let rules = |plan: &Derived<Option<Plan>>| plan.value.as_ref().map(|plan| plan.caller_rules.is_some());
            self.topics_changed |= self
                .plan
                .as_ref()
                .is_none_or(|old| old.reads.topics != plan.reads.topics || rules(old) != rules(&plan));
            self.plan = Some(plan);
        }
        let readers = self.parts.iter().filter(|(_, compiled)| !compiled.reads.topics.is_disjoint(fired));
        stale.extend(readers.map(|(part, _)| Arc::clone(part)));
        let mut changed_clusters = Vec::new();
        for part in stale {
            let compiled = self.compile(state, &part);
            if let Part::Endpoints(cluster) = &*part
                && self.has_names(cluster) != compiled.value.has_names
            {
                changed_clusters.push(cluster.clone());
            }
            self.put(part, compiled);
        }
        for cluster in changed_clusters {
            let is_changed = |part: &&Arc<Part>| part.cluster().is_some_and(|spec| spec.id == cluster);
            for part in self.parts.keys().filter(is_changed).cloned().collect::<Vec<_>>() {
                let compiled = self.compile(state, &part);
                self.put(part, compiled);
            }
        }
        self.trusted = self.shared.mesh().trust(&StateView::new(state)).value.is_some();
        self.offer()
    }

    /// Whether an update for these topics may plan the proxy again, which costs more than building a part.
    #[must_use]
    pub fn is_plan_stale(&self, fired: &BTreeSet<Topic>) -> bool {
        self.reads_any(fired) || (self.has_caller_rules() && fired.contains(&Topic::AllIntentions))
    }

    /// Sets or renews the proxy's certificate.
    pub fn set_leaf(&mut self, leaf: &Leaf) -> Update {
        let resource = Arc::new(secret::leaf(leaf));
        self.set.insert(Arc::clone(&resource));
        self.leaf = Some((leaf.service.clone(), resource));
        self.offer()
    }

    /// The leaves that a gateway needs besides its own. Pass them to [`set_requested_leaf`](Self::set_requested_leaf),
    /// and then call [`settle_leaves`](Self::settle_leaves).
    #[must_use]
    pub fn leaf_requests(&self) -> Vec<LeafRequest> {
        self.current().into_iter().flat_map(|plan| &plan.leaves).cloned().collect()
    }

    /// Sets or renews a leaf that a gateway needs besides its own.
    pub fn set_requested_leaf(&mut self, request: &LeafRequest, leaf: &Leaf) {
        self.set.insert(Arc::new(gateway::leaf(request.secret(), leaf)));
        self.requested_leaves.insert(request.secret());
    }

    /// Removes the leaves that a gateway no longer needs, and the linked services in `refused` with their leaves.
    ///
    /// The first resource set waits for the leaves of all other services, because a running gateway that changes servers
    /// must not lose any. Later sets leave a service out until it has a leaf, so that no other change waits for the CA.
    pub fn settle_leaves(&mut self, state: &State, refused: BTreeSet<ServiceName>) -> Update {
        let (mut needed, mut withheld) = (BTreeSet::new(), refused);
        for request in self.leaf_requests() {
            if let LeafRequest::Linked(service) = &request {
                if self.offered.is_some() && !self.requested_leaves.contains(&request.secret()) {
                    withheld.insert(service.clone());
                }
                if withheld.contains(service) {
                    continue;
                }
            }
            needed.insert(request.secret());
        }
        for name in self.requested_leaves.extract_if(.., |name| !needed.contains(name)) {
            self.set.remove(ResourceType::Secret, &name);
        }
        if withheld == self.withheld {
            return self.offer();
        }
        (self.withheld, self.plan) = (withheld, None);
        self.update(state, &BTreeSet::new())
    }

    /// The proxy whose xDS resources are compiled.
    #[must_use]
    pub fn proxy(&self) -> &ProxyId {
        &self.proxy
    }

    /// The service that the proxy represents, to which its certificate must belong. `None` if the proxy is not
    /// registered.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceName> {
        self.current().map(|plan| &plan.service)
    }

    /// Whether the proxy's resource set can be compiled. Even if it can, the certificate may be missing.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        match (self.current(), self.trusted) {
            (None, _) => Readiness::Unregistered,
            (Some(_), false) => Readiness::NoAuthority,
            (Some(_), true) => Readiness::Ready,
        }
    }

    /// The latest complete resource set of the proxy; `None` if there was none yet.
    #[must_use]
    pub fn resources(&self) -> Option<&ResourceSet> {
        self.offered.as_ref()
    }

    /// The resources that have been compiled, even if the set is not complete without certificates.
    #[must_use]
    pub fn compiled(&self) -> &ResourceSet {
        &self.set
    }

    /// The topics of the state on which the resource set depends. Call [`update`](Self::update) after one of them has
    /// changed.
    #[must_use]
    pub fn topics(&self) -> &Arc<BTreeSet<Topic>> {
        &self.topics
    }

    /// Notices about settings of the proxy that are ignored or applied differently, sorted and without duplicates.
    #[must_use]
    pub fn notices(&self) -> Vec<Notice> {
        let own = self.current().into_iter().flat_map(|plan| plan.notices.iter().chain(&plan.of_entries));
        let of_parts = self.parts.values().flat_map(|part| &part.value.notices);
        let all: BTreeSet<&Notice> = own.chain(of_parts).collect();
        all.into_iter().cloned().collect()
    }

    fn current(&self) -> Option<&Plan> {
        self.plan.as_ref()?.value.as_ref()
    }

    /// Builds the resources for a part of the proxy's configuration. If an endpoint of a cluster has a host name, the
    /// cluster contains its endpoints and depends on them.
    fn compile(&self, state: &State, part: &Arc<Part>) -> Compiled {
        match &**part {
            Part::Cluster(spec) if self.has_names(&spec.id) => self.shared.cluster_by_name(state, spec),
            Part::Patched(patched) if patched.part.cluster().is_some_and(|spec| self.has_names(&spec.id)) => {
                let whole = self.compile(state, &Arc::new(patched.part.clone()));
                let value = property_override::apply(&whole.value, patched);
                Arc::new(Derived { value, reads: whole.reads.clone() })
            }
            Part::Cluster(_)
            | Part::Patched(_)
            | Part::Roots
            | Part::TrustBundle(_)
            | Part::Inbound(_)
            | Part::LocalApp(_)
            | Part::Exposed(_)
            | Part::RateLimits(_)
            | Part::SharedLimit(_)
            | Part::Tokens(_)
            | Part::Authorizer(_)
            | Part::Extension(_)
            | Part::Collector(_)
            | Part::LocalAuthorizer(_)
            | Part::CustomTracing(_)
            | Part::Outbound(_)
            | Part::ServerNames(_)
            | Part::Transparent(_)
            | Part::Passthrough(_)
            | Part::Gateway(_)
            | Part::Routes(_)
            | Part::Aggregate(_)
            | Part::MeshGateway(_)
            | Part::Hop(_)
            | Part::Endpoints(_) => self.shared.part(state, part),
        }
    }

    fn has_names(&self, cluster: &ClusterId) -> bool {
        self.parts.get(&Part::Endpoints(cluster.clone())).is_some_and(|endpoints| endpoints.value.has_names)
    }

    fn reads_any(&self, fired: &BTreeSet<Topic>) -> bool {
        self.plan.as_ref().is_none_or(|plan| !plan.reads.topics.is_disjoint(fired))
    }

    fn has_caller_rules(&self) -> bool {
        self.current().is_some_and(|plan| plan.caller_rules.is_some())
    }

    fn has_other_caller_rules(&self, state: &State) -> bool {
        self.current()
            .is_some_and(|plan| plan.caller_rules != Some(self.shared.mesh().caller_rules(state, &plan.service)))
    }

    /// Removes the parts that are not planned any more, and returns the new ones.
    fn replace_parts(&mut self, mut planned: BTreeSet<Part>) -> BTreeSet<Arc<Part>> {
        let gone: Vec<_> = self.parts.extract_if(.., |part, _| !planned.remove(&**part)).collect();
        for (_, old) in gone {
            self.drop_resources(&old);
            self.topics_changed = true;
        }
        planned.into_iter().map(|part| self.shared.intern(part)).collect()
    }

    fn drop_resources(&mut self, old: &Compiled) {
        for resource in &old.value.resources {
            self.set.remove(resource.resource_type(), resource.name());
        }
    }

    fn put(&mut self, part: Arc<Part>, compiled: Compiled) {
        if self.parts.get(&part).is_some_and(|known| Arc::ptr_eq(known, &compiled)) {
            return;
        }
        let old = self.parts.insert(part, Arc::clone(&compiled));
        self.topics_changed |= old.as_ref().is_none_or(|old| old.reads.topics != compiled.reads.topics);
        if let Some(old) = old {
            self.drop_resources(&old);
        }
        for resource in &compiled.value.resources {
            self.set.insert(Arc::clone(resource));
        }
    }

    fn offer(&mut self) -> Update {
        let topics = std::mem::take(&mut self.topics_changed) && self.update_topics();
        let own_leaf = self.leaf.as_ref().is_some_and(|(service, _)| Some(service) == self.service());
        let is_withheld =
            |request: &LeafRequest| matches!(request, LeafRequest::Linked(it) if self.withheld.contains(it));
        let mut requests = self.current().into_iter().flat_map(|plan| &plan.leaves);
        let has_leaves =
            requests.all(|request| is_withheld(request) || self.requested_leaves.contains(&request.secret()));
        let complete = (own_leaf || !self.needs_leaf) && has_leaves && self.readiness() == Readiness::Ready;
        let resources = complete && self.offered.as_ref() != Some(&self.set);
        if resources {
            self.offered = Some(self.set.clone());
        }
        Update { resources, topics }
    }

    /// Updates the topics of the state on which the resource set depends, and returns whether they have changed.
    fn update_topics(&mut self) -> bool {
        let reads = self.parts.values().map(|part| &part.reads).chain(self.plan.iter().map(|plan| &plan.reads));
        let more = [Some(Topic::Ca), self.has_caller_rules().then_some(Topic::AllIntentions)];
        let topics: BTreeSet<&Topic> = reads.flat_map(|reads| &reads.topics).chain(more.iter().flatten()).collect();
        let changed = !topics.iter().copied().eq(self.topics.iter());
        if changed {
            self.topics = Arc::new(topics.into_iter().cloned().collect());
        }
        changed
    }
}
