//! `/v1/internal/service-virtual-ip`: manually assigned virtual IPs of a service.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use weft_model::{Command, Reply, ServiceName};

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;

/// The largest number of manual virtual IPs per service.
const MOST: usize = 8;

/// The virtual IPs that a service gets besides its automatic one.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Assignment {
    /// The name of the service.
    service: String,
    /// The addresses, which replace those assigned before.
    #[serde(rename = "ManualVIPs")]
    #[cfg_attr(test, schemars(extend("maxItems" = MOST)))]
    manual_vips: Vec<String>,
}

/// The result of an assignment of virtual IPs.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Assigned {
    /// Whether the service exists.
    found: bool,
    unassigned_from: Option<Vec<FormerOwner>>,
}

/// A service that has lost a virtual IP.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct FormerOwner {
    /// The name of the service.
    service_name: OwnerName,
    /// Always empty.
    peer: &'static str,
}

/// The name of a service that has lost a virtual IP.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub(crate) struct OwnerName {
    /// The name of the service.
    name: ServiceName,
}

/// Replaces the manual virtual IPs of a service. An IP that another service has is taken from it.
pub(crate) async fn assign(call: ApiCall) -> ApiResult {
    let wanted: Assignment = call.decode()?;
    if wanted.manual_vips.len() > MOST {
        let text = format!("cannot associate more than {MOST} manual virtual IPs with the same service");
        return Err(ApiError::invalid("ManualVIPs", text));
    }
    let mut addresses = Vec::new();
    for text in &wanted.manual_vips {
        let address: IpAddr =
            text.parse().map_err(|_| ApiError::invalid("ManualVIPs", format!("{text:?} is not a valid IP address")))?;
        let address = address.to_canonical();
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    let service = ServiceName::new(call.scope.name(), &wanted.service);
    match call.propose_once(Command::VirtualIpsAssign { service, addresses }).await? {
        Reply::Assigned(unassigned) => Ok(Answer::json(assigned(unassigned))),
        Reply::Done | Reply::Swapped(_) | Reply::Serial(_) | Reply::Txn(_) => {
            Err(ApiError::failed("internal error: the assignment returned no result"))
        }
    }
}

/// `owners` are the services that lost a virtual IP; `None` means that the assigned service does not exist.
fn assigned(owners: Option<Vec<ServiceName>>) -> Assigned {
    let row = |name: &ServiceName| FormerOwner { service_name: OwnerName { name: name.clone() }, peer: "" };
    let rows: Vec<_> = owners.iter().flatten().map(row).collect();
    Assigned { found: owners.is_some(), unassigned_from: (!rows.is_empty()).then_some(rows) }
}
