//! What a proxy tells the servers about the sick instances that it calls.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::health::Symptom;

/// The resource attribute of a proxy's OTLP report that lists its [`SickInstance`]s in JSON. Each list replaces the
/// previous one.
pub const ATTRIBUTE: &str = "weft.sick_instances";

/// The same attribute in a report of Envoy's advisor, which has no metrics. The servers also mark the listed instances as
/// degraded in the endpoints of that Envoy, if their [`Remedy`] asks for it.
pub const ADVISOR_ATTRIBUTE: &str = "weft.advice";

/// The most entries in one report.
pub const ENTRIES_MAX: usize = 256;

/// An instance, or all instances of a cluster, as one caller sees them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SickInstance {
    /// The xDS name of the cluster.
    pub cluster: String,
    /// The endpoint that the proxy calls. `None` stands for all endpoints of the cluster.
    pub address: Option<SocketAddr>,
    pub symptom: Symptom,
    pub remedy: Remedy,
    /// For how long the symptom has lasted.
    pub seconds: u64,
    /// The attempts that were failed, undelivered or abandoned in that time.
    pub lost: u32,
}

/// What the proxy does about a sick instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    /// The other instances get its calls.
    Ejected,
    /// A failover target gets its calls.
    FailedOver,
    /// It gets some calls, which show whether it has recovered.
    Probing,
    /// It keeps its calls, because no other instance or target does better.
    NoAlternative,
}

impl Remedy {
    /// Whether the instance gets calls only if no other one is left.
    #[must_use]
    pub const fn withholds_calls(self) -> bool {
        matches!(self, Self::Ejected | Self::FailedOver)
    }
}
