//! The trust domain and the root certificates of the mesh, and those of its cluster peers.

use std::collections::BTreeMap;

use weft_model::ServiceName;
use weft_model::mutant::{self, Mutant};
use weft_model::peering::PeerCluster;
use weft_names::holder;
use weft_state::StateView;

/// The trust domain and the root certificates of a mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The trust domain of the mesh: `<cluster uuid>.consul`.
    pub domain: String,
    /// All root certificates in PEM format, sorted so that the text does not depend on the order in which they were
    /// added. The revoked holders follow them.
    pub roots_pem: String,
}

/// Reads the trust domain and all root certificates of the mesh. `None` if there is no root certificate, so that no
/// peer can be verified.
#[must_use]
pub fn trust(view: &StateView<'_>) -> Option<Trust> {
    let ca = view.ca()?;
    let mut roots: Vec<&str> = ca.value.roots.iter().map(|root| root.root_cert.trim()).collect();
    roots.retain(|pem| !pem.is_empty());
    roots.sort_unstable();
    roots.dedup();
    let domain = view.trust_domain()?.to_owned();
    Some(Trust { roots_pem: roots.join("\n") + "\n" + &revoked_lines(&domain, ca.value.revoked.keys()), domain })
}

/// The lines from which the built-in proxy learns the revoked holders.
fn revoked_lines<'a>(domain: &str, keys: impl Iterator<Item = &'a String>) -> String {
    let holders = keys.filter(|key| holder::is_valid(key) && !mutant::active(Mutant::RevocationIsIgnored));
    holders.flat_map(|key| [holder::REVOKED_LINE, domain, " ", key, "\n"]).collect()
}

/// The revoked holders that may call a service, each after its trust domain.
pub(crate) fn revoked_callers(
    view: &StateView<'_>,
    service: &ServiceName,
    local_domain: &str,
) -> Vec<(String, Vec<String>)> {
    let peers = crate::peers::consumers(view, service).into_iter().filter_map(|name| view.peer(&name));
    let mut revoked = vec![(local_domain.to_owned(), Vec::from_iter(view.revoked().keys().cloned()))];
    for peer in peers.filter(|peer| peer.trust_domain != local_domain) {
        revoked.push((peer.trust_domain.clone(), Vec::from_iter(peer.revoked.clone())));
    }

    for (_, holders) in &mut revoked {
        holders.retain(|key| holder::is_valid(key) && !mutant::active(Mutant::RevocationIsIgnored));
    }
    revoked.retain(|(_, holders)| !holders.is_empty());
    revoked
}

impl Trust {
    /// The trust bundle of a cluster peer.
    #[must_use]
    pub fn of_peer(peer: &PeerCluster, own: &str) -> Self {
        let mut roots_pem: String = peer.roots.iter().flat_map(|root| [root.as_str(), "\n"]).collect();
        if peer.trust_domain != own {
            roots_pem += &revoked_lines(&peer.trust_domain, peer.revoked.iter());
        }
        Self { domain: peer.trust_domain.clone(), roots_pem }
    }
}

/// The trust bundles of the cluster peers whose services may connect to `service`, by the name of the peer. A peer never
/// vouches for the `own` trust domain, which changes when this datacenter joins a federation.
#[must_use]
pub fn importers(view: &StateView<'_>, service: &ServiceName, own: &str) -> BTreeMap<String, Trust> {
    let peers = crate::peers::consumers(view, service).into_iter().filter_map(|name| Some((view.peer(&name)?, name)));
    peers.filter(|(peer, _)| peer.trust_domain != own).map(|(peer, name)| (name, Trust::of_peer(&peer, own))).collect()
}
