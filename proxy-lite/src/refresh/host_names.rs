//! Resolves the host names of endpoints again and again. A slow lookup delays no other name.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::{ByName, Cluster, Resources};

/// The pause after a lookup. Its result is taken a second later, so a name is resolved every 5 seconds, as in Envoy.
const PAUSE: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct HostNames {
    /// The clusters from which the names are. A change of them gives them another address.
    clusters: Weak<ByName<Cluster>>,
    /// When each name is resolved again; `None`: its lookup runs.
    due: BTreeMap<String, Option<Instant>>,
    lookups: JoinSet<(String, io::Result<BTreeSet<IpAddr>>)>,
}

impl HostNames {
    /// Takes the results of lookups, and begins those that are due. Returns whether an address has changed.
    pub(super) fn update(&mut self, resources: &mut Resources) -> bool {
        let now = Instant::now();
        let mut has_changed = false;
        while let Some(Ok((name, resolved))) = self.lookups.try_join_next() {
            let Some(due) = self.due.get_mut(&name) else { continue };
            *due = Some(now + PAUSE);
            match resolved {
                Ok(addresses) => {
                    let previous = resources.addresses.insert(name.clone(), addresses.clone());
                    has_changed |= previous != Some(addresses);
                }
                // The addresses stay while the name servers do not answer. Only the text tells EAI_AGAIN from other errors.
                Err(error) if error.raw_os_error().is_some() || error.to_string().contains("Temporary failure") => {}
                Err(_) => has_changed |= resources.addresses.remove(&name).is_some(),
            }
        }

        if self.clusters.as_ptr() != Arc::as_ptr(&resources.clusters) {
            self.find_names(resources, now);
        }

        // A name has no due time while its lookup runs.
        for (name, due) in &mut self.due {
            if due.take_if(|due| *due <= now).is_some() {
                let name = name.clone();
                self.lookups.spawn_blocking(move || (name.clone(), lookup(&name)));
            }
        }
        has_changed
    }

    /// Collects the host names that the clusters need resolved. Forgets all others, and makes new ones due `now`.
    fn find_names(&mut self, resources: &mut Resources, now: Instant) {
        self.clusters = Arc::downgrade(&resources.clusters);
        let clusters = resources.clusters.values().filter(|cluster| cluster.uses_all_addresses);
        let endpoints = clusters.filter_map(|cluster| cluster.inline_endpoints()).flat_map(|endpoints| &endpoints.list);
        let wanted: BTreeSet<&str> = endpoints.filter_map(|endpoint| endpoint.host.as_deref()).collect();

        resources.addresses.retain(|name, _| wanted.contains(name.as_str()));
        self.due.retain(|name, _| wanted.contains(name.as_str()));
        for name in wanted {
            self.due.entry(name.to_owned()).or_insert(Some(now));
        }
    }
}

/// The IPv4 addresses of a name, or else its IPv6 addresses.
fn lookup(name: &str) -> io::Result<BTreeSet<IpAddr>> {
    let resolved = (name, 0).to_socket_addrs()?.map(|address| address.ip());
    let (v4, v6): (BTreeSet<_>, _) = resolved.partition(IpAddr::is_ipv4);
    Ok(if v4.is_empty() { v6 } else { v4 })
}
