//! Finds the proxies that would get other xDS resources in a candidate state, for the plan of a dry run, and
//! those that close connections after a write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use weft_host::pool::Queue;
use weft_host::{PlanRefused, ServiceImpact};
use weft_mesh::effective::is_transparent;
use weft_mesh::plan::{ListenerForm, is_on_demand, is_on_demand_after_restart};
use weft_mesh::replicas::Replica;
use weft_mesh::{ProxyId, Scope};
use weft_model::ServiceName;
use weft_model::health::CheckStatus;
use weft_policy::affected::{Affected, Candidates};
use weft_state::{State, StateView};
use weft_xds::ledger::Ledger;
use weft_xds::resources::{INTERNAL_LISTENER, ProxyCompiler, SharedResources, listeners, replaced_listeners};
use weft_xds::set::ResourceSet;

/// How long a plan may take, with the wait for other plans.
const TIME_MAX: Duration = Duration::from_secs(30);

/// The most listeners that are named for one service.
const LISTENERS_MAX: usize = 8;

/// For how many replicas a plan names the listeners and notices, besides the first proxy of each group.
const DETAILED_MAX: usize = 16;

/// For how many services a write compiles a proxy, and after what time it begins no further one.
const SAMPLE_MAX: usize = 12;
const SAMPLE_TIME: Duration = Duration::from_secs(1);

/// Compiles proxies for candidate states.
pub struct Planner {
    live: Arc<SharedResources>,
}

/// The states before and after a change, each with its cache.
struct Comparison<'a>([(&'a State, Arc<SharedResources>); 2]);

/// The effect of a change on one proxy.
struct Effect {
    is_changed: bool,
    listeners: Vec<String>,
    notices: Vec<String>,
}

impl Planner {
    pub(super) fn new(live: Arc<SharedResources>) -> Self {
        Self { live }
    }

    /// The effect of a change on the registered proxies, by service.
    pub(super) async fn impact(&self, before: Arc<State>, after: State) -> Result<Vec<ServiceImpact>, PlanRefused> {
        let deadline = Instant::now() + TIME_MAX;
        let work = Queue::Plans.run(|| impact(self.live.mesh().scope(), &before, &after, deadline));
        tokio::time::timeout(TIME_MAX, work).await.ok().flatten().ok_or(PlanRefused)
    }

    /// See [`weft_host::ProxyLedger::closing`].
    pub(super) async fn closing(
        &self,
        ledger: Ledger,
        before: Arc<State>,
        after: Arc<State>,
    ) -> (Vec<ServiceImpact>, bool) {
        Queue::Notices.run(|| closing(&self.live, &ledger, &before, &after)).await
    }
}

/// `None` if the deadline has passed.
fn impact(scope: &Scope, before: &State, after: &State, deadline: Instant) -> Option<Vec<ServiceImpact>> {
    let candidates = Affected::by(before, after).proxies();
    let comparison = Comparison::new(scope, &candidates, [before, after]);
    let effect_on = |proxy: &Replica<'_>| (Instant::now() <= deadline).then(|| comparison.effect(&proxy.id()));
    let mut services = BTreeMap::<&ServiceName, ServiceImpact>::new();
    let mut detailed = 0;
    for group in &candidates.groups {
        let mut effect = effect_on(&group[0])?;
        if !effect.is_changed && effect.notices.is_empty() {
            continue;
        }
        for (position, proxy) in group.iter().enumerate() {
            // Listeners and notices have the addresses and IDs of their proxies.
            let has_notices = !effect.notices.is_empty();
            let is_detailed = detailed < DETAILED_MAX && (has_notices || !effect.listeners.is_empty());
            if position > 0 && (is_detailed || (has_notices && proxy.service != group[position - 1].service)) {
                (effect, detailed) = (effect_on(proxy)?, detailed + 1);
            }
            effect.add_to(services.entry(proxy.service).or_default());
        }
    }
    Some(services.into_iter().map(|(service, row)| ServiceImpact { service: service.clone(), ..row }).collect())
}

fn closing(live: &Arc<SharedResources>, ledger: &Ledger, before: &State, after: &State) -> (Vec<ServiceImpact>, bool) {
    let candidates = Affected::by(before, after).enforcing_proxies();
    let groups = &candidates.groups;
    let views = [before, after].map(StateView::untracked);
    // Both states are committed, so one cache serves them. That of the streams would plan all destinations.
    let cache = if groups.iter().any(|group| views.iter().any(|view| is_transparent(view, group[0].registration))) {
        SharedResources::new(Arc::new(candidates.mesh(live.mesh().scope())))
    } else {
        Arc::clone(live)
    };
    let deadline = Instant::now() + SAMPLE_TIME;
    let mut found = Vec::new();
    for (position, proxy) in envoys(before, groups, ledger).enumerate() {
        if position == SAMPLE_MAX || Instant::now() > deadline {
            return (found, true);
        }
        let id = proxy.id();
        let [was, is] = [before, after].map(|state| listeners(&cache, state, &id));
        let (closed, _) = closed_listeners(&id, [(before, &was), (after, &is)]);
        let listeners: BTreeSet<_> = closed.into_iter().take(LISTENERS_MAX).collect();
        if !listeners.is_empty() {
            found.push(ServiceImpact { service: proxy.service.clone(), listeners, ..Default::default() });
        }
    }
    (found, false)
}

/// One running proxy of each service that may be an Envoy.
fn envoys<'a>(
    state: &'a State,
    groups: &'a [Vec<Replica<'a>>],
    ledger: &Ledger,
) -> impl Iterator<Item = &'a Replica<'a>> {
    let services = groups.iter().flatten().map(|proxy| proxy.service.clone()).collect();
    let is_envoy: BTreeMap<_, _> = ledger.identities_of(&services, |it| {
        (ProxyId { node: it.node_name.as_str().into(), id: it.node.as_str().into() }, it.agent.starts_with("envoy"))
    });
    let view = StateView::untracked(state);
    let mut seen = BTreeSet::new();
    groups.iter().flatten().filter(move |proxy| {
        // Of a proxy on another server, only the health is known.
        let is_healthy = || {
            let mut checks = view.instance(proxy.node, &proxy.registration.id).into_iter().flat_map(|it| it.checks);
            checks.all(|check| check.value.status != CheckStatus::Critical)
        };
        !seen.contains(proxy.service)
            && is_envoy.get(&proxy.id()).copied().unwrap_or_else(is_healthy)
            && seen.insert(proxy.service)
    })
}

impl<'a> Comparison<'a> {
    /// Gives each state a cache of its own, because that of the streams must get nothing of a candidate state.
    fn new(scope: &Scope, candidates: &Candidates<'_>, states: [&'a State; 2]) -> Self {
        Self(states.map(|state| (state, SharedResources::new(Arc::new(candidates.mesh(scope))))))
    }

    /// Compares the resources of an Envoy that this version of weft has started.
    fn effect(&self, proxy: &ProxyId) -> Effect {
        let [old, new] = self.0.each_ref().map(|(state, shared)| {
            let mut compiler =
                ProxyCompiler::new(Arc::clone(shared), proxy.clone()).with_listeners(ListenerForm::LATEST);
            let _ = compiler.update(state, &BTreeSet::new());
            compiler
        });
        let was = old.compiled();
        let is = new.compiled();
        let known = BTreeSet::from_iter(old.notices());
        let (listeners, asks_otherwise) = closed_listeners(proxy, [(self.0[0].0, was), (self.0[1].0, is)]);
        let notices = new.notices().iter().filter(|notice| !known.contains(notice)).map(ToString::to_string).collect();
        Effect { is_changed: was != is || asks_otherwise, listeners, notices }
    }
}

/// The listeners whose connections a running Envoy closes between two states, and whether its `transparent_destinations` differ.
fn closed_listeners(proxy: &ProxyId, states: [(&State, &ResourceSet); 2]) -> (Vec<String>, bool) {
    let mut listeners = replaced_listeners(states[0].1, states[1].1);
    // That filter chain of a transparent proxy closes all its connections anyway.
    listeners.retain(|name| !name.ends_with(" (refused)"));
    // Both sets have all destinations, so they do not show a change of that setting.
    let [asked, asks] = states.map(|(state, _)| {
        let view = StateView::untracked(state);
        let own = view.own_service(&proxy.node, &proxy.id).filter(|own| is_transparent(&view, &own.value))?;
        Some((is_on_demand(&view, &own.value), is_on_demand_after_restart(&view, &own.value)))
    });
    if asked.is_some() && asked != asks && matches!(asks, Some((_, false))) {
        listeners.push(INTERNAL_LISTENER.to_owned());
    }
    (listeners, asked != asks)
}

impl Effect {
    fn add_to(&self, row: &mut ServiceImpact) {
        row.changed += usize::from(self.is_changed);
        row.reconnecting += usize::from(!self.listeners.is_empty());
        row.listeners.extend(self.listeners.iter().take(LISTENERS_MAX.saturating_sub(row.listeners.len())).cloned());
        row.notices.extend(self.notices.iter().cloned());
    }
}
