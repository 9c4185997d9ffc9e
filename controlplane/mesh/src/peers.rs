//! Calls between this cluster and its cluster peers. TLS runs from sidecar to sidecar, through the exporter's mesh gateway.

use weft_model::config_entry::{Kind, ServiceResolver};
use weft_model::discovery_chain::Target;
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

/// The instances in the datacenter `local` that answer the calls of peers to a port of an exported service.
#[must_use]
pub fn exported_target(view: &StateView<'_>, local: &Datacenter, service: &ServiceName, port: &str) -> Target {
    let entry = view.config_entry(Kind::ServiceResolver, service.as_str());
    let resolver = entry.as_ref().and_then(|entry| entry.value.document::<ServiceResolver>());
    let subset = resolver.map(|resolver| resolver.default_subset.clone()).unwrap_or_default();
    Target { service: service.clone(), subset, datacenter: local.clone(), port: port.to_owned(), ..Target::default() }
}
