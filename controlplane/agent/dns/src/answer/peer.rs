//! Names that end with `PEER.peer`: the services and nodes that were imported from a cluster peer.

use weft_model::replication::{Listing, Origin};
use weft_state::Instance;

use super::instances::tagged;
use super::{Question, Reply};
use crate::question::ParsedName;
use crate::settings::Settings;
use crate::source::Readable;

impl Question<'_> {
    /// Answers `name` from the services and nodes that were imported from the cluster peer `peer`. The answer is
    /// NXDOMAIN if the peer is unknown or the token may not read imported data.
    pub(super) fn of_peer(&self, peer: &str, name: &ParsedName) -> Reply {
        // Such a name contains its address, so it needs neither the peer nor a permission.
        if let ParsedName::Address(address) = name {
            return self.address(*address);
        }
        if self.view.peer(peer).is_none() || !self.readable.imported() {
            return Reply::missing();
        }

        // `Readable(None)` turns ACL filtering off, because the permission was checked above. `aliases: 0` follows no
        // CNAME record: the address of an imported instance can be a name in weft's domain, which the token may not be
        // allowed to read.
        let settings = self.settings_of_peer(peer);
        let question = Question { settings: &settings, readable: Readable(None), aliases: 0, ..*self };
        let answer_service = |name: &str, tag| question.instances(tagged(self.imported(peer, name), tag), name);

        match name {
            ParsedName::EmptyNonTerminal => Reply::default(),
            ParsedName::Service { name, tag } => answer_service(name, tag.as_deref()),
            ParsedName::Protocol { name, tag } => answer_service(name, Some(tag)),
            ParsedName::Node(name) => {
                // Each imported instance has a copy of its node. Prefer a copy with the node's ID.
                let nodes = self.view.peer_catalog(peer).into_iter().map(|instance| instance.node.value);
                let node = nodes.filter(|node| node.name == name.as_str()).max_by_key(|node| !node.id.is_empty());
                node.map_or_else(Reply::missing, |node| question.node_records(&node))
            }
            ParsedName::Virtual(name) => self.imported_virtual_address(name, &[Origin::Peer(peer.to_owned())]),
            ParsedName::Apex
            | ParsedName::Connect(_)
            | ParsedName::ImportedVirtual(..)
            | ParsedName::Kubernetes { .. }
            | ParsedName::Ingress(_)
            | ParsedName::Query(_)
            | ParsedName::Address(_)
            | ParsedName::Reverse(_)
            | ParsedName::Peer(..)
            | ParsedName::Unknown
            | ParsedName::OutsideDomain => Reply::missing(),
        }
    }

    /// The settings with which the targets of SRV records get the names of a peer.
    pub(super) fn settings_of_peer(&self, peer: &str) -> Settings {
        Settings { datacenter: format!("{peer}.peer"), ..self.settings.clone() }
    }

    /// The imported instances of a service: by its exact name first, then regardless of case.
    fn imported(&self, peer: &str, name: &str) -> Vec<Instance> {
        let found = self.view.peer_instances(peer, &name.into(), false);
        if !found.is_empty() {
            return found;
        }
        let origin = Origin::Peer(peer.to_owned());
        let has_name = |listing: &Listing| {
            let Listing::Service(service) = listing else { return false };
            service.as_str().eq_ignore_ascii_case(name)
        };
        let listings = self.view.imported_listings(&origin).into_iter().filter(has_name);
        listings.flat_map(|listing| self.view.imported(&origin, &listing)).collect()
    }
}
