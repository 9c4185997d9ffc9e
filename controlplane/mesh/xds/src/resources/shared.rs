//! Caches the parts of proxy configurations that all streams share, such as clusters. Each part is built once per
//! change, by the first stream that needs it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sha2::{Digest as _, Sha256};
use weft_mesh::memo::{Derived, Memo};
use weft_mesh::plan::{Asked, Cluster, Coverage, EdgeRoutes, GatewayPart, ListenerForm, Template};
use weft_mesh::{Mesh, Part};
use weft_model::catalog::Service;
use weft_state::{State, StateView};

use super::gateway::EncodedHosts;
use super::group::Group;
use super::part::{self, Built};

/// The xDS resources for a part of a proxy's configuration, with the topics of the state on which they depend.
pub type Compiled = Arc<Derived<Built>>;

/// A cache of xDS resources that the configurations of several proxies share.
#[derive(Debug)]
pub struct SharedResources {
    mesh: Arc<Mesh>,
    parts: Memo<Arc<Part>, Built>,
    /// The listeners with all destinations and the route tables of gateways, which are too large to keep many unused ones.
    large_parts: Memo<Arc<Part>, Built>,
    hosts: EncodedHosts,
    /// By the digest of the registration and of the asked addresses.
    groups: Memo<([u8; 32], ListenerForm), Group>,
    plans: AtomicU64,
    clusters_by_name: Memo<Arc<Cluster>, Built>,
}

/// The number of configuration parts that the cache can contain before it drops those that no stream uses.
const ROOM: usize = 256;

impl SharedResources {
    /// Creates an empty cache of xDS resources.
    #[must_use]
    pub fn new(mesh: Arc<Mesh>) -> Arc<Self> {
        let parts = Memo::with_room(ROOM);
        let clusters_by_name = Memo::with_room(ROOM);
        Arc::new(Self {
            mesh,
            parts,
            large_parts: Memo::with_room(1),
            hosts: EncodedHosts::default(),
            groups: Memo::with_room(ROOM),
            plans: AtomicU64::new(0),
            clusters_by_name,
        })
    }

    /// The cache of mesh values from which the xDS resources are built.
    #[must_use]
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// Drops unused resources; see [`Memo::sweep`]. Groups are first, because they hold parts.
    pub fn sweep(&self) {
        self.groups.sweep();
        self.parts.sweep();
        self.large_parts.sweep();
        self.clusters_by_name.sweep();
    }

    /// How many parts of proxy configurations and virtual hosts of gateways all streams together have built.
    #[must_use]
    pub fn builds(&self) -> u64 {
        self.parts.computed() + self.large_parts.computed() + self.hosts.encoded()
    }

    /// How often all streams together have planned the upstreams of a sidecar, or a gateway.
    #[must_use]
    pub fn plans(&self) -> u64 {
        self.plans.load(Ordering::Relaxed)
    }

    /// A part in the copy that other proxies have too.
    pub(super) fn intern(&self, part: Part) -> Arc<Part> {
        let part = Arc::new(part);
        self.cache_of(&part).and_then(|cache| cache.shared_key(&part)).unwrap_or(part)
    }

    /// `None` for a part that only one group uses, and that each request of a proxy may replace.
    fn cache_of(&self, part: &Part) -> Option<&Memo<Arc<Part>, Built>> {
        if edge_routes(part.inner()).is_some() {
            return Some(&self.large_parts);
        }
        let Part::Transparent(listener) = part.inner() else { return Some(&self.parts) };
        match listener.coverage {
            Coverage::All => Some(&self.large_parts),
            Coverage::Asked { .. } => None,
            Coverage::Outside { .. } | Coverage::Address(_) => Some(&self.parts),
        }
    }

    pub(super) fn count_plan(&self) {
        self.plans.fetch_add(1, Ordering::Relaxed);
    }

    /// The group of a proxy; `None` if it is no sidecar.
    pub(super) fn group(
        &self,
        state: &State,
        service: &Service,
        form: ListenerForm,
        asked: Option<&Asked>,
    ) -> Option<Arc<Derived<Group>>> {
        let registration = Template::registration(service)?;
        let digest =
            Sha256::digest(weft_codec::json::to_vec(&(&registration.proxy, &registration.meta, asked)).ok()?).into();
        Some(self.groups.get(state, &(digest, form), |_| Group::new(registration, form)))
    }

    pub(super) fn part(&self, state: &State, part: &Arc<Part>) -> Compiled {
        let build = |view: &StateView<'_>| match edge_routes(part) {
            Some(table) => Built::of(view.trust_domain().map(|domain| self.hosts.table(table, domain))),
            None => part::build(&self.mesh, view, part),
        };
        self.cache_of(part).map_or_else(|| Derived::of(state, build), |cache| cache.get(state, part, build))
    }

    pub(super) fn cluster_by_name(&self, state: &State, spec: &Arc<Cluster>) -> Compiled {
        self.clusters_by_name.get(state, spec, |view| part::build_by_name(&self.mesh, view, spec))
    }
}

fn edge_routes(part: &Part) -> Option<&EdgeRoutes> {
    let Part::Gateway(part) = part else { return None };
    if let GatewayPart::Routes(table) = &**part { Some(table) } else { None }
}
