//! What the reports of callers say about the protocol of a service that declares none.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::effective::declared_protocol;
use weft_mesh::plan::detects_protocols;
use weft_model::config_entry::Protocol;
use weft_state::StateView;

use super::unused::is_used;
use crate::observed::ObservedService;

/// The detected protocols of each port without a declared one. The default port has the empty name.
#[must_use]
pub fn detected<'a>(view: &StateView<'_>, service: &'a ObservedService) -> BTreeMap<&'a str, BTreeSet<Protocol>> {
    let mut ports = BTreeMap::<_, BTreeSet<_>>::new();
    for (port, protocol) in
        service.detected.iter().filter(|(port, _)| declared_protocol(view, &service.name, port).is_none())
    {
        ports.entry(port.as_str()).or_default().insert(*protocol);
    }
    ports
}

/// Whether a service may get requests, and no figure shows them. A cluster without detection knows that only from the built-in proxy.
#[must_use]
pub fn is_unobserved(view: &StateView<'_>, service: &ObservedService) -> bool {
    let ports = detected(view, service);
    let stats = &service.stats;
    let is_unknown =
        ports.is_empty() && declared_protocol(view, &service.name, "").is_none() && detects_protocols(view);
    stats.requests == 0 && is_used(stats) && (is_unknown || ports.values().flatten().any(|protocol| protocol.is_http()))
}

/// The one protocol that carries all these; `None`: that is only `tcp`.
#[must_use]
pub fn common(detected: &BTreeSet<Protocol>) -> Option<Protocol> {
    match Vec::from_iter(detected.iter().copied())[..] {
        [only] if only.is_http() => Some(only),
        [Protocol::Http2, Protocol::Grpc] => Some(Protocol::Http2),
        _ => None,
    }
}
