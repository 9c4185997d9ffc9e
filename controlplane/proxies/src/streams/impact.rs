//! Finds the proxies that would get other xDS resources in a candidate state, for the plan of a dry run, and
//! those that close connections after a write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use weft_api::host::{PlanRefused, ServiceImpact};
use weft_mesh::plan::ListenerForm;
use weft_mesh::{Mesh, ProxyId};
use weft_model::catalog::ProxyMode;
use weft_model::config_entry::Kind;
use weft_model::health::CheckStatus;
use weft_model::names::WILDCARD;
use weft_model::{ServiceName, Topic};
use weft_state::{Instance, State, StateView};
use weft_xds::ledger::Ledger;
use weft_xds::resources::{ProxyCompiler, SharedResources, replaced_listeners};

use crate::rollout::concerned::{Registered, is_policy, registered};

/// The largest number of plans that a server makes at the same time.
const PLANS_MAX: usize = 2;

/// How long a plan may take, with the wait for other plans.
const TIME_MAX: Duration = Duration::from_secs(5);

/// The most listeners that are named for one service.
const LISTENERS_MAX: usize = 8;

/// For how many services a write compiles a proxy, and after what time it begins no further one.
const SAMPLE_MAX: usize = 12;
const SAMPLE_TIME: Duration = Duration::from_secs(1);

/// Compiles proxies for candidate states.
pub struct Planner {
    /// The cache of this server's xDS streams, which only real states may use.
    live: Arc<SharedResources>,
    permits: Arc<Semaphore>,
}

impl Planner {
    pub(super) fn new(live: Arc<SharedResources>) -> Self {
        Self { live, permits: Arc::new(Semaphore::new(PLANS_MAX)) }
    }

    /// The effect of a change on the registered proxies, by service.
    pub(super) async fn impact(&self, before: Arc<State>, after: State) -> Result<Vec<ServiceImpact>, PlanRefused> {
        let (live, deadline) = (Arc::clone(&self.live), Instant::now() + TIME_MAX);
        let permit = tokio::time::timeout(TIME_MAX, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or(PlanRefused)?;
        let work = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            compare(&live, &before, &after, deadline)
        });
        work.await.ok().flatten().ok_or(PlanRefused)
    }

    /// See [`weft_api::host::ProxyLedger::closing`].
    pub(super) async fn closing(
        &self,
        ledger: Ledger,
        before: Arc<State>,
        after: Arc<State>,
    ) -> (Vec<ServiceImpact>, bool) {
        let live = Arc::clone(&self.live);
        let work = move || {
            let topics: BTreeSet<_> = after.changes_since(&before).0.into_iter().filter(is_policy).collect();
            // In the cache of the streams, the older state would replace current values.
            let former = SharedResources::new(Arc::new(Mesh::new(live.mesh().scope().clone())));
            let (deadline, mut found) = (Instant::now() + SAMPLE_TIME, Vec::new());
            for (position, (service, proxy)) in sample(&before, &topics, &ledger).into_iter().enumerate() {
                if position == SAMPLE_MAX || Instant::now() > deadline {
                    return (found, true);
                }
                let new = compiled(&live, &after, &proxy);
                if !new.topics().is_disjoint(&topics) {
                    let all = replaced_listeners(compiled(&former, &before, &proxy).compiled(), new.compiled());
                    let listeners: BTreeSet<_> = all.into_iter().take(LISTENERS_MAX).collect();
                    found.extend((!listeners.is_empty()).then(|| ServiceImpact {
                        service,
                        listeners,
                        ..Default::default()
                    }));
                }
            }
            (found, false)
        };
        tokio::task::spawn_blocking(work).await.unwrap_or_default()
    }
}

/// One running proxy of each service that may be an Envoy. The services that the topics name come first, then their callers,
/// then gateways. For the intentions of single services, only their own proxies count.
fn sample(state: &State, topics: &BTreeSet<Topic>, ledger: &Ledger) -> Vec<(ServiceName, ProxyId)> {
    let (view, mut names, mut is_general) = (StateView::new(state), BTreeSet::new(), false);
    for topic in topics {
        is_general |= *topic == Topic::DefaultPolicy;
        if let Topic::ConfigEntry(kind, name) = topic {
            is_general |= *kind != Kind::ServiceIntentions || name == WILDCARD;
            names.insert(ServiceName::from(name));
        }
    }
    let mut proxies: Vec<Instance> = match is_general {
        true => registered(state).iter().filter_map(|it| view.instance(&it.id.node, &it.id.id)).collect(),
        false => names.iter().flat_map(|name| view.connect_instances(name)).collect(),
    };
    proxies.sort_by_cached_key(|proxy| {
        let own = &proxy.service.value;
        let mut upstreams = own.proxy.iter().flat_map(|proxy| &proxy.upstreams);
        let is_named = own.proxy_identity().is_some_and(|service| names.contains(service));
        (!is_named, !upstreams.any(|it| names.contains(&it.destination_name)), !own.kind.is_gateway())
    });
    let wanted: BTreeSet<_> = proxies.iter().map(|proxy| proxy.service.value.id.as_str()).collect();
    let is_envoy: BTreeMap<_, _> = ledger.identities(|it| {
        let id = || ProxyId { node: it.node_name.as_str().into(), id: it.node.as_str().into() };
        wanted.contains(it.node.as_str()).then(|| (id(), it.agent.starts_with("envoy")))
    });
    let mut seen = BTreeSet::new();
    let chosen = proxies.iter().filter_map(|proxy| {
        let id = ProxyId { node: proxy.node.value.name.clone(), id: proxy.service.value.id.clone() };
        // Of a proxy on another server, only the health is known.
        let is_healthy = || proxy.checks.iter().all(|check| check.value.status != CheckStatus::Critical);
        let service = proxy.service.value.proxy_identity()?;
        (is_envoy.get(&id).copied().unwrap_or_else(is_healthy) && seen.insert(service)).then(|| (service.clone(), id))
    });
    chosen.collect()
}

/// The proxies that may read one of the topics. The intentions of a service concern no sidecar of another service, unless that
/// is transparent.
fn candidates(state: &State, topics: &BTreeSet<Topic>) -> Vec<Registered> {
    let is_intention = |topic: &Topic| {
        matches!(topic, Topic::Intentions(name) if *name != WILDCARD)
            || matches!(topic, Topic::AllIntentions | Topic::ConfigKind(Kind::ServiceIntentions))
            || matches!(topic, Topic::ConfigEntry(Kind::ServiceIntentions, _))
    };
    let mut all = if topics.is_empty() { Vec::new() } else { registered(state) };
    let is_transparent = |mode: Option<ProxyMode>| mode == Some(ProxyMode::Transparent);
    if topics.iter().all(is_intention) && !is_transparent(StateView::new(state).proxy_defaults().map(|all| all.mode)) {
        all.retain(|Registered { id, service, .. }| {
            let view = StateView::new(state);
            let own = view.own_service(&id.node, &id.id).map(|own| own.value);
            topics.contains(&Topic::Intentions(service.clone()))
                || own.is_none_or(|own| own.kind.is_gateway() || is_transparent(own.proxy.as_ref().map(|it| it.mode)))
                || is_transparent(view.service_defaults(service.as_str()).map(|defaults| defaults.mode))
        });
    }
    all
}

/// `None` if the deadline has passed.
fn compare(
    live: &Arc<SharedResources>,
    before: &State,
    after: &State,
    deadline: Instant,
) -> Option<Vec<ServiceImpact>> {
    let candidate = SharedResources::new(Arc::new(Mesh::new(live.mesh().scope().clone())));
    let topics = after.changes_since(before).0;
    let mut services = BTreeMap::<ServiceName, ServiceImpact>::new();
    for Registered { id: proxy, service, .. } in candidates(before, &topics) {
        if Instant::now() > deadline {
            return None;
        }
        let old = compiled(live, before, &proxy);
        if old.topics().is_disjoint(&topics) {
            continue;
        }
        let new = compiled(&candidate, after, &proxy);
        let (was, is) = (old.compiled(), new.compiled());
        let known = old.notices();
        let notices: Vec<_> = new.notices().into_iter().filter(|notice| !known.contains(notice)).collect();
        if was == is && notices.is_empty() {
            continue;
        }
        let row = services.entry(service.clone()).or_insert_with(|| ServiceImpact { service, ..Default::default() });
        let listeners = replaced_listeners(was, is);
        row.changed += usize::from(was != is);
        row.reconnecting += usize::from(!listeners.is_empty());
        row.listeners.extend(listeners.into_iter().take(LISTENERS_MAX.saturating_sub(row.listeners.len())));
        row.notices.extend(notices.iter().map(ToString::to_string));
    }
    Some(services.into_values().collect())
}

/// The resources of an Envoy that this version of weft has started.
fn compiled(shared: &Arc<SharedResources>, state: &State, proxy: &ProxyId) -> ProxyCompiler {
    let mut compiler = ProxyCompiler::new(Arc::clone(shared), proxy.clone()).with_listeners(ListenerForm::Tolerant);
    let _ = compiler.update(state, &BTreeSet::new());
    compiler
}
