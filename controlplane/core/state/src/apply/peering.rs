//! Creates, establishes and ends cluster peerings.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;
use weft_model::acl::SecretHash;
use weft_model::catalog::{Indexed, Meta};
use weft_model::feature::PEER_ROUTES;
use weft_model::peering::{Dialer, PEERINGS_MAX, PeerCluster, Peering, PeeringOp, Phase, Side};
use weft_model::replication::{Cursor, Feed, Origin};
use weft_model::{ApplyError, Topic};

use super::Txn;
use crate::{PeeringError, State};

impl Txn {
    /// Applies one step in the life of a cluster peering.
    pub(super) fn peering(&mut self, op: &PeeringOp) -> Result<(), ApplyError> {
        match op {
            PeeringOp::Invite { id, name, meta, secret } => self.invite_peer(*id, name, meta, *secret)?,
            PeeringOp::Accept { id, secret, stream, cluster } => {
                // The token's secret works only once. From now on the peer authenticates with the stream secret.
                let peering = self.state.check_peering_token(*id, secret).map_err(ApplyError::refused)?.clone();
                let side = Side::Acceptor { establishment: None, stream: Some(*stream) };
                self.establish_peering(Peering { side, ..peering }, cluster)?;
            }
            PeeringOp::Dial { id, name, meta, dialer, cluster } => {
                self.state.check_dialer(name).map_err(ApplyError::refused)?;
                let peering = self.kept_or_new(*id, name, meta, Side::Dialer(dialer.clone()));
                self.establish_peering(peering, cluster)?;
            }

            // `Delete` only marks a dialer's established peering as being deleted, and `Purge` then removes it.
            // `Terminate` keeps the row, but drops the stream secret and the imported instances.
            PeeringOp::Delete(name) => self.delete_peering(name),
            PeeringOp::Purge(id) => self.purge_peering(*id)?,
            PeeringOp::Terminate { id, expected } => self.terminate_peering(*id, expected)?,

            PeeringOp::Reseal { id, expected, sealed } => {
                // Store the secret as encrypted with a new key, unless it has changed since the proposal.
                let peering = self.state.peering_by_id(*id).ok_or(ApplyError::Stale)?;
                let dialer = peering.dialer().filter(|dialer| dialer.secret == *expected).ok_or(ApplyError::Stale)?;
                let side = Side::Dialer(Dialer { secret: sealed.clone(), ..dialer.clone() });
                self.put_peering(Peering { side, ..peering.clone() });
            }
            PeeringOp::Publish { id, service, routes } => {
                // Publishing routes without targets withdraws the service's routes.
                let mut peering = self.state.peering_by_id(*id).ok_or(ApplyError::Stale)?.clone();
                peering.routes.insert(service.clone(), routes.clone());
                peering.routes.retain(|_, routes| !routes.targets.is_empty());
                self.put_peering(peering);
            }
        }
        Ok(())
    }

    /// Removes a peering that is marked as being deleted.
    fn purge_peering(&mut self, id: Uuid) -> Result<(), ApplyError> {
        let peering = self.state.peering_by_id(id).ok_or(ApplyError::Stale)?;
        if !matches!(peering.phase, Phase::Deleting(_)) {
            return Err(ApplyError::Stale);
        }

        let name = peering.name.clone();
        self.remove_peering(&name);
        Ok(())
    }

    fn invite_peer(&mut self, id: Uuid, name: &str, meta: &Meta, secret: SecretHash) -> Result<(), ApplyError> {
        self.state.check_room(name).map_err(ApplyError::refused)?;
        let stream = match self.state.kept_peering(name).map(|former| &former.side) {
            Some(Side::Dialer(_)) => {
                return Err(ApplyError::Refused(format!(
                    "cannot generate a token for peer {name:?}: this cluster dials it; choose another name, or delete the \
                     peering first"
                )));
            }
            Some(Side::Acceptor { stream, .. }) => *stream,
            None => None,
        };
        let peering = self.kept_or_new(id, name, meta, Side::Acceptor { establishment: Some(secret), stream });
        let phase = if peering.phase == Phase::Terminated { Phase::Pending } else { peering.phase };
        self.put_peering(Peering { phase, ..peering });
        Ok(())
    }

    /// The peering of this name with other metadata and secrets, or a new one.
    fn kept_or_new(&self, id: Uuid, name: &str, meta: &Meta, side: Side) -> Peering {
        match self.state.kept_peering(name) {
            Some(former) => Peering { meta: meta.clone(), side, ..former.clone() },
            None => Peering {
                id,
                name: name.to_owned(),
                meta: meta.clone(),
                side,
                phase: Phase::Pending,
                cluster: None,
                routes: BTreeMap::new(),
            },
        }
    }

    /// Marks a peering as established with `cluster`. What was imported under its name is kept only if it came from the
    /// same cluster.
    fn establish_peering(&mut self, peering: Peering, cluster: &Arc<PeerCluster>) -> Result<(), ApplyError> {
        self.state.check_trust_domain_of(&peering.name, &cluster.trust_domain).map_err(ApplyError::refused)?;

        let is_same = |former: &Arc<PeerCluster>| {
            former.trust_domain == cluster.trust_domain && former.datacenter == cluster.datacenter
        };
        let mut cluster = Arc::clone(cluster);
        // Only the stream carries routes, so the former ones stay until it has begun.
        let former = peering.peer().filter(|former| is_same(former));
        Arc::make_mut(&mut cluster).routes = former.map(|former| former.routes.clone()).unwrap_or_default();
        if former.is_none() {
            self.remove_imported(&Origin::Peer(peering.name.clone()));
        }

        // The commands of a former stream name an older cursor, and are refused.
        let feed = Feed::Instances(Origin::Peer(peering.name.clone()));
        let cursor = Cursor { written_at: self.index, ..self.state.cursor(&feed) };
        self.state.federation.cursors.insert(feed, cursor);

        self.put_peering(Peering { phase: Phase::Established(self.at), cluster: Some(cluster), ..peering });
        Ok(())
    }

    fn delete_peering(&mut self, name: &str) {
        let Some(peering) = self.state.kept_peering(name).cloned() else { return };
        self.remove_imported(&Origin::Peer(name.to_owned()));
        match peering.dialer().and(peering.peer()) {
            Some(_) => self.put_peering(Peering { phase: Phase::Deleting(self.at), ..peering }),
            None => self.remove_peering(name),
        }
    }

    fn terminate_peering(&mut self, id: Uuid, expected: &Side) -> Result<(), ApplyError> {
        let stored = self.state.peering_by_id(id).filter(|stored| stored.side == *expected && stored.peer().is_some());
        let peering = stored.ok_or(ApplyError::Stale)?.clone();
        let side = match peering.side {
            Side::Acceptor { establishment, .. } => Side::Acceptor { establishment, stream: None },
            Side::Dialer(dialer) => Side::Dialer(Dialer { secret: "".into(), ..dialer }),
        };
        self.remove_imported(&Origin::Peer(peering.name.clone()));
        self.put_peering(Peering { side, phase: Phase::Terminated, cluster: None, ..peering });
        Ok(())
    }

    /// Stores the description that a peer has sent over its stream.
    pub(super) fn describe_peer(&mut self, name: &str, cluster: &Arc<PeerCluster>) -> Result<(), ApplyError> {
        let peering = self.state.kept_peering(name).ok_or(ApplyError::Stale)?;
        if peering.peer().is_none_or(|former| former.trust_domain != cluster.trust_domain) {
            return Err(ApplyError::Refused(format!(
                "the peer {name:?} has changed its trust domain: establish the peering again with a new token"
            )));
        }
        let cluster = Some(self.storable(cluster));
        if peering.cluster != cluster {
            self.put_peering(Peering { cluster, ..peering.clone() });
        }
        Ok(())
    }

    /// A description without the routes that older servers drop.
    fn storable(&self, cluster: &Arc<PeerCluster>) -> Arc<PeerCluster> {
        let mut cluster = Arc::clone(cluster);
        if self.state.level < PEER_ROUTES {
            Arc::make_mut(&mut cluster).routes.clear();
        }
        cluster
    }

    fn put_peering(&mut self, peering: Peering) {
        let peerings = &mut self.state.federation.peerings;
        let former = peerings.get(&peering.name).filter(|former| former.value.id == peering.id);
        let stored = Indexed::written(peering, former, self.index);
        peerings.insert(stored.value.name.clone(), stored);
        self.touch(Topic::Peerings);
    }

    fn remove_peering(&mut self, name: &str) {
        if let Some(removed) = self.state.federation.peerings.remove(name) {
            self.state.record_deleted_peering(removed.value.id);
        }
        self.touch(Topic::Peerings);
    }
}

impl State {
    /// The peering with this ID.
    #[must_use]
    pub fn peering_by_id(&self, id: Uuid) -> Option<&Peering> {
        self.federation.peerings.values().map(|row| &*row.value).find(|peering| peering.id == id)
    }

    /// The peering with this name, unless it is being deleted.
    fn kept_peering(&self, name: &str) -> Option<&Peering> {
        let peering = self.federation.peerings.get(name).map(|row| &*row.value);
        peering.filter(|peering| !matches!(peering.phase, Phase::Deleting(_)))
    }

    /// The description of the peer with this name, while the peering is established.
    pub(crate) fn peer(&self, name: &str) -> Option<&Arc<PeerCluster>> {
        self.kept_peering(name)?.peer()
    }

    /// The peering whose unused token has this secret.
    ///
    /// # Errors
    /// The token was used or replaced, or its peering was deleted.
    pub fn check_peering_token(&self, id: Uuid, secret: &SecretHash) -> Result<&Peering, PeeringError> {
        let peering = self.peering_by_id(id).ok_or(PeeringError::InvalidSecret)?;
        match peering.side {
            Side::Acceptor { establishment: Some(expected), .. } if expected == *secret => Ok(peering),
            Side::Acceptor { .. } | Side::Dialer(_) => Err(PeeringError::InvalidSecret),
        }
    }

    /// Checks that this cluster can dial a peer under this name.
    ///
    /// # Errors
    /// This cluster has generated a token for the name, or has too many peerings.
    pub fn check_dialer(&self, name: &str) -> Result<(), PeeringError> {
        if self.kept_peering(name).is_some_and(|former| former.dialer().is_none()) {
            return Err(PeeringError::AlreadyAccepting { name: name.to_owned() });
        }
        self.check_room(name)
    }

    fn check_room(&self, name: &str) -> Result<(), PeeringError> {
        let peerings = &self.federation.peerings;
        if peerings.len() < PEERINGS_MAX || peerings.contains_key(name) { Ok(()) } else { Err(PeeringError::TooMany) }
    }

    /// Checks that the peer `name` may have a trust domain. A peer's roots vouch for all identities of its trust domain, so
    /// that neither this cluster nor another peer may have the same.
    ///
    /// # Errors
    /// The trust domain is taken.
    pub fn check_trust_domain_of(&self, name: &str, trust_domain: &str) -> Result<(), PeeringError> {
        if self.ca.as_ref().is_some_and(|ca| ca.value.domain_change().is_some()) {
            return Err(PeeringError::TrustDomainChanges);
        }
        if self.ca.as_ref().is_some_and(|ca| ca.value.trust_domain == trust_domain) {
            return Err(PeeringError::OwnTrustDomain(trust_domain.to_owned()));
        }

        for row in self.federation.peerings.values() {
            let other = &row.value;
            if other.name != name && other.peer().is_some_and(|peer| peer.trust_domain == trust_domain) {
                return Err(PeeringError::TrustDomainTaken {
                    peer: other.name.clone(),
                    trust_domain: trust_domain.to_owned(),
                });
            }
        }
        Ok(())
    }
}
