//! Caches the parts of proxy configurations that all streams share, such as clusters. Each part is built once per
//! change, by the first stream that needs it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use weft_mesh::memo::{Derived, Memo};
use weft_mesh::plan::{Cluster, ListenerForm, Plan, ProxyId, plan_without};
use weft_mesh::{Mesh, Part};
use weft_model::ServiceName;
use weft_state::{State, StateView};

use super::part::{self, Built};

/// The xDS resources for a part of a proxy's configuration, with the topics of the state on which they depend.
pub type Compiled = Arc<Derived<Built>>;

/// A cache of xDS resources that the configurations of several proxies share.
#[derive(Debug)]
pub struct SharedResources {
    mesh: Arc<Mesh>,
    parts: Memo<Arc<Part>, Built>,
    plans: AtomicU64,
    clusters_by_name: Memo<Arc<Cluster>, Built>,
}

/// The number of configuration parts that the cache can contain before it drops those that no stream uses.
const ROOM: usize = 256;

impl SharedResources {
    /// Creates an empty cache of xDS resources.
    #[must_use]
    pub fn new(mesh: Arc<Mesh>) -> Arc<Self> {
        let (parts, clusters_by_name) = (Memo::with_room(ROOM), Memo::with_room(ROOM));
        Arc::new(Self { mesh, parts, plans: AtomicU64::new(0), clusters_by_name })
    }

    /// The cache of mesh values from which the xDS resources are built.
    #[must_use]
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// How many parts of proxy configurations all streams together have built.
    #[must_use]
    pub fn builds(&self) -> u64 {
        self.parts.computed()
    }

    /// How many plans all streams together have made.
    #[must_use]
    pub fn plans(&self) -> u64 {
        self.plans.load(Ordering::Relaxed)
    }

    /// A part in the copy that other proxies have too.
    pub(super) fn intern(&self, part: Part) -> Arc<Part> {
        let part = Arc::new(part);
        self.parts.shared_key(&part).unwrap_or(part)
    }

    pub(super) fn plan(
        &self,
        state: &State,
        proxy: &ProxyId,
        form: ListenerForm,
        withheld: &BTreeSet<ServiceName>,
    ) -> Derived<Option<Plan>> {
        self.plans.fetch_add(1, Ordering::Relaxed);
        let view = StateView::new(state);
        let value = plan_without(&self.mesh, &view, proxy, form, withheld);
        Derived { value, reads: view.reads() }
    }

    pub(super) fn part(&self, state: &State, part: &Arc<Part>) -> Compiled {
        self.parts.get(state, part, |view| part::build(&self.mesh, view, part))
    }

    pub(super) fn cluster_by_name(&self, state: &State, spec: &Arc<Cluster>) -> Compiled {
        self.clusters_by_name.get(state, spec, |view| part::build_by_name(&self.mesh, view, spec))
    }
}
