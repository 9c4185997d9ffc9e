//! An index of the names in the entries of gateways and their routes, so that a write finds the entries that depend on it
//! among thousands of routes.

use std::collections::BTreeSet;

use imbl::OrdSet;
use weft_model::config_entry::{
    ApiGateway, ConfigEntry, HttpRoute, IngressGateway, Kind, TcpRoute, TerminatingGateway,
};

use crate::State;
use crate::references::paired_with;

/// The kinds of the indexed entries.
const KINDS: [Kind; 5] =
    [Kind::IngressGateway, Kind::TerminatingGateway, Kind::ApiGateway, Kind::HttpRoute, Kind::TcpRoute];

/// One index for each of [`KINDS`].
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GatewayReferences([Index; KINDS.len()]);

#[derive(Clone, Debug, Default, PartialEq)]
struct Index {
    /// Pairs of a referenced name and the name of the entry, and the same pairs in the other order.
    by_reference: OrdSet<(String, String)>,
    by_entry: OrdSet<(String, String)>,
}

impl State {
    /// Updates the index after a config entry was written or removed.
    pub(crate) fn index_gateway_entry(&mut self, kind: Kind, name: &str) {
        let Some(position) = KINDS.iter().position(|indexed| *indexed == kind) else { return };
        let index = &mut self.derived.gateway_references.0[position];

        let former: BTreeSet<String> = paired_with(&index.by_entry, name).cloned().collect();
        for reference in former {
            index.by_entry.remove(&(name.to_owned(), reference.clone()));
            index.by_reference.remove(&(reference, name.to_owned()));
        }

        let Some(entry) = self.config.get(&(kind, name.to_owned())) else { return };
        for reference in references(&entry.value) {
            index.by_entry.insert((name.to_owned(), reference.clone()));
            index.by_reference.insert((reference.clone(), name.to_owned()));
        }
    }

    /// The names of the gateways or routes of one kind that refer to a service, wildcard, API gateway, certificate or JWT
    /// provider with this name.
    pub fn gateway_entries_naming<'a>(&'a self, kind: Kind, name: &'a str) -> impl Iterator<Item = &'a String> {
        let position = KINDS.iter().position(|indexed| *indexed == kind);
        let index = position.map(|position| &self.derived.gateway_references.0[position]);
        index.into_iter().flat_map(move |index| paired_with(&index.by_reference, name))
    }
}

/// The names of the services, parent gateways, certificates and JWT providers that a gateway or route entry refers to.
/// Names may repeat. Empty for other kinds of entries.
fn references(entry: &ConfigEntry) -> Vec<&String> {
    let mut names = Vec::new();
    let mut requirements = Vec::new();

    if let Some(gateway) = entry.document::<IngressGateway>() {
        let services = gateway.listeners.iter().flat_map(|listener| &listener.services);
        names.extend(services.map(|service| &service.name));
    } else if let Some(gateway) = entry.document::<TerminatingGateway>() {
        names.extend(gateway.services.iter().map(|service| &service.name));
    } else if let Some(gateway) = entry.document::<ApiGateway>() {
        let services = gateway.tls_backends.iter().flat_map(|backend| &backend.services);
        names.extend(services.map(|service| &service.name));
        for listener in &gateway.listeners {
            names.extend(listener.tls.certificates.iter().map(|certificate| &certificate.name));
            requirements.extend(listener.overrides.iter().chain(&listener.default).flat_map(|policy| &policy.jwt));
        }
    } else if let Some(route) = entry.document::<HttpRoute>() {
        names.extend(route.parents.iter().map(|parent| &parent.name));
        for rule in &route.rules {
            names.extend(rule.services.iter().map(|service| &service.name));
            names.extend(rule.ext_authz.iter().map(|authorization| &authorization.service));
            requirements.extend(&rule.filters.jwt);
            requirements.extend(rule.services.iter().flat_map(|service| &service.filters.jwt));
        }
    } else if let Some(route) = entry.document::<TcpRoute>() {
        names.extend(route.parents.iter().map(|parent| &parent.name));
        names.extend(route.services.iter().map(|service| &service.name));
    }

    let providers = requirements.into_iter().flat_map(|requirement| &requirement.providers);
    names.extend(providers.map(|provider| &provider.name));
    names
}
