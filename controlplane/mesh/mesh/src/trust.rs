//! The trust domain and the root certificates of the mesh, and those of its cluster peers.

use std::collections::BTreeMap;

use weft_model::ServiceName;
use weft_model::peering::PeerCluster;
use weft_names::holder;
use weft_state::StateView;

/// The trust domain and the root certificates of a mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trust {
    /// The trust domain of the mesh: `<cluster uuid>.consul`.
    pub domain: String,
    /// All root certificates in PEM format, sorted so that the text does not depend on the order in which they were
    /// added.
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
    Some(Trust { roots_pem: roots.join("\n") + "\n", domain })
}

impl Trust {
    /// The trust bundle of a cluster peer.
    #[must_use]
    pub fn of_peer(peer: &PeerCluster) -> Self {
        // With text after its certificate, a peer could revoke the holders of other trust domains.
        let is_revocation =
            |line: &str| line.starts_with(holder::REVOKED_LINE) || line.starts_with(holder::REVOKED_LIST);
        let lines = peer.roots.iter().flat_map(|root| root.split('\n')).filter(|line| !is_revocation(line));
        let roots_pem = lines.flat_map(|line| [line, "\n"]).collect();
        Self { domain: peer.trust_domain.clone(), roots_pem }
    }
}

/// The trust bundles of the cluster peers whose services may connect to `service`, by the name of the peer. A peer never
/// vouches for the `own` trust domain, which changes when this datacenter joins a federation.
#[must_use]
pub fn importers(view: &StateView<'_>, service: &ServiceName, own: &str) -> BTreeMap<String, Trust> {
    let peers = crate::peers::consumers(view, service).into_iter().filter_map(|name| Some((view.peer(&name)?, name)));
    peers.filter(|(peer, _)| peer.trust_domain != own).map(|(peer, name)| (name, Trust::of_peer(&peer))).collect()
}

#[cfg(test)]
mod tests {
    use weft_model::peering::PeerCluster;
    use weft_names::holder::{REVOKED_LINE, REVOKED_LIST};

    use super::Trust;

    #[test]
    fn the_roots_of_a_peer_carry_no_revocations() {
        let root =
            format!("{REVOKED_LINE}own.consul 01\nfirst\r\n{REVOKED_LIST}own.consul 02\r\nlast\n{REVOKED_LINE}x 03");
        let peer = PeerCluster { roots: [root].into(), ..PeerCluster::default() };
        assert_eq!(Trust::of_peer(&peer).roots_pem, "first\r\nlast\n");
    }
}
