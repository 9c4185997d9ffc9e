//! The tables about other datacenters and cluster peers.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};
use weft_model::acl::SecretHash;
use weft_model::ca::CaState;
use weft_model::catalog::Indexed;
use weft_model::datacenter::{Detachment, Federation, JoinGrant, OtherDatacenters};
use weft_model::peering::Peering;
use weft_model::replication::{Cursor, Feed, ImportedInstance, Listing, Origin, Row};
use weft_model::{Datacenter, NodeName, ServiceId, Topic};

/// Identifies an imported instance.
pub(crate) type ImportedKey = (Origin, Listing, NodeName, ServiceId);

/// What this cluster knows of other clusters. A snapshot restore keeps these tables, except in an empty cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FederationTables {
    pub(crate) datacenters: Arc<OtherDatacenters>,
    /// `None`: this datacenter is independent.
    pub(crate) place: Option<Federation>,
    pub(crate) join_tokens: OrdMap<SecretHash, JoinGrant>,
    pub(crate) cursors: OrdMap<Feed, Cursor>,
    /// The copy of the primary's root certificates, from which the leader of a secondary updates its CA.
    pub(crate) primary_roots: Option<Arc<CaState>>,
    /// The rows of this datacenter that the first copy from a primary has replaced or removed.
    pub(crate) set_aside: Vector<Row>,
    pub(crate) imported: OrdMap<ImportedKey, Indexed<ImportedInstance>>,
    /// The cluster peerings by name.
    pub(crate) peerings: OrdMap<String, Indexed<Peering>>,
    /// The log index of the last change to each topic of these tables. `State::touched` does not contain these topics,
    /// because older servers cannot decode them: they would report a snapshot as damaged instead of naming its feature
    /// level.
    pub(crate) touched: OrdMap<Topic, u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detachment: Option<Detachment>,
    /// The former secondaries of this primary that are still connected to it.
    #[serde(skip_serializing_if = "OrdSet::is_empty")]
    pub(crate) released: OrdSet<Datacenter>,
    /// The global tokens that former secondaries have taken along, and that no restore may bring back.
    #[serde(skip_serializing_if = "OrdSet::is_empty")]
    pub(crate) released_tokens: OrdSet<uuid::Uuid>,
}

impl FederationTables {
    pub(crate) fn is_unused(&self) -> bool {
        self.touched.is_empty()
    }

    /// The imported instances of one origin, from a listing on.
    pub(crate) fn imported_from<'a>(
        &'a self,
        origin: &'a Origin,
        first: &Listing,
    ) -> impl Iterator<Item = (&'a ImportedKey, &'a Indexed<ImportedInstance>)> + use<'a> {
        let from = (origin.clone(), first.clone(), NodeName::default(), ServiceId::default());
        self.imported.range(from..).take_while(move |((of, ..), _)| of == origin)
    }
}
