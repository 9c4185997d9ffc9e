//! The state of the proxy that the admin interface shows.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use serde_json::Value;

use crate::config::{Listener, Resources};
use crate::listener::Config;
use crate::tls::certs_json;

/// A snapshot of the proxy's configuration and its errors, for the admin interface.
#[derive(Clone, Default)]
pub(crate) struct ProxyView {
    pub(super) config: Arc<Config>,
    pub(super) resources: Resources,
    /// By listener name: why the listener does not serve its newest configuration.
    pub(super) faults: BTreeMap<String, String>,
}

impl ProxyView {
    pub(crate) fn of(config: &Arc<Config>, resources: &Resources, faults: &BTreeMap<String, String>) -> Self {
        Self { config: Arc::clone(config), resources: resources.clone(), faults: faults.clone() }
    }

    /// Whether the control plane has sent listeners, and all of them accept connections.
    pub(crate) fn is_ready(&self) -> bool {
        // Connections wait for the filter chain of a new destination.
        let asking =
            self.resources.destinations.listener().map(|listener| Listener::of_chain_named(&listener.name, ""));
        let is_awaited = |name: &str| asking.as_deref().is_some_and(|chains| name.starts_with(chains));
        (self.resources.may_lack_listeners || !self.resources.listeners.is_empty())
            && self.resources.listeners.keys().all(|name| self.config.listeners.contains_key(name) || is_awaited(name))
    }

    /// Whether this proxy can replace a process that listens on these addresses. That process may still have the former
    /// content of files that cannot be used any more.
    pub(crate) fn can_replace(&self, addresses: &BTreeSet<String>) -> bool {
        let Resources { listeners, formerly_unread, .. } = &self.resources;
        let served: BTreeSet<_> = self.config.listeners.values().map(|live| live.address.to_string()).collect();

        // The filter chains of a gateway may still wait for their certificates.
        let mut with_tls =
            listeners.values().filter(|listener| listener.transport.is_some() || listener.external_tls.is_some());
        let has_chains = with_tls.all(|listener| {
            self.config.listeners.contains_key(&listener.name) || !addresses.contains(&listener.address.to_string())
        });
        let serves_all_addresses = !addresses.is_empty() && addresses.is_subset(&served) && has_chains;
        if !self.is_ready() && !serves_all_addresses {
            return false;
        }

        self.resources.unread_files().all(|name| formerly_unread.contains(name))
    }

    pub(super) fn faults(&self) -> String {
        let faults: Vec<_> = self.faults.iter().map(|(name, fault)| format!("{name}: {fault}")).collect();
        faults.join("\n")
    }

    /// The text of the admin page `/listeners`: a line for each listener that accepts connections.
    pub(super) fn listeners(&self) -> String {
        let open = self.config.listeners.values().filter(|live| !live.is_among(self.config.closed));
        let sorted: BTreeMap<_, _> = open.map(|live| (live.name.as_str(), live.address.to_string())).collect();
        lines(sorted.into_iter())
    }

    /// The text of the admin page `/clusters`: a line for each endpoint, with Envoy's health flags.
    pub(super) fn clusters(&self) -> String {
        let of_clusters =
            self.resources.clusters.iter().filter_map(|(name, cluster)| Some((name, cluster.inline_endpoints()?)));
        let of_eds = self.resources.endpoints.iter();
        let by_cluster: BTreeMap<_, _> = of_clusters.chain(of_eds).collect();
        lines(by_cluster.into_iter().flat_map(|(name, endpoints)| {
            let ejected_endpoints = self.config.ejected_endpoints(name);
            endpoints.list.iter().map(move |endpoint| {
                let health = match ejected_endpoints.contains(&endpoint.address) {
                    true => "/failed_outlier_check",
                    false if !endpoint.is_healthy => "/failed_eds_health",
                    false => "healthy",
                };
                (name.as_str(), format!("{}::health_flags::{health}", endpoint.address))
            })
        }))
    }

    /// This proxy's certificates and trusted roots, in the format of Envoy's admin page `/certs`.
    pub(super) fn certificates(&self) -> Vec<Value> {
        let roots: Vec<_> = self.resources.roots.values().flat_map(|roots| roots.bundle.certificates.clone()).collect();
        self.resources.own_leaves().map(|leaf| certs_json(&roots, &leaf.chain)).collect()
    }

    /// The number of days until the first of this proxy's certificates and trusted roots expires.
    pub(super) fn certificate_days(&self) -> Option<u64> {
        let certificates = self.certificates();
        let days = certificates.iter().flat_map(|context| {
            let listed = ["ca_cert", "cert_chain"].into_iter().filter_map(|part| context[part].as_array()).flatten();
            listed.filter_map(|certificate| certificate["days_until_expiration"].as_str()?.parse().ok())
        });
        days.min()
    }
}

fn lines<'a>(pairs: impl Iterator<Item = (&'a str, String)>) -> String {
    let mut text = String::new();
    for (name, address) in pairs {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name}::{address}");
    }
    text
}
