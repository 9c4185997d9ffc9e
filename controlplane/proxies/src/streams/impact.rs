//! Finds the proxies that would get other xDS resources in a candidate state, for the plan of a dry run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use weft_api::host::{PlanRefused, ServiceImpact};
use weft_mesh::plan::ListenerForm;
use weft_mesh::{Mesh, ProxyId};
use weft_model::ServiceName;
use weft_state::State;
use weft_xds::resources::{ProxyCompiler, SharedResources};
use weft_xds::set::ResourceType;

use crate::rollout::concerned::{Registered, registered};

/// The largest number of plans that a server makes at the same time.
const PLANS_MAX: usize = 2;

/// How long a plan may take, with the wait for other plans.
const TIME_MAX: Duration = Duration::from_secs(5);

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
    for Registered { id: proxy, service, .. } in registered(before).into_iter().filter(|_| !topics.is_empty()) {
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
        let mut listeners = was.changed(is, ResourceType::Listener);
        row.changed += usize::from(was != is);
        row.reconnecting += usize::from(listeners.any(|name| was.get(ResourceType::Listener, name).is_some()));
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
