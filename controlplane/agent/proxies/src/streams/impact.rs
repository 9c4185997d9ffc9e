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
    envoy_notices: Vec<String>,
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

/// Sums up by service how the change from `before` to `after` affects the proxies, including notices about ignored
/// settings. Replicas in one group get the same configuration, so most of them are not compiled, and reuse the last
/// computed effect. `None` if the deadline has passed.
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
            // Listeners and notices contain the address and ID of their proxy, so some further replicas are compiled.
            let has_notices = !effect.notices.is_empty();
            let is_detailed = detailed < DETAILED_MAX && (has_notices || !effect.listeners.is_empty());
            let starts_service = position > 0 && proxy.service != group[position - 1].service;
            if (position > 0 && is_detailed) || (starts_service && has_notices) {
                effect = effect_on(proxy)?;
                detailed += 1;
            }
            effect.add_to(services.entry(proxy.service).or_default());
        }
    }

    Some(services.into_iter().map(|(service, row)| ServiceImpact { service: service.clone(), ..row }).collect())
}

/// Finds the services whose Envoys close connections because of a committed write, by comparing the listeners of one
/// proxy for each service. The flag is true if the search stopped at its limit, so that there may be more.
fn closing(live: &Arc<SharedResources>, ledger: &Ledger, before: &State, after: &State) -> (Vec<ServiceImpact>, bool) {
    let candidates = Affected::by(before, after).enforcing_proxies();
    let groups = &candidates.groups;

    // Both states are committed, so the streams' cache can serve them. But for a transparent proxy it would plan all
    // destinations, so that case gets a smaller cache.
    let views = [before, after].map(StateView::untracked);
    let has_transparent_proxy =
        groups.iter().any(|group| views.iter().any(|view| is_transparent(view, group[0].registration)));
    let cache = if has_transparent_proxy {
        SharedResources::new(Arc::new(candidates.mesh(live.mesh().scope())))
    } else {
        Arc::clone(live)
    };

    let deadline = Instant::now() + SAMPLE_TIME;
    let mut impacts = Vec::new();
    for (position, proxy) in envoys(before, groups, ledger).enumerate() {
        if position == SAMPLE_MAX || Instant::now() > deadline {
            return (impacts, true);
        }

        let id = proxy.id();
        let old = Compiled { state: before, resources: &listeners(&cache, before, &id) };
        let new = Compiled { state: after, resources: &listeners(&cache, after, &id) };
        let closed = compare_listeners(&id, old, new).closed;
        let listeners: BTreeSet<_> = closed.into_iter().take(LISTENERS_MAX).collect();
        if !listeners.is_empty() {
            impacts.push(ServiceImpact { service: proxy.service.clone(), listeners, ..Default::default() });
        }
    }
    (impacts, false)
}

/// Picks at most one proxy for each service: the first that is connected to this server as an Envoy, or that is not
/// connected to this server and whose health is not critical.
fn envoys<'a>(
    state: &'a State,
    groups: &'a [Vec<Replica<'a>>],
    ledger: &Ledger,
) -> impl Iterator<Item = &'a Replica<'a>> {
    let services = groups.iter().flatten().map(|proxy| proxy.service.clone()).collect();
    let is_envoy: BTreeMap<_, _> = ledger.identities_of(&services, |identity| {
        let proxy = ProxyId { node: identity.node_name.as_str().into(), id: identity.node.as_str().into() };
        (proxy, identity.agent.starts_with("envoy"))
    });

    let view = StateView::untracked(state);
    let mut sampled_services = BTreeSet::new();
    groups.iter().flatten().filter(move |proxy| {
        if sampled_services.contains(proxy.service) {
            return false;
        }

        let may_be_envoy = match is_envoy.get(&proxy.id()) {
            Some(is_envoy) => *is_envoy,
            // Of a proxy on another server, only the health is known.
            None => !is_critical(&view, proxy),
        };
        if may_be_envoy {
            sampled_services.insert(proxy.service);
        }
        may_be_envoy
    })
}

fn is_critical(view: &StateView<'_>, proxy: &Replica<'_>) -> bool {
    let Some(instance) = view.instance(proxy.node, &proxy.registration.id) else { return false };
    instance.checks.iter().any(|check| check.value.status == CheckStatus::Critical)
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

        let [(state_before, _), (state_after, _)] = &self.0;
        let before = Compiled { state: state_before, resources: old.compiled() };
        let after = Compiled { state: state_after, resources: new.compiled() };
        let listeners = compare_listeners(proxy, before, after);
        let is_changed = before.resources != after.resources || listeners.has_other_destination_mode;

        let known = BTreeSet::from_iter(old.notices());
        let notices: Vec<_> =
            new.notices().iter().filter(|notice| !known.contains(notice)).map(ToString::to_string).collect();
        let envoy_notices = self.only_for_envoy(proxy, notices.clone());
        Effect { is_changed, listeners: listeners.closed, notices, envoy_notices }
    }

    /// Removes the notices that the built-in proxy would get too.
    fn only_for_envoy(&self, proxy: &ProxyId, mut notices: Vec<String>) -> Vec<String> {
        if notices.is_empty() {
            return notices;
        }

        let [_, (state, shared)] = &self.0;
        let mut compiler =
            ProxyCompiler::new(Arc::clone(shared), proxy.clone()).with_listeners(ListenerForm::BuiltInProxy);
        let _ = compiler.update(state, &BTreeSet::new());

        let common: BTreeSet<_> = compiler.notices().iter().map(ToString::to_string).collect();
        notices.retain(|notice| !common.contains(notice));
        notices
    }
}

/// A proxy's resources, with the state from which they were compiled.
#[derive(Clone, Copy)]
struct Compiled<'a> {
    state: &'a State,
    resources: &'a ResourceSet,
}

struct ListenerChanges {
    /// The listeners whose connections a running Envoy closes.
    closed: Vec<String>,
    /// Whether the proxy's `transparent_destinations` setting has changed.
    has_other_destination_mode: bool,
}

fn compare_listeners(proxy: &ProxyId, before: Compiled<'_>, after: Compiled<'_>) -> ListenerChanges {
    let mut closed = replaced_listeners(before.resources, after.resources);
    // That filter chain of a transparent proxy closes all its connections anyway.
    closed.retain(|name| !name.ends_with(" (refused)"));

    // Both sets have all destinations, so they do not show a change of that setting.
    let old_mode = DestinationMode::of(before.state, proxy);
    let new_mode = DestinationMode::of(after.state, proxy);
    let has_other_destination_mode = old_mode != new_mode;
    if has_other_destination_mode && old_mode.is_some() && new_mode.is_some_and(|mode| !mode.on_demand_after_restart) {
        closed.push(INTERNAL_LISTENER.to_owned());
    }
    ListenerChanges { closed, has_other_destination_mode }
}

/// Whether a transparent proxy gets its destinations on demand.
#[derive(PartialEq)]
struct DestinationMode {
    on_demand: bool,
    on_demand_after_restart: bool,
}

impl DestinationMode {
    /// `None` unless the proxy is registered and transparent.
    fn of(state: &State, proxy: &ProxyId) -> Option<Self> {
        let view = StateView::untracked(state);
        let registration = view.own_service(&proxy.node, &proxy.id)?.value;
        if !is_transparent(&view, &registration) {
            return None;
        }
        Some(Self {
            on_demand: is_on_demand(&view, &registration),
            on_demand_after_restart: is_on_demand_after_restart(&view, &registration),
        })
    }
}

impl Effect {
    fn add_to(&self, row: &mut ServiceImpact) {
        row.changed += usize::from(self.is_changed);
        row.reconnecting += usize::from(!self.listeners.is_empty());
        row.listeners.extend(self.listeners.iter().take(LISTENERS_MAX.saturating_sub(row.listeners.len())).cloned());
        row.notices.extend(self.notices.iter().cloned());
        row.envoy_notices.extend(self.envoy_notices.iter().cloned());
    }
}
