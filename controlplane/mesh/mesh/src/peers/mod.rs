//! Calls between this cluster and its cluster peers. TLS runs from sidecar to sidecar, through the exporter's mesh gateway.
//!
//! ```text
//! exporter: discovery chain ─flatten─> Routes ─stream─> importer: routing of its proxies
//! ```

mod exported;
mod flatten;
mod imported;
mod routes;

use std::sync::Arc;

use serde_json::json;
use weft_model::Datacenter;
use weft_model::catalog::Upstream;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::discovery_chain::{Entries, Overrides, Request, compile};
use weft_state::StateView;

use crate::chain::{Chain, RoutingError};
use crate::defaults::Defaults;
use crate::routing;

pub use exported::{consumers, default_targets, exported_target, local_target, wanted_routes};
pub use exported::{exported_routing, notices, served_targets, server_name};
pub use imported::routed_target;
pub(crate) use imported::{ImportedRoutes, with_imported_routes};

/// The protocol that its peer has sent for the service of an upstream.
pub fn protocol(view: &StateView<'_>, upstream: &Upstream) -> Option<String> {
    let peer = view.peer(&upstream.destination_peer)?;
    Some(peer.services.get(&upstream.destination_name)?.of_port(&upstream.destination_port).to_owned())
}

/// The discovery chain of an upstream with a `DestinationPeer`. The config entries of this cluster do not apply, because
/// they are about another service of the same name.
pub fn chain(view: &StateView<'_>, local: &Datacenter, upstream: &Upstream) -> Chain {
    let entries = AtPeer { peer: &upstream.destination_peer, protocol: protocol(view, upstream).unwrap_or_default() };
    let service = upstream.destination_name.to_string();
    let datacenter = local.clone();
    let compiled = compile(
        &entries,
        &Request { service, datacenter, trust_domain: String::new(), overrides: Overrides::default() },
    )
    .map_err(RoutingError::Chain);
    let routing = compiled
        .as_ref()
        .map(|chain| Arc::new(routing::compile(chain, Defaults::of(view), &mut Vec::new())))
        .map_err(Clone::clone);
    Chain { compiled, requests: routing.clone(), connections: routing.clone(), resolved: routing, notices: Vec::new() }
}

/// The config entries that redirect a service to a peer.
struct AtPeer<'a> {
    peer: &'a str,
    protocol: String,
}

impl Entries for AtPeer<'_> {
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        let document = if kind == Kind::ServiceResolver {
            json!({"Kind": "service-resolver", "Name": name, "Redirect": {"Service": name, "Peer": self.peer}})
        } else if kind == Kind::ServiceDefaults {
            json!({"Kind": "service-defaults", "Name": name, "Protocol": self.protocol})
        } else {
            return None;
        };
        ConfigEntry::decode(document).ok().map(Arc::new)
    }
}
