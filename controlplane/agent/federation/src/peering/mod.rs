//! Cluster peering: independent clusters exchange chosen services and their root certificates.
//!
//! ```text
//! acceptor: token ─operator─> dialer: exchange of the token's secret for a stream secret
//! dialer's leader ─one HTTP/2 request─> any server of the acceptor; each body carries the exports of its sender
//! ```
//!
//! The dialer verifies the acceptor by the CAs in the token, and the acceptor verifies the dialer by a secret.

mod acceptor;
mod acknowledgement;
mod addresses;
mod description;
mod dialer;
mod export;
mod quota;
pub(crate) mod revocations;
mod routes;
mod streams;
mod token;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use uuid::Uuid;
use weft_ca::seal::Keyring;
use weft_host;
use weft_host::{EstablishError, PeeringRequest, PeeringTokenError};
use weft_mesh::Mesh;
use weft_model::Author;
use weft_model::peering::PeeringOp;
use weft_model::secret::Secret;
use weft_names::Network;
use weft_settings::Config;

use crate::datacenters::{Datacenters, LocalRollouts, Registry};
pub use acceptor::MESSAGES;
use streams::Streams;

/// The peerings of this server's cluster. Cheap to clone.
#[derive(Clone)]
pub struct Peerings {
    registry: Registry,
    mesh: Arc<Mesh>,
    rollouts: Arc<dyn LocalRollouts>,
    /// The keys that seal stream secrets.
    seal_keys: Keyring,
    streams: Streams,
    /// `peering.allowed_networks`.
    allowed_networks: Arc<[Network]>,
    /// `peering.enabled`.
    is_enabled: bool,
    /// Whether this server listens on the server port.
    has_listener: bool,
}

impl Peerings {
    pub fn new(config: &Config, datacenters: &Datacenters, mesh: Arc<Mesh>) -> Self {
        let seal_keys = config.ca_seal_keys.clone();
        let is_enabled = config.has_peering;
        let allowed_networks = config.peer_networks.as_slice().into();
        Self {
            registry: datacenters.registry().clone(),
            rollouts: datacenters.rollouts(),
            mesh,
            seal_keys,
            streams: Streams::default(),
            allowed_networks,
            is_enabled,
            has_listener: config.has_server_port(),
        }
    }

    /// Proposes a write that no client of this cluster has asked for.
    async fn propose(&self, op: PeeringOp) -> Result<(), String> {
        let author = Author { accessor: String::new(), name: "cluster peering".to_owned() };
        let proposed = self.registry.store.propose_as(author, String::new(), op.into()).await;
        proposed.map(drop).map_err(|error| error.to_string())
    }
}

impl weft_host::Peerings for Peerings {
    fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    fn token(&self, id: Uuid, secret: &Secret, addresses: &[String]) -> Result<String, PeeringTokenError> {
        self.create_token(id, secret, addresses)
    }

    fn exchange(&self, request: PeeringRequest) -> BoxFuture<'_, Result<PeeringOp, EstablishError>> {
        self.present_token(request).boxed()
    }
}
