//! Compiles the xDS resources of one proxy. After a change of the state, only the affected parts are built again.
//!
//! ```text
//! changed topics ─┬─> the upstreams, once for the Group ─┬─> ResourceSet
//!                 └─> the proxy's own parts ─────────────┘
//! ```
//!
//! There is no resource set until the proxy is registered, the certificate authority exists, and the proxy has a
//! certificate: an incomplete set would remove resources from a running proxy. For the same reason, the last set
//! remains after the proxy was deregistered; the server then decides whether to end the stream. For a proxy that holds
//! its own private key, the set is complete without a certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_mesh::effective::is_transparent;
use weft_mesh::gateway_paths::give_paths;
use weft_mesh::memo::Derived;
use weft_mesh::plan::{
    Asked, LeafRequest, ListenerForm, ignore_selectors, is_on_demand, is_on_demand_after_restart, plan_without,
    without_ipv6,
};
use weft_mesh::revoked::{RevokedForm, RevokedSearch, RootsWithRevoked};
use weft_mesh::{Notice, Part, Plan, ProxyId};
use weft_model::ca::Leaf;
use weft_model::catalog::Service;
use weft_model::envoy::EnvoyVersion;
use weft_model::{ServiceName, Topic};
use weft_state::{State, StateView};

use super::built_parts::{BuiltParts, Planned};
use super::group::{Group, GroupResources};
use super::shared::SharedResources;
use super::topics::Topics;
use super::{gateway, secret, spans};
use crate::set::{Resource, ResourceSet, ResourceType};

/// The compiler for the xDS resources of one proxy.
#[derive(Debug)]
pub struct ProxyCompiler {
    shared: Arc<SharedResources>,
    proxy: ProxyId,
    listeners: ListenerForm,
    revoked_form: RevokedForm,
    revoked_search: RevokedSearch,
    has_ipv6: bool,
    has_paths: bool,
    /// `None`: the proxy is no Envoy, or has not sent its version.
    envoy: Option<EnvoyVersion>,
    /// `None`: the proxy is no sidecar.
    group: Option<Arc<Derived<Group>>>,
    of_group: Arc<GroupResources>,
    /// Whether the proxy has the resources of its group. Otherwise `own` has all its parts.
    is_sharing: bool,
    /// The plan without its parts; `None`: the proxy is not registered.
    plan: Option<Plan>,
    own: BuiltParts,
    /// Whether the next update plans the proxy, whatever has changed.
    needs_plan: bool,
    trusted: bool,
    topics: Topics,
    leaf: Option<(ServiceName, Arc<Resource>)>,
    /// Whether the resource set is complete only with a certificate for the proxy.
    needs_leaf: bool,
    /// The secrets in the set with leaves that a gateway's plan has asked for.
    requested_leaves: BTreeMap<String, Arc<Resource>>,
    /// The linked services that a terminating gateway is planned without, because it does not have their leaves.
    withheld: BTreeSet<ServiceName>,
    /// `None`: the proxy cannot ask for its destinations.
    asked: Option<Asked>,
    /// Whether the proxy is an Envoy with all destinations, which it keeps under `on_demand_after_restart`.
    has_all_destinations: bool,
    /// Whether the plan depends on `asked`.
    is_on_demand: bool,
    set: ResourceSet,
    is_complete: bool,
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
            revoked_form: RevokedForm::default(),
            revoked_search: RevokedSearch::default(),
            has_ipv6: true,
            has_paths: true,
            envoy: None,
            group: None,
            of_group: Arc::default(),
            is_sharing: false,
            plan: None,
            own: BuiltParts::default(),
            needs_plan: true,
            trusted: false,
            topics: Topics::default(),
            leaf: None,
            needs_leaf: true,
            requested_leaves: BTreeMap::new(),
            withheld: BTreeSet::new(),
            asked: None,
            has_all_destinations: false,
            is_on_demand: false,
            set: ResourceSet::default(),
            is_complete: false,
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

    /// Changes the compiler to one for a built-in proxy that reads revoked holders in this form.
    #[must_use]
    pub fn with_revoked_form(self, revoked_form: RevokedForm) -> Self {
        Self { revoked_form, ..self }
    }

    /// Changes the compiler to one for an Envoy that searches revoked holders in this way.
    #[must_use]
    pub fn with_revoked_search(self, revoked_search: RevokedSearch) -> Self {
        Self { revoked_search, ..self }
    }

    /// Sets whether the proxy can read IPv6 addresses, which is the default.
    #[must_use]
    pub fn with_ipv6(self, has_ipv6: bool) -> Self {
        Self { has_ipv6, ..self }
    }

    /// Sets whether the proxy knows paths through mesh gateways, which is the default.
    #[must_use]
    pub fn with_paths(self, has_paths: bool) -> Self {
        Self { has_paths, ..self }
    }

    /// Changes the compiler to one for this version of Envoy, whose resources have only fields that it knows.
    #[must_use]
    pub fn with_envoy(self, envoy: Option<EnvoyVersion>) -> Self {
        Self { envoy, ..self }
    }

    /// Compiles those parts of the proxy's configuration from `state` that depend on `fired`, the topics that have
    /// changed since the last update.
    pub fn update(&mut self, state: &State, fired: &BTreeSet<Topic>) -> Update {
        let former = Arc::clone(&self.of_group);
        let was_sharing = self.is_sharing;
        let needs_plan = std::mem::take(&mut self.needs_plan);
        self.update_group(state, fired, needs_plan);

        let template = |resources: &GroupResources| resources.template.as_ref().map(Arc::as_ptr);
        let is_stale = needs_plan || template(&former) != template(&self.of_group) || self.own.is_plan_stale(fired);
        let planned = is_stale.then(|| self.plan(state));
        let difference = self.own.update(&self.shared, state, fired, planned);

        // A proxy that shares resources starts from the set of its group. Any other one updates its set in place.
        if !self.is_sharing && !was_sharing {
            difference.apply_to(&mut self.set);
        } else if !difference.is_empty() || !Arc::ptr_eq(&former, &self.of_group) || self.is_sharing != was_sharing {
            self.set = if self.is_sharing { self.of_group.set.clone() } else { ResourceSet::default() };
            let leaves = self.leaf.iter().map(|(_, leaf)| leaf).chain(self.requested_leaves.values());
            self.set.extend(self.own.resources().chain(leaves).cloned());
        }

        self.trusted = StateView::new(state).trust_domain().is_some();
        self.offer()
    }

    /// Sets the addresses for which a transparent proxy has asked. The next update answers for them.
    pub fn ask(&mut self, asked: Asked) {
        self.needs_plan |= self.asked.replace(asked).is_none() || self.is_on_demand;
    }

    /// Sets whether the proxy is an Envoy that has all destinations from an earlier stream.
    pub fn set_has_all_destinations(&mut self, has_all: bool) {
        self.needs_plan |= std::mem::replace(&mut self.has_all_destinations, has_all) != has_all;
    }

    /// Sets or renews the proxy's certificate.
    pub fn set_leaf(&mut self, leaf: &Leaf) -> Update {
        let resource = self.group.as_ref().map_or_else(|| Arc::new(secret::leaf(leaf)), |group| group.value.leaf(leaf));
        self.set.insert(Arc::clone(&resource));
        self.leaf = Some((leaf.service.clone(), resource));
        self.offer()
    }

    /// The leaves that a gateway needs besides its own. Pass them to [`set_requested_leaf`](Self::set_requested_leaf),
    /// and then call [`settle_leaves`](Self::settle_leaves).
    #[must_use]
    pub fn leaf_requests(&self) -> Vec<LeafRequest> {
        self.plan.iter().flat_map(|plan| &plan.leaves).cloned().collect()
    }

    /// Sets or renews a leaf that a gateway needs besides its own.
    pub fn set_requested_leaf(&mut self, request: &LeafRequest, leaf: &Leaf) {
        let resource = Arc::new(gateway::leaf(request.secret(), leaf));
        self.set.insert(Arc::clone(&resource));
        self.requested_leaves.insert(request.secret(), resource);
    }

    /// Removes the leaf certificates that a gateway no longer needs, and the linked services in `refused` with their
    /// leaves. Plans the gateway again if the set of omitted services, `withheld`, changes.
    ///
    /// The first resource set waits for the leaves of all other services, because a running gateway that changes servers
    /// must not lose any. Later sets leave a service out until it has a leaf, so that no other change waits for the CA.
    pub fn settle_leaves(&mut self, state: &State, refused: BTreeSet<ServiceName>) -> Update {
        let mut needed = BTreeSet::new();
        let mut withheld = refused;
        for request in self.leaf_requests() {
            if let LeafRequest::Linked(service) = &request {
                if self.offered.is_some() && !self.requested_leaves.contains_key(&request.secret()) {
                    withheld.insert(service.clone());
                }
                if withheld.contains(service) {
                    continue;
                }
            }
            needed.insert(request.secret());
        }

        for (name, _) in self.requested_leaves.extract_if(.., |name, _| !needed.contains(name)) {
            self.set.remove(ResourceType::Secret, &name);
        }

        if withheld == self.withheld {
            return self.offer();
        }
        self.withheld = withheld;
        self.needs_plan = true;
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
        self.plan.as_ref().map(|plan| &plan.service)
    }

    /// The service of the proxy, if it is a sidecar.
    #[must_use]
    pub fn sidecar_of(&self) -> Option<&ServiceName> {
        if self.group.is_some() { self.service() } else { None }
    }

    /// Whether the proxy's resource set can be compiled. Even if it can, the certificate may be missing.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        match (self.plan.as_ref(), self.trusted) {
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

    /// Whether [`Self::resources`] is outdated, because the next set waits for a certificate.
    #[must_use]
    pub const fn is_held_back(&self) -> bool {
        self.offered.is_some() && !self.is_complete
    }

    /// The resources that have been compiled, even if the set is not complete without certificates.
    #[must_use]
    pub fn compiled(&self) -> &ResourceSet {
        &self.set
    }

    /// The topics of the state on which the resource set depends. Call [`update`](Self::update) after one of them has
    /// changed.
    #[must_use]
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Notices about settings of the proxy that are ignored or applied differently, sorted and without duplicates.
    #[must_use]
    pub fn notices(&self) -> Vec<Notice> {
        let mut notices: BTreeSet<&Notice> = self.own.notices().collect();
        if let Some(plan) = &self.plan {
            notices.extend(plan.notices.iter().chain(&plan.of_entries));
        }
        if self.is_sharing {
            notices.extend(self.of_group.parts.notices());
        }
        notices.into_iter().cloned().collect()
    }

    /// Finds the proxy's group if its registration has changed, and takes the group's resources for `state`.
    fn update_group(&mut self, state: &State, fired: &BTreeSet<Topic>, is_new: bool) {
        let ProxyId { node, id } = &self.proxy;
        let former = self.group.clone();
        let is_new = is_new || fired.contains(&Topic::Instance(node.clone(), id.clone()));
        if is_new || (self.asked.is_some() && self.of_group.parts.is_plan_stale(fired)) {
            self.choose_group(state, is_new);
        }

        let is_member = former.as_ref().map(Arc::as_ptr) == self.group.as_ref().map(Arc::as_ptr);
        if !is_member || self.of_group.parts.is_stale(fired) {
            self.of_group = match &self.group {
                Some(group) => {
                    group.value.resources(&self.shared, state, &self.of_group, fired, self.answered(), is_member)
                }
                None => Arc::default(),
            };
        }
    }

    /// Decides whether the proxy gets its destinations on demand, and looks up its group if that has changed or
    /// `is_new`.
    fn choose_group(&mut self, state: &State, is_new: bool) {
        let view = StateView::untracked(state);
        let service = view.own_service(&self.proxy.node, &self.proxy.id).map(|service| service.value);

        // An Envoy that has all destinations may have to keep them until it restarts.
        let asks = |sidecar: &Service| {
            is_on_demand(&view, sidecar) && !(self.has_all_destinations && is_on_demand_after_restart(&view, sidecar))
        };
        let was_on_demand = self.is_on_demand;
        self.is_on_demand = self.asked.is_some() && service.as_deref().is_some_and(asks);
        if let Some(service) = &service
            && self.listeners != ListenerForm::BuiltInProxy
        {
            self.has_all_destinations = !self.is_on_demand && is_transparent(&view, service);
        }

        if is_new || self.is_on_demand != was_on_demand {
            self.group =
                service.and_then(|service| self.shared.group(state, &service, self.listeners, self.answered()));
        }
    }

    /// The addresses for which the plan answers.
    fn answered(&self) -> Option<&Asked> {
        if self.is_on_demand { self.asked.as_ref() } else { None }
    }

    /// Plans the parts that the group does not have.
    fn plan(&mut self, state: &State) -> Planned {
        let mesh = self.shared.mesh();
        let view = StateView::new(state);
        let half = self.of_group.template.as_ref().and_then(|template| template.instance(mesh, &view, &self.proxy));
        self.is_sharing = half.is_some();
        self.plan = half.or_else(|| {
            self.shared.count_plan();
            plan_without(mesh, &view, &self.proxy, self.listeners, &self.withheld, self.answered())
        });

        let mut parts = self.plan.as_mut().map(|plan| std::mem::take(&mut plan.parts)).unwrap_or_default();
        if self.listeners == ListenerForm::BuiltInProxy && self.plan.is_some() {
            // The revoked holders depend on both halves of the plan. The proxy's own secrets override those of its group.
            let all = parts.iter().chain(self.of_group.parts.planned());
            let roots = RootsWithRevoked::replacing(all, self.revoked_form);
            parts.retain(|part| !matches!(part, Part::Roots | Part::TrustBundle(_)));
            parts.extend(roots);
        }
        if !self.has_paths {
            ignore_selectors(&mut parts);
        } else if let Some(plan) = &self.plan {
            give_paths(plan, &mut parts, self.of_group.parts.planned().take_while(|_| self.is_sharing));
        }
        if self.revoked_search != RevokedSearch::default() {
            for mut part in std::mem::take(&mut parts) {
                self.revoked_search.apply_to(&mut part);
                parts.insert(part);
            }
        }
        if !self.has_ipv6 {
            parts = parts.into_iter().map(without_ipv6::adapt).collect();
        }
        if let Some(envoy) = self.envoy
            && let Some(plan) = &mut self.plan
        {
            plan.notices.extend(spans::adapt_to(envoy, &mut parts));
        }
        Planned { parts, topics: view.into_topics() }
    }

    /// Publishes the topics, and the resource set if it is complete. Returns which of them have changed.
    fn offer(&mut self) -> Update {
        let sets = [&self.own.topics, &self.of_group.parts.topics];
        let topics = sets.map(Arc::as_ptr) != self.topics.0.each_ref().map(Arc::as_ptr);
        self.topics = Topics(sets.map(Arc::clone));

        let own_leaf = self.leaf.as_ref().is_some_and(|(service, _)| Some(service) == self.service());
        let is_withheld =
            |request: &LeafRequest| matches!(request, LeafRequest::Linked(service) if self.withheld.contains(service));
        let mut requests = self.plan.iter().flat_map(|plan| &plan.leaves);
        let has_leaves =
            requests.all(|request| is_withheld(request) || self.requested_leaves.contains_key(&request.secret()));
        self.is_complete = (own_leaf || !self.needs_leaf) && has_leaves && self.readiness() == Readiness::Ready;

        let resources = self.is_complete && self.offered.as_ref() != Some(&self.set);
        if resources {
            self.offered = Some(self.set.clone());
        }
        Update { resources, topics }
    }
}
