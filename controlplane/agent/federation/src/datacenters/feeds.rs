//! The replication streams between the datacenters of a federation. The leader of the datacenter that copies opens each
//! stream, and any server of the source sends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use weft_base::backoff::Backoff;
use weft_host::limits::COPIED_SERVICES_MAX;
use weft_host::pool::Queue;
use weft_mesh::gateway_paths::{forwards_paths, offer_paths};
use weft_mesh::withdrawal;
use weft_model::catalog::ServiceKind;
use weft_model::datacenter::OtherDatacenter;
use weft_model::names::WILDCARD;
use weft_model::replication::{Change, Feed, ImportedInstance, Listing, Origin};
use weft_model::{Datacenter, ErrorCode, ServiceName};
use weft_state::{Instance, State, StateView, primary_topics};

use super::succession::Knowledge;
use super::{Datacenters, LEADER_CHECK, RETRY_MIN};
use crate::replication::{self, Export, InstanceExport, Selection, Update};

/// The HTTP path of the stream of the rows that the primary owns. For a first copy, the body is [`Knowledge`].
pub(super) const PRIMARY_FEED: &str = "/weft/datacenter/primary";

/// The same stream for a secondary that stores revocations as rows.
pub(super) const PRIMARY_FEED_WITH_ROWS: &str = "/weft/datacenter/primary-with-revocations";

/// The HTTP path of the stream of mesh gateways and mesh endpoints. The body names the services, or `*`.
pub(super) const INSTANCE_FEED: &str = "/weft/datacenter/instances";

/// The longest pause before a stream is opened again.
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A stream that this datacenter needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Stream {
    /// With the HTTP path of the stream.
    Primary(Datacenter, &'static str),
    Instances(Datacenter, BTreeSet<ServiceName>),
}

impl Stream {
    /// The stream as problems name it.
    fn subject(&self) -> String {
        match self {
            Self::Primary(name, _) => format!("replication from {name}"),
            Self::Instances(name, _) => format!("instances of {name}"),
        }
    }
}

impl Datacenters {
    /// On the leader: keeps the streams open that the state asks for. Runs forever.
    pub(super) async fn keep_feeds(&self) {
        let store = &self.registry().store;
        let raft = &self.registry().raft;
        let mut changes = store.subscribe(BTreeSet::new());
        let mut tasks: BTreeMap<Stream, AbortOnDropHandle<()>> = BTreeMap::new();

        loop {
            let state = store.current();
            let leads = raft.leads();
            let plan = || {
                let view = StateView::new(&state);
                let begun = Instant::now();
                let wanted = if leads { self.streams(&view) } else { BTreeSet::new() };
                (view.federation().is_some(), wanted, view.reads().topics, begun.elapsed())
            };
            let (is_federated, wanted, topics, planning_time) = Queue::Duties.run(plan).await;

            // A stream closes with its task. Until the task has ended, it can still report a problem.
            let unwanted = Vec::from_iter(tasks.extract_if(.., |stream, _| !wanted.contains(stream)));
            for (stream, task) in unwanted {
                task.abort();
                drop(task.await);
                self.report(&stream.subject(), Ok(()));
            }
            for stream in wanted {
                let task = || AbortOnDropHandle::new(weft_tasks::spawn(self.clone().follow(stream.clone())));
                tasks.entry(stream.clone()).or_insert_with(task);
            }

            changes.watch(topics.clone());
            // Planning reads all proxies, so it gets at most a tenth of a core.
            sleep(planning_time * 9).await;
            let current = store.current();
            if topics.iter().any(|topic| current.changed_at(topic) > state.index()) {
                continue;
            }

            if !is_federated {
                changes.changed().await;
                continue;
            }
            // Wait until the state or the leadership changes.
            while timeout_at(weft_tasks::next_tick(LEADER_CHECK), changes.changed()).await.is_err()
                && raft.leads() == leads
            {}
        }
    }

    fn streams(&self, view: &StateView<'_>) -> BTreeSet<Stream> {
        let Some(place) = view.federation() else { return BTreeSet::new() };
        let mut services = weft_mesh::subscriptions(&self.0.parts.mesh, view);
        let others = view.datacenters();
        let members = others.values().filter(|other| other.is_member());
        let instances = members.map(|other| {
            let names = services.remove(&other.name).unwrap_or_default();
            Stream::Instances(other.name.clone(), names.into_iter().take(COPIED_SERVICES_MAX).collect())
        });
        let is_copied = place.is_secondary() && others.contains_key(&place.primary);
        let path = if view.state().has_revocation_rows() { PRIMARY_FEED_WITH_ROWS } else { PRIMARY_FEED };
        instances.chain(is_copied.then(|| Stream::Primary(place.primary.clone(), path))).collect()
    }

    /// Copies the rows of a stream, and opens it again whenever it ends. Runs forever.
    async fn follow(self, stream: Stream) {
        let subject = stream.subject();
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut worked_at = Instant::now();
        loop {
            let has_worked = AtomicBool::new(false);
            let caught_up = || {
                if !has_worked.swap(true, Ordering::Relaxed) {
                    self.report(&subject, Ok(()));
                }
            };
            let why = self.copy(&stream, caught_up).await;
            // A stream ends with each change of servers. Only one that cannot be opened again is a problem.
            if has_worked.into_inner() {
                worked_at = Instant::now();
                backoff.reset();
            } else if worked_at.elapsed() > RETRY_MAX {
                self.report(&subject, Err(why));
            }
            sleep(backoff.pause()).await;
        }
    }

    /// Copies the rows of a stream until it ends, and returns the reason.
    async fn copy(&self, stream: &Stream, caught_up: impl Fn()) -> String {
        let (Stream::Primary(name, _) | Stream::Instances(name, _)) = stream;
        let Some(link) = self.link(name) else { return "the datacenter is not known".to_owned() };
        let (feed, opened) = match stream {
            Stream::Primary(_, path) => {
                let known = Knowledge::of(&self.registry().store.current(), name);
                let mut opened = link.open(path, &known).await;
                if opened.as_ref().is_err_and(|why| ErrorCode::of(why) == Some(ErrorCode::Unsupported)) {
                    opened = link.open(PRIMARY_FEED, &known).await;
                }
                (Feed::Primary(name.clone()), opened)
            }
            Stream::Instances(_, services) => {
                (Feed::Instances(Origin::Datacenter(name.clone())), link.open(INSTANCE_FEED, services).await)
            }
        };
        let (body, connection) = match opened {
            Ok(opened) => opened,
            Err(why) => return why,
        };
        let why = replication::receive(&self.registry().store, feed, body, replication::Trusted, caught_up).await;
        // The server may be cut off from its leader, so the next stream goes to another one.
        link.servers.retire(&connection);
        why
    }

    pub(super) async fn send_primary(
        &self,
        secondary: Datacenter,
        known: Option<Knowledge>,
        changes: PrimaryChanges,
    ) -> Result<Body, String> {
        let registry = self.registry();
        check_secondary(&registry.store.current(), &secondary)?;
        if let Some(known) = known {
            registry.raft.read_index().await.map_err(|error| error.to_string())?;
            self.learn(&secondary, known).await.map_err(|error| format!("{error:#}"))?;
        } else if registry.store.current().is_catching_up(weft_host::now())
            && registry.store.current().awaited().any(|feed| *feed == Feed::Primary(secondary.clone()))
        {
            return Err("the primary was rebuilt, and waits until the secondary has stored that".to_owned());
        }
        let export = PrimaryExport { secondary, sent: Arc::default(), changes };
        Ok(replication::send(Arc::clone(&registry.store), &registry.raft, export))
    }

    pub(super) fn send_instances(&self, to: Datacenter, services: BTreeSet<ServiceName>) -> Result<Body, String> {
        if services.len() > COPIED_SERVICES_MAX {
            return Err(format!("a datacenter can copy the instances of at most {COPIED_SERVICES_MAX} services"));
        }
        let registry = self.registry();
        let selection = MeshEndpoints { to, services };
        selection.listings(&StateView::new(&registry.store.current()))?;
        Ok(replication::send(Arc::clone(&registry.store), &registry.raft, InstanceExport::new(selection)))
    }
}

/// Checks that this datacenter is the primary of another one.
pub(super) fn check_secondary(state: &State, secondary: &Datacenter) -> Result<(), String> {
    let others = StateView::new(state).datacenters();
    match state.place() {
        Some(place) if place.is_secondary() => Err(format!("the primary datacenter is {}", place.primary)),
        Some(place) if others.get(secondary).is_some_and(|other| other.primary == place.own) => Ok(()),
        Some(_) | None => Err(format!("datacenter {secondary} is not known as a secondary of this one")),
    }
}

/// Finds the changes since an older state, in the form that a secondary can store.
type PrimaryChanges = fn(&State, &State) -> Vec<Change>;

/// The rows that the primary owns.
struct PrimaryExport {
    secondary: Datacenter,
    /// The state whose rows the secondary has.
    sent: Arc<State>,
    changes: PrimaryChanges,
}

impl Export for PrimaryExport {
    const PAUSE: Duration = Duration::ZERO;

    fn update(&mut self, state: &Arc<State>) -> Result<Update, String> {
        check_secondary(state, &self.secondary)?;
        let changes = (self.changes)(state, &self.sent);
        self.sent = Arc::clone(state);
        Ok(Update { changes, index: state.primary_index(), topics: primary_topics().collect() })
    }
}

/// The mesh gateways, and the mesh endpoints of the services that another datacenter of the federation calls.
struct MeshEndpoints {
    to: Datacenter,
    services: BTreeSet<ServiceName>,
}

impl Selection for MeshEndpoints {
    fn listings(&self, view: &StateView<'_>) -> Result<BTreeSet<Listing>, String> {
        let is_member = view.datacenters().get(&self.to).is_some_and(OtherDatacenter::is_member);
        if !is_member || view.federation().is_none() {
            return Err(format!("datacenter {} does not belong to a federation with this one", self.to));
        }
        let mut services = self.services.clone();
        if services.remove(&ServiceName::from(WILDCARD)) {
            let room = COPIED_SERVICES_MAX.saturating_sub(services.len());
            services.extend(view.mesh_destinations().into_iter().map(|destination| destination.name).take(room));
        }
        Ok(services.into_iter().map(Listing::Connect).chain([Listing::MeshGateways]).collect())
    }

    fn instances(&self, view: &StateView<'_>, listing: &Listing) -> Vec<ImportedInstance> {
        let instances = match listing {
            Listing::MeshGateways => view.instances_of(ServiceKind::MeshGateway),
            Listing::Connect(name) => view.connect_instances(name),
            Listing::Service(name) => view.instances(name),
        };

        let export = |instance: &Instance| {
            let mut exported = instance.exported();
            view.add_application_ports(&mut exported);
            if *listing == Listing::MeshGateways && forwards_paths(view, &exported.service) {
                offer_paths(&mut exported, &[]);
            }
            if withdrawal::applies_to_local(view, instance) {
                withdrawal::mark(&mut exported);
            }
            exported
        };
        instances.iter().map(export).collect()
    }
}
