//! The rows that a peer gets: the description of this cluster, and the instances of the services that are exported to it.
//!
//! A peer learns nothing about sidecars and checks. The mesh endpoints of a service are the mesh gateways, and each
//! instance has one check with its overall status, and a mark if it was withdrawn on purpose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use weft_mesh::gateway_paths::{forwards_paths, offer_paths, ring_key, unreached_applications};
use weft_mesh::memo::Memo;
use weft_mesh::peers::{exported_target, local_target};
use weft_mesh::{Mesh, last_resort, withdrawal};
use weft_model::catalog::{Locality, Meta, Node, Proxy, Service, ServiceKind, ServicePort};
use weft_model::health::{Check, CheckStatus, Definition, aggregate};
use weft_model::peering::PeerCluster;
use weft_model::replication::{Change, Feed, ImportedInstance, Listing, Row};
use weft_model::{CheckId, ServiceName};
use weft_state::revoked::OWN_REVOCATIONS;
use weft_state::{Instance, State, StateView};

use super::Peerings;
use super::acknowledgement::TrustedRoots;
use super::revocations::{self, READS_ROWS};
use super::streams::Session;
use crate::replication::{Export, InstanceExport, Selection, Update};

/// How often a stream checks whether the peer has announced [`READS_ROWS`] in the other direction.
const ANNOUNCEMENT_CHECK: Duration = Duration::from_millis(200);

/// The rows of one direction of a peering's stream.
pub(super) struct PeerExport {
    peerings: Peerings,
    session: Session,
    instances: InstanceExport<Exported>,
    trusted: TrustedRoots,
    sent: Option<Arc<PeerCluster>>,
    peer_reads_rows: bool,
    /// The state whose revocations the peer has as rows.
    revocations_sent: Arc<State>,
    /// The log index of the last state in which a row had changed.
    changed_at: u64,
}

impl PeerExport {
    pub(super) fn new(peerings: &Peerings, session: &Session) -> Self {
        let exported =
            Exported { peer: session.name.clone(), mesh: Arc::clone(&peerings.mesh), gateways: Memo::with_room(1) };
        let instances = InstanceExport::new(exported);
        let store = Arc::clone(&peerings.registry.store);
        let rollouts = Arc::clone(&peerings.rollouts);
        let trusted = TrustedRoots::watch(store, rollouts, session.name.clone());
        Self {
            peerings: peerings.clone(),
            session: session.clone(),
            instances,
            trusted,
            sent: None,
            peer_reads_rows: false,
            revocations_sent: Arc::default(),
            changed_at: 1,
        }
    }
}

impl Export for PeerExport {
    const PAUSE: Duration = InstanceExport::<Exported>::PAUSE;

    /// Computes the changes that the peer has not received yet: this cluster's description and its exported instances.
    fn update(&mut self, state: &Arc<State>) -> Result<Update, String> {
        let view = StateView::new(state);
        let name = &self.session.name;
        self.session.check(&view)?;
        // The snapshot may lack the root of the leaves in use. The peer keeps that root until it gets a new description.
        if state.is_catching_up(weft_host::now()) && state.awaited().any(|feed| matches!(feed, Feed::Primary(_))) {
            return Err("the datacenter was rebuilt, and waits for the CA roots of its federation".to_owned());
        }

        let mut cluster = if self.session.is_acceptor() {
            self.peerings.describe_acceptor(&view, name)?
        } else {
            self.peerings.describe(&view, name)?
        };

        let published = view.peering(name).map(|peering| peering.value.routes.clone()).unwrap_or_default();
        cluster.routes = published.into_iter().map(|(service, published)| (service, published.routes)).collect();
        cluster.routes.retain(|service, routes| !routes.is_empty() && cluster.services.contains_key(service));
        // The peer would refuse a description whose routes exceed the limit.
        let mut routes_bytes = 0;
        cluster.routes.retain(|_, routes| {
            routes_bytes += routes.len();
            routes_bytes <= weft_host::limits::PEER_ROUTES_BYTES_MAX
        });

        let mut trusted = self.trusted.ids.borrow_and_update().clone();
        if state.has_revocation_rows() {
            trusted.insert(READS_ROWS.to_owned());
        }
        cluster.trusted_roots = Some(trusted);

        view.note(OWN_REVOCATIONS);
        self.peer_reads_rows |= self.peerings.streams.reads_rows(self.session.id);
        let mut revoked = Vec::new();
        if self.peer_reads_rows && state.has_revocation_rows() {
            cluster.revoked = revocations::distrusted_roots(state);
            revoked = revocations::changes(state, &self.revocations_sent);
            self.revocations_sent = Arc::clone(state);
        } else {
            cluster.revoked = revocations::newest(state);
        }
        let cluster = Arc::new(cluster);

        let Update { mut changes, mut topics, .. } = self.instances.update(state)?;
        if self.sent.as_ref() != Some(&cluster) {
            changes.insert(0, Change::Set(Row::Peer(Arc::clone(&cluster))));
            self.sent = Some(cluster);
        }
        // The rows come before a description that no longer lists their holders.
        changes.splice(..0, revoked);
        if !changes.is_empty() {
            self.changed_at = state.index();
        }

        topics.extend(view.reads().topics);
        Ok(Update { changes, index: self.changed_at, topics })
    }

    async fn changed(&mut self) {
        loop {
            tokio::select! {
                Ok(()) = self.trusted.ids.changed() => return,
                () = tokio::time::sleep(ANNOUNCEMENT_CHECK), if !self.peer_reads_rows => {}
                else => std::future::pending::<()>().await,
            }
            if self.peerings.streams.reads_rows(self.session.id) {
                return;
            }
        }
    }
}

/// The instances of the services that are exported to one peer.
struct Exported {
    peer: String,
    mesh: Arc<Mesh>,
    /// The mesh gateways, which the mesh endpoints of all services need.
    gateways: Memo<(), Vec<Instance>>,
}

impl Selection for Exported {
    fn listings(&self, view: &StateView<'_>) -> Result<BTreeSet<Listing>, String> {
        let services = view.exported_to(&self.peer);
        let gateways = (!services.is_empty()).then_some(Listing::MeshGateways);
        let lists = services.into_iter().flat_map(|name| [Listing::Connect(name.clone()), Listing::Service(name)]);
        Ok(lists.chain(gateways).collect())
    }

    fn instances(&self, view: &StateView<'_>, listing: &Listing) -> Vec<ImportedInstance> {
        let gateways = || self.gateways.read(view, &(), |view| view.instances_of(ServiceKind::MeshGateway));
        match listing {
            Listing::MeshGateways => {
                let export = |found: &Instance| {
                    let mut exported = gateway(found);
                    if withdrawal::is_shown_by(found) {
                        withdrawal::mark(&mut exported);
                    }
                    if is_last_resort(view, found) { as_last_resort(exported) } else { exported }
                };
                gateways().value.iter().map(export).collect()
            }
            Listing::Connect(name) => self.mesh_endpoints(view, name, &gateways().value),
            Listing::Service(name) => applications(view, name),
        }
    }
}

impl Exported {
    /// One endpoint for each mesh gateway. It is critical while the gateway has no healthy instance to which it could forward.
    fn mesh_endpoints(&self, view: &StateView<'_>, name: &ServiceName, gateways: &[Instance]) -> Vec<ImportedInstance> {
        let local = &self.mesh.scope().datacenter;
        let peering = view.peering(&self.peer);
        let routed =
            peering.iter().filter_map(|peering| peering.value.routes.get(name)).flat_map(|routes| &routes.targets);
        let mut targets: BTreeSet<_> = routed.map(|to| local_target(view, local, to, "")).collect();
        targets.insert(exported_target(view, local, name, ""));
        let sidecars: Vec<_> = targets.iter().flat_map(|target| view.connect_instances(&target.service)).collect();
        if sidecars.is_empty() {
            return Vec::new();
        }

        // A healthy mirror must not keep the importer from failing over. A name with only a router has no default target.
        let published = peering.iter().filter_map(|peering| peering.value.routes.get(name));
        let main = published.flat_map(weft_mesh::peers::default_targets).map(|to| local_target(view, local, &to, ""));
        let main: BTreeSet<_> = main.filter(|target| !view.connect_instances(&target.service).is_empty()).collect();
        let deciding = if main.is_empty() { &targets } else { &main };
        let mut served: Vec<_> = deciding.iter().map(|target| self.mesh.endpoints(view, target)).collect();
        served.retain(|endpoints| !endpoints.value.is_empty());
        let has_healthy = served.iter().any(|endpoints| !endpoints.value.is_last_resort);

        let ports = sidecars.iter().flat_map(|instance| &instance.service.value.ports);
        let ports: BTreeMap<_, _> = ports.map(|port| (port.name.to_ascii_lowercase(), port)).collect();
        let endpoint = |instance: &Instance| {
            let ImportedInstance { node, service: of_gateway, .. } = gateway(instance);
            let service = Service {
                kind: ServiceKind::ConnectProxy,
                id: format!("{name}-sidecar-proxy-{}", of_gateway.id).into(),
                name: format!("{name}-sidecar-proxy").into(),
                ports: ports.values().map(|named| ServicePort { port: of_gateway.port, ..(*named).clone() }).collect(),
                proxy: Some(Box::new(Proxy { destination_service_name: name.clone(), ..Proxy::default() })),
                ..Service::clone(&of_gateway)
            };

            let is_gateway_healthy = status(instance) != CheckStatus::Critical;
            if has_healthy && is_gateway_healthy {
                return with_check(node, service, status(instance));
            }

            let critical = with_check(node, service, CheckStatus::Critical);
            let takes_calls = !served.is_empty() && (is_gateway_healthy || is_last_resort(view, instance));
            if takes_calls { as_last_resort(critical) } else { critical }
        };

        let mut exported = Vec::from_iter(gateways.iter().map(endpoint));
        if gateways.iter().all(|gateway| forwards_paths(view, &gateway.service.value))
            && let Some(unreached) = unreached_applications(&self.mesh, view, name)
        {
            for gateway in &mut exported {
                offer_paths(gateway, &unreached);
            }
        }
        exported
    }
}

/// The instances of an exported service. Each stands for its sidecar too, which the peer does not see.
fn applications(view: &StateView<'_>, name: &ServiceName) -> Vec<ImportedInstance> {
    let sidecars = view.connect_instances(name);
    let serving =
        BTreeSet::from_iter(sidecars.iter().filter(|sidecar| !withdrawal::is_shown_by(sidecar)).map(ring_key));
    let withdrawn = BTreeSet::from_iter(sidecars.iter().map(ring_key).filter(|key| !serving.contains(key)));

    let export = |found: &Instance| {
        let service = Service { proxy: None, sidecar_of: None, ..Service::clone(&found.service.value) };
        let mut exported = with_check(Arc::clone(&found.node.value), service, status(found));
        if withdrawal::is_shown_by(found) || withdrawn.contains(&ring_key(found)) {
            withdrawal::mark(&mut exported);
        }
        exported
    };
    view.instances(name).iter().filter(|found| found.service.value.kind == ServiceKind::Typical).map(export).collect()
}

/// A mesh gateway: only its name, its WAN address and its locality.
fn gateway(found: &Instance) -> ImportedInstance {
    let own = &*found.service.value;
    let node = &*found.node.value;
    let (address, port) = own.wan_address(node);
    let mut meta = Meta::new();
    if let Some(locality) = Locality::read(&own.meta).or_else(|| Locality::read(&node.meta)) {
        locality.write(&mut meta);
    }
    let id = own.id.clone();
    let name = own.name.clone();
    let address = address.to_owned();
    let name_of_node = node.name.clone();
    let datacenter = node.datacenter.clone();
    let node = Node { name: name_of_node, address: address.clone(), datacenter, ..Node::default() };
    let service = Service { kind: own.kind, id, name, address, port, meta, weights: own.weights, ..Service::default() };
    with_check(Arc::new(node), service, status(found))
}

fn is_last_resort(view: &StateView<'_>, gateway: &Instance) -> bool {
    last_resort::applies(view, None, &gateway.service.value.name, gateway)
}

/// Tells the peer that it may call a critical instance if it has no other. Older peers ignore that.
fn as_last_resort(mut instance: ImportedInstance) -> ImportedInstance {
    for check in &mut instance.checks {
        last_resort::PEER_OUTPUT.clone_into(&mut Arc::make_mut(check).output);
    }
    instance
}

fn status(instance: &Instance) -> CheckStatus {
    aggregate(instance.checks.iter().map(|check| &*check.value))
}

fn with_check(node: Arc<Node>, service: Service, status: CheckStatus) -> ImportedInstance {
    let id = format!("{}:overall-check", service.id).into();
    let check = check_of(&node, &service, (id, "overall-check"), status);
    ImportedInstance { node, service: Arc::new(service), checks: vec![Arc::new(check)] }
}

/// A check that weft adds to an instance, with its ID and its name.
pub(super) fn check_of(node: &Node, service: &Service, (id, name): (CheckId, &str), status: CheckStatus) -> Check {
    Check {
        node: node.name.clone(),
        id,
        name: name.to_owned(),
        status,
        notes: String::new(),
        output: String::new(),
        service_id: service.id.clone(),
        service_name: service.name.clone(),
        service_tags: service.tags.clone(),
        kind: String::new(),
        definition: Definition::default(),
        definition_public: false,
    }
}
