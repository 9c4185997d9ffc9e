//! The JSON of `/v1/weft/links`.

use serde::Serialize;
use weft_model::Datacenter;

use super::OpenEnum;
use super::datacenters::DatacenterRole;
use super::peering::PeeringRow;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Links {
    /// This datacenter is first.
    pub(crate) datacenters: Vec<DatacenterRow>,
    /// `None` if the token may not read peerings.
    pub(crate) peers: Option<Vec<PeerRow>>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DatacenterRow {
    pub(crate) name: Datacenter,
    pub(crate) role: OpenEnum<DatacenterRole>,
    pub(crate) reachable: bool,
    /// Why the datacenter has not told its lag, its problems and its trust.
    pub(crate) not_known: Option<String>,
    pub(crate) round_trip_ms: Option<f64>,
    pub(crate) last_contact: Option<String>,
    /// Of a secondary: the time since its copy was last known to be complete.
    pub(crate) lag_ms: Option<u64>,
    pub(crate) problems: Vec<String>,
    /// `None` for a datacenter outside the federation.
    pub(crate) gateways: Option<Vec<GatewayRow>>,
    pub(crate) trust: Option<TrustRow>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PeerRow {
    pub(crate) peering: PeeringRow,
    /// The time since all that the peer had sent was last stored.
    pub(crate) lag_ms: Option<u128>,
    /// `None` unless the peer exports a service.
    pub(crate) gateways: Option<Vec<GatewayRow>>,
    pub(crate) trust: Option<TrustRow>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct GatewayRow {
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) healthy: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TrustRow {
    pub(crate) domain: String,
    /// When the active root expires; of a peer, the last of its roots.
    pub(crate) expires: Option<String>,
    /// Whether this datacenter has the other's active root; of a peer, a valid one.
    pub(crate) trusted: bool,
    /// Whether the other has the active root of this datacenter; `None` if it does not say.
    pub(crate) trusts_us: Option<bool>,
}
