//! Mesh gateways as their callers see them: which gateways a call to another datacenter passes, and their endpoints.
//!
//! ```text
//! none:    sidecar ───────────────────────────────────────────> sidecar there
//! remote:  sidecar ───────────────────────> gateway there ────> sidecar there
//! local:   sidecar ────> gateway here ────> gateway there ────> sidecar there
//! ```

use weft_model::Datacenter;
use weft_model::catalog::{MeshGatewayMode, ServiceKind};
use weft_model::discovery_chain::Target;
use weft_model::replication::{Listing, Origin};
use weft_state::{Instance, StateView};

use crate::endpoints::{Endpoints, Network};
use crate::last_resort;

/// The mesh gateways through which a proxy calls a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GatewayMode {
    /// The proxy connects to the instances of the target.
    #[default]
    None,
    /// The proxy connects to the gateways of its own datacenter.
    Local,
    /// The proxy connects to the gateways of the target's datacenter.
    Remote,
}

impl GatewayMode {
    /// Parses `MeshGateway.Mode`. `None` if the mode is not set or unknown.
    #[must_use]
    pub fn parse(written: &MeshGatewayMode) -> Option<Self> {
        match written {
            MeshGatewayMode::None => Some(Self::None),
            MeshGatewayMode::Local => Some(Self::Local),
            MeshGatewayMode::Remote => Some(Self::Remote),
            MeshGatewayMode::Unset | MeshGatewayMode::Unknown(_) => None,
        }
    }

    /// The value of `MeshGateway.Mode`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Local => "local",
            Self::Remote => "remote",
        }
    }

    /// The mode for a caller that has no paths to a target. A gateway would then choose among all instances, so a call to a
    /// single one goes to its address.
    #[must_use]
    pub const fn without_paths(self, target: &Target) -> Self {
        if target.instance.is_some() { Self::None } else { self }
    }

    /// The mode for calls from the datacenter `local` to a target. The mode that the caller has `chosen` takes
    /// precedence over the `service-defaults` of the target, and those over `proxy-defaults`. Calls within a datacenter
    /// never pass a gateway.
    pub fn of(view: &StateView<'_>, local: &Datacenter, target: &Target, chosen: Option<Self>) -> Self {
        if origin(target, local).is_none() || crate::queries::is_filtered(view, target) {
            return Self::None;
        }
        let mode = chosen
            .or_else(|| Self::parse(&view.service_defaults(target.service.as_str())?.mesh_gateway.mode))
            .or_else(|| Self::parse(&view.proxy_defaults()?.mesh_gateway.mode))
            .unwrap_or_default();
        // A peer exports no addresses of sidecars.
        if mode == Self::None && !target.peer.is_empty() { Self::Remote } else { mode }
    }
}

/// Where the instances of a target are registered; `None`: in the datacenter `local`.
#[must_use]
pub fn origin(target: &Target, local: &Datacenter) -> Option<Origin> {
    if !target.peer.is_empty() {
        return Some(Origin::Peer(target.peer.clone()));
    }
    (target.datacenter != *local).then(|| Origin::Datacenter(target.datacenter.clone()))
}

/// `api in dc2`, `pay at peer east`.
pub fn described(Target { service, datacenter, peer, .. }: &Target) -> String {
    if peer.is_empty() { format!("{service} in {datacenter}") } else { format!("{service} at peer {peer}") }
}

/// The mesh gateways of another datacenter or a peer; with `None`, those of this datacenter.
pub fn instances(view: &StateView<'_>, origin: Option<&Origin>) -> Vec<Instance> {
    match origin {
        Some(origin) => view.imported(origin, &Listing::MeshGateways),
        None => view.instances_of(ServiceKind::MeshGateway),
    }
}

/// The healthy ones among the [`instances`], or else the last resort, at the addresses at which this datacenter reaches them.
pub(crate) fn endpoints(view: &StateView<'_>, origin: Option<&Origin>) -> Endpoints {
    let network = Network::to(origin);
    Endpoints::of_healthy(instances(view, origin), network).or_last_resort(|| {
        let mut gateways = instances(view, origin);
        for gateway in &mut gateways {
            let service = gateway.service.value.name.clone();
            last_resort::admit(view, origin, &service, gateway);
        }
        Endpoints::of_healthy(gateways, network)
    })
}
