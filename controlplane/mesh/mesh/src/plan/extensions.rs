//! The HTTP filters that only some listeners have, and the changes that users make to finished resources.

use std::sync::Arc;

use weft_model::config_entry::{PatchedResource, PropertyPatch, WasmPlugin};

use super::{AuthorizationService, ClusterId, Part, RateLimits, SharedLimit};

/// The settings of an extension.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Extension {
    /// The name of the HTTP filter, which is different for each extension of a proxy: `lua-0`.
    pub name: String,
    pub settings: ExtensionSettings,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExtensionSettings {
    /// A Lua script.
    Lua(String),
    Wasm(WasmPlugin),
    /// A module for TCP connections, whose filter is a [`ConnectionFilter`](super::ConnectionFilter).
    TcpWasm(WasmPlugin),
    ExtProc(HeaderProcessor),
    Authorizer(Box<AuthorizationService>),
    /// The rate limits of a gateway, or of a service behind one.
    RateLimits(RateLimits),
    SharedLimit(SharedLimit),
}

/// A service that reads and changes the headers of requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeaderProcessor {
    pub cluster: ClusterId,
    pub timeout_ms: u64,
    /// Whether requests are forwarded while the service does not respond.
    pub fails_open: bool,
}

/// The HTTP filter of an extension in a listener. Its settings are a part of their own, so that a change of them closes
/// no connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExtensionFilterRef {
    pub name: String,
    pub kind: ExtensionKind,
    /// Whether requests fail if the proxy cannot load the extension.
    pub is_required: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExtensionKind {
    Lua,
    Wasm,
    ExtProc,
    Authorizer,
    RateLimits,
    SharedLimit,
}

impl ExtensionSettings {
    pub(super) const fn kind(&self) -> ExtensionKind {
        match self {
            Self::Lua(_) => ExtensionKind::Lua,
            Self::Wasm(_) | Self::TcpWasm(_) => ExtensionKind::Wasm,
            Self::ExtProc(_) => ExtensionKind::ExtProc,
            Self::Authorizer(_) => ExtensionKind::Authorizer,
            Self::RateLimits(_) => ExtensionKind::RateLimits,
            Self::SharedLimit(_) => ExtensionKind::SharedLimit,
        }
    }
}

/// A part whose resources the user changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PatchedPart {
    pub part: Part,
    /// The cluster or the listener that replaces the one of this part, in the JSON form of Envoy's types. Identities and
    /// intentions stay.
    pub replacement: Option<String>,
    pub patches: Vec<PropertyPatch>,
}

/// The part with a cluster or a listener of the user; `None`: it stays as it is.
pub(super) fn replaced(part: Part, replacement: Option<&str>) -> Part {
    match replacement {
        Some(json) => {
            Part::Patched(Arc::new(PatchedPart { part, replacement: Some(json.to_owned()), patches: Vec::new() }))
        }
        None => part,
    }
}

/// Attaches to a part the user's patches that apply to it: those for one of its resource types, for its direction, and
/// for its upstream service. Returns the part unchanged if there are none.
pub(super) fn patched(part: Part, patches: &[PropertyPatch]) -> Part {
    use PatchedResource::{Cluster, Listener, Route};

    // Find the resource types of the part, and the service that it calls. Inbound parts call none.
    let of_upstream = |name: &str| name.split('?').next().map(str::to_owned);
    let (resources, service): (&[_], Option<String>) = match part.inner() {
        Part::Inbound(_) => (&[Listener, Route], None),
        Part::LocalApp(_) => (&[Cluster], None),
        Part::Outbound(outbound) => (&[Listener], of_upstream(&outbound.name)),
        Part::Routes(table) => (&[Route], of_upstream(&table.name)),
        Part::Cluster(cluster) => (&[Cluster], Some(cluster.id.target.service.to_string())),
        Part::Roots
        | Part::TrustBundle(_)
        | Part::RootsWithRevoked(_)
        | Part::ServerNames(_)
        | Part::Transparent(_)
        | Part::Gateway(_)
        | Part::Passthrough(_)
        | Part::DeniedRoutes(_)
        | Part::Exposed(_)
        | Part::RateLimits(_)
        | Part::SharedLimit(_)
        | Part::Tokens(_)
        | Part::Authorizer(_)
        | Part::Extension(_)
        | Part::Collector(_)
        | Part::LocalAuthorizer(_)
        | Part::CustomTracing(_)
        | Part::Patched(_)
        | Part::Aggregate(_)
        | Part::MeshGateway(_)
        | Part::Hop(_)
        | Part::Paths(..)
        | Part::Proxyless(_)
        | Part::Endpoints(_) => return part,
    };

    let is_selected = |patch: &PropertyPatch| match &service {
        Some(service) => patch.is_outbound && selects_upstream(patch, &part, service),
        None => !patch.is_outbound,
    };
    let patches: Vec<_> =
        patches.iter().filter(|patch| resources.contains(&patch.resource) && is_selected(patch)).cloned().collect();
    if patches.is_empty() {
        return part;
    }

    let replacement = if let Part::Patched(known) = &part { known.replacement.clone() } else { None };
    let part = part.inner().clone();
    Part::Patched(Arc::new(PatchedPart { part, replacement, patches }))
}

/// Whether a patch is meant for the upstream `service`, to which `part` belongs.
fn selects_upstream(patch: &PropertyPatch, part: &Part, service: &str) -> bool {
    // The routes of a virtual port are those of its backends.
    let has_backend = |name: &str| {
        let Part::Routes(table) = part.inner() else { return false };
        table.routing.targets.keys().any(|target| target.selection.is_some() && target.service.as_str() == name)
    };
    patch.services.is_empty() || patch.services.iter().any(|name| name == service || has_backend(name))
}
