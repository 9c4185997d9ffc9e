//! The stream of a peering at one of its ends, and what the servers know about the streams that they carry.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use uuid::Uuid;
use weft_calls::Handlers;
use weft_host::{PEERING_STREAMS, StreamStatus, now};
use weft_model::Topic;
use weft_model::feature::PEER_ROUTES;
use weft_model::peering::{Peering, Side};
use weft_model::replication::{Change, Feed, Origin, Row};
use weft_model::revocation::Holder;
use weft_state::{State, StateView};

use super::Peerings;
use super::addresses::AddressGuard;
use super::export::PeerExport;
use super::quota::Quota;
use super::revocations::READS_ROWS;
use crate::replication::{self, Admission};

/// The length limit of the reason for the end of a stream, in characters.
const REASON_MAX: usize = 1024;

/// One establishment of a peering. A stream lasts only as long as the stored peering has the same secret.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Session {
    pub(super) id: Uuid,
    pub(super) name: String,
    side: Side,
}

impl Session {
    pub(super) fn of(peering: &Peering) -> Self {
        let side = match &peering.side {
            // A new token does not end the stream.
            Side::Acceptor { stream, .. } => Side::Acceptor { establishment: None, stream: *stream },
            Side::Dialer(_) => peering.side.clone(),
        };
        Self { id: peering.id, name: peering.name.clone(), side }
    }

    pub(super) const fn is_acceptor(&self) -> bool {
        matches!(self.side, Side::Acceptor { .. })
    }

    /// Checks that the peering has neither ended nor been established again.
    pub(super) fn check(&self, view: &StateView<'_>) -> Result<(), String> {
        match view.peering(&self.name) {
            Some(stored) if stored.value.peer().is_some() && Self::of(&stored.value) == *self => Ok(()),
            Some(_) | None => Err("the peering was deleted, or has a new secret".to_owned()),
        }
    }
}

/// What this server knows about the streams that it carries or has carried, by the ID of the peering. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Streams {
    statuses: Arc<Mutex<BTreeMap<Uuid, StreamStatus>>>,
    /// The tasks that receive the streams of dialers.
    accepted: Arc<Mutex<BTreeMap<Uuid, AbortHandle>>>,
}

impl Streams {
    pub(super) fn update(&self, id: Uuid, change: impl FnOnce(&mut StreamStatus)) {
        change(self.statuses.lock().entry(id).or_default());
    }

    /// Whether a peer has announced that it stores revocations as rows.
    pub(super) fn reads_rows(&self, id: Uuid) -> bool {
        let statuses = self.statuses.lock();
        statuses.get(&id).and_then(|status| status.trusted_roots.as_ref()).is_some_and(|ids| ids.contains(READS_ROWS))
    }

    /// Records why a stream has ended or cannot be opened, and logs the reason unless it is the same as before.
    pub(super) fn fail(&self, session: &Session, why: &str) {
        // The reason can be a text of the peer.
        let why: String = why.chars().take(REASON_MAX).map(|next| if next.is_control() { ' ' } else { next }).collect();
        self.update(session.id, |status| {
            if status.error.as_ref().is_none_or(|(_, former)| *former != why) {
                tracing::warn!(peer = session.name, "no stream with a cluster peer: {why}");
            }
            status.error = Some((now(), why));
        });
    }

    /// Records the task that receives a dialer's stream, and ends the former one: a peering has one stream per server.
    pub(super) fn replace(&self, id: Uuid, task: AbortHandle) {
        if let Some(former) = self.accepted.lock().insert(id, task) {
            former.abort();
        }
    }

    /// Forgets the streams of peerings that do not exist any more.
    pub(super) fn prune(&self, state: &State) {
        self.accepted.lock().retain(|_, task| !task.is_finished());
        self.statuses.lock().retain(|id, status| status.working > 0 || state.peering_by_id(*id).is_some());
    }

    /// A body that records the time of each of its frames.
    fn timed(&self, id: Uuid, body: Body, record: fn(&mut StreamStatus)) -> Body {
        let streams = self.clone();
        Body::from_stream(body.into_data_stream().inspect(move |frame| {
            if frame.is_ok() {
                streams.update(id, record);
            }
        }))
    }
}

/// Counts a stream as working from the time at which all its rows are stored until this value is dropped.
struct Working<'a> {
    streams: &'a Streams,
    session: &'a Session,
    has_begun: AtomicBool,
}

impl Working<'_> {
    fn caught_up(&self) {
        let is_first = !self.has_begun.swap(true, Ordering::Relaxed);
        if is_first {
            tracing::info!(peer = self.session.name, "the stream with a cluster peer works");
        }
        self.streams.update(self.session.id, |status| {
            status.working += u32::from(is_first);
            status.last_heartbeat = Some(now());
            status.error = None;
        });
    }
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        if *self.has_begun.get_mut() {
            self.streams.update(self.session.id, |status| status.working = status.working.saturating_sub(1));
        }
    }
}

/// The limits on the rows of a peer.
struct PeerAdmission<'a> {
    store: &'a weft_state::Store,
    quota: Quota,
    guard: &'a AddressGuard,
    working: &'a Working<'a>,
}

impl Admission for PeerAdmission<'_> {
    async fn admit(&mut self, change: &mut Change) -> Result<(), String> {
        self.quota.admit(change)?;
        if let Change::Set(Row::Peer(cluster)) = change {
            let trusted = Arc::make_mut(cluster).trusted_roots.take();
            if self.store.current().level() < weft_model::feature::REVOCABLE_LEAVES {
                Arc::make_mut(cluster).revoked.clear();
            }

            // Such a peer lists holders only until it learns that this cluster reads rows. A new holder in the list would
            // close connections, so only the stored ones stay until the rows have arrived.
            let state = self.store.current();
            if state.has_revocation_rows() && trusted.as_ref().is_some_and(|ids| ids.contains(READS_ROWS)) {
                let stored = StateView::untracked(&state).peer(&self.working.session.name).unwrap_or_default();
                Arc::make_mut(cluster)
                    .revoked
                    .retain(|key| Holder::parse(key).is_none() || stored.revoked.contains(key));
            }
            self.working.streams.update(self.working.session.id, |status| status.trusted_roots = trusted);
        }
        if let Change::Set(Row::Revocation(_, row)) = change {
            *row = Arc::new(row.for_peer());
        }
        self.guard.mark(change).await
    }
}

impl Peerings {
    /// Tells other servers about the streams of this one.
    pub fn serve(&self, member: &mut Handlers) {
        member.add(PEERING_STREAMS, &self.streams, async |streams, ()| Ok(streams.statuses.lock().clone()));
    }

    /// The body with this cluster's exports.
    pub(super) fn send(&self, session: &Session) -> Body {
        let export = PeerExport::new(self, session);
        let body = replication::send(Arc::clone(&self.registry.store), &self.registry.raft, export);
        self.streams.timed(session.id, body, |status| status.last_send = Some(now()))
    }

    /// Stores the peer's exports until the stream or the session ends. Returns whether the stream has worked. `server`
    /// is the address of the peer's end of the connection.
    pub(super) async fn receive(&self, session: &Session, body: Body, server: Option<IpAddr>) -> bool {
        let store = &self.registry.store;
        let feed = Feed::Instances(Origin::Peer(session.name.clone()));
        let working = Working { streams: &self.streams, session, has_begun: AtomicBool::new(false) };
        let body = self.streams.timed(session.id, body, |status| status.last_receive = Some(now()));

        // The next stream brings the routes that the cluster could not store at a lower feature level.
        let stores_routes = || store.current().level() >= PEER_ROUTES;
        let stored_routes = stores_routes();
        let ended = async {
            let mut changes = store.subscribe(BTreeSet::from([Topic::Peerings]));
            while session.check(&StateView::new(&store.current())).is_ok() && stores_routes() == stored_routes {
                changes.changed().await;
            }
        };

        let guard = AddressGuard::new(&session.name, &self.allowed_networks, server);
        let admission =
            PeerAdmission { store: &self.registry.store, quota: Quota::default(), guard: &guard, working: &working };
        let copying = replication::receive(store, feed, body, admission, || working.caught_up());

        tokio::select! {
            // Nothing of a former peer may be stored under a name that another one has got.
            biased;
            () = ended => {}
            why = copying => self.streams.fail(session, &why),
            // The next stream begins with all rows, which are judged again.
            why = guard.outdated() => self.streams.fail(session, &why),
        }
        working.has_begun.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::acceptor::{EXCHANGE, TERMINATE};
    use super::*;

    #[test]
    fn calls_keep_their_wire_format() {
        PEERING_STREAMS.assert_wire_format();
        EXCHANGE.assert_wire_format();
        TERMINATE.assert_wire_format();
    }
}
