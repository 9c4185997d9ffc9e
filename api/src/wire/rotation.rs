//! The JSON of `/v1/weft/rotation`.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use weft_host::OpenCluster;
use weft_model::Datacenter;

use super::OpenEnum;
use super::changes::ChangeReport;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RotationAnswer {
    pub phase: OpenEnum<RotationPhase>,
    pub roots: Vec<RootRow>,
    pub request_pending: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub distribution: Option<Distribution>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RootRow {
    #[serde(rename = "ID")]
    pub id: String,
    pub role: Cow<'static, str>,
    pub not_after: String,
    #[serde(rename = "OutsideCA")]
    pub outside_ca: bool,
    /// When a former root is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_until: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Distribution {
    pub proxies: ChangeReport,
    pub open_datacenters: Vec<Datacenter>,
    /// These datacenters again, and the peers of all datacenters.
    pub open_clusters: Vec<OpenCluster>,
    pub absent_count_until: String,
}

/// How far the rotation of the CA root is.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RotationPhase {
    /// A new root waits until all proxies trust it.
    Staged,
    /// The new root signs, and a former one is still trusted.
    Active,
    Done,
}
