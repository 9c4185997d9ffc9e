//! The part of the agent that talks to cluster peers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_calls::AllServers;
use weft_model::Timestamp;
use weft_model::catalog::Meta;
use weft_model::peering::PeeringOp;
use weft_model::secret::Secret;

/// The connections to cluster peers.
pub trait Peerings: Send + Sync {
    /// `peering.enabled`.
    fn is_enabled(&self) -> bool;

    /// The text of a token for the peering with this ID. `addresses` replace those of the servers, unless they are empty.
    ///
    /// # Errors
    /// An address is invalid, or a peer could not reach or verify this cluster.
    fn token(&self, id: Uuid, secret: &Secret, addresses: &[String]) -> Result<String, PeeringTokenError>;

    /// Presents a token to the cluster that has generated it, and returns the write that stores the peering.
    fn exchange(&self, request: PeeringRequest) -> BoxFuture<'_, Result<PeeringOp, EstablishError>>;
}

/// Why this cluster cannot generate a peering token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeeringTokenError {
    #[error(
        "a server with --dev has no server port that a peer could dial: generate the token in the other cluster, or \
         start this one with --encrypt"
    )]
    NoServerPort,
    #[error(
        "this server has no join secret, so a peer could not verify it after a restart: run `weft keygen` and start \
         it with --encrypt"
    )]
    NoJoinSecret,
    #[error("ServerExternalAddresses: {0}")]
    InvalidAddress(String),
    #[error("PeerThroughMeshGateways is set, but no mesh gateway is registered")]
    NoMeshGateway,
    /// This cluster cannot describe itself to a peer yet.
    #[error("{0}")]
    NotReady(String),
}

/// The step at which establishing a peering has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EstablishError {
    #[error("{0}")]
    InvalidToken(String),
    /// This cluster cannot store the peering. The token is still unused.
    #[error("{0}")]
    Refused(String),
    #[error("no address in the token has answered within {0:?}")]
    TimedOut(Duration),
    /// No connection to the peer could be opened.
    #[error("{0}")]
    Dial(String),
    /// The peer has refused the token, or has given no valid answer.
    #[error("{0}")]
    Exchange(String),
}

/// A peering that this cluster is asked to establish.
#[derive(Clone, Debug)]
pub struct PeeringRequest {
    pub name: String,
    pub meta: Meta,
    pub token: Secret,
}

/// What servers know about the stream of a peering.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamStatus {
    /// The number of open streams whose rows are stored. A stream without a heartbeat is closed after some seconds.
    pub working: u32,
    /// The last time at which all that the peer had sent was stored.
    pub last_heartbeat: Option<Timestamp>,
    pub last_receive: Option<Timestamp>,
    pub last_send: Option<Timestamp>,
    /// When and why a stream has ended or could not be opened.
    pub error: Option<(Timestamp, String)>,
    /// The IDs of this cluster's roots that all proxies of the peer trust; `None` from a peer that does not say so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_roots: Option<BTreeSet<String>>,
    /// When the cluster that has opened the stream was rebuilt from a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebuilt: Option<Timestamp>,
}

impl StreamStatus {
    /// Adds what another server knows.
    pub fn merge(&mut self, other: Self) {
        if other.last_receive > self.last_receive {
            self.trusted_roots = other.trusted_roots;
            self.rebuilt = other.rebuilt;
        }
        self.working += other.working;
        self.last_heartbeat = self.last_heartbeat.max(other.last_heartbeat);
        self.last_receive = self.last_receive.max(other.last_receive);
        self.last_send = self.last_send.max(other.last_send);
        self.error = self.error.take().max(other.error);
    }
}

/// Asks a server what it knows about the streams, by the ID of the peering.
pub const PEERING_STREAMS: weft_calls::Call<(), BTreeMap<Uuid, StreamStatus>> =
    weft_calls::Call::new("peering-streams");

const ANSWER_MAX: Duration = Duration::from_secs(1);

/// What all servers know about the streams. A server that does not answer counts as one without streams.
pub async fn peering_streams(all: &AllServers) -> BTreeMap<Uuid, StreamStatus> {
    let mut merged = BTreeMap::<Uuid, StreamStatus>::new();
    for (id, status) in all.ask(PEERING_STREAMS, &(), ANSWER_MAX).await.split().0.into_iter().flatten() {
        merged.entry(id).or_default().merge(status);
    }
    merged
}
