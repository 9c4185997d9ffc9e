//! Names that end with `PEER.peer`: the services and nodes that were imported from a cluster peer.

use weft_model::replication::{Listing, Origin};
use weft_state::Instance;

use super::instances::tagged;
use super::{Question, Reply};
use crate::question::ParsedName;
use crate::settings::Settings;
use crate::source::Readable;

impl Question<'_> {
    pub(super) fn of_peer(&self, peer: &str, name: &ParsedName) -> Reply {
        if let ParsedName::Address(address) = name {
            return self.address(*address);
        }
        if self.view.peer(peer).is_none() || !self.readable.imported() {
            return Reply::missing();
        }
        let settings = self.settings_of_peer(peer);
        // The address of an imported instance can be a name in weft's domain, which the token may not be allowed to read.
        let question = Question { settings: &settings, readable: Readable(None), aliases: 0, ..*self };
        let service = |name: &str, tag| question.instances(tagged(self.imported(peer, name), tag), name);
        match name {
            ParsedName::EmptyNonTerminal => Reply::default(),
            ParsedName::Service { name, tag } => service(name, tag.as_deref()),
            ParsedName::Protocol { name, tag } => service(name, Some(tag)),
            ParsedName::Node(name) => {
                let nodes = self.view.peer_catalog(peer).into_iter().map(|instance| instance.node.value);
                let found = nodes.filter(|node| node.name == name.as_str()).max_by_key(|node| !node.id.is_empty());
                found.map_or_else(Reply::missing, |node| question.node_records(&node))
            }
            ParsedName::Virtual(name) => self.imported_virtual_address(name, &[Origin::Peer(peer.to_owned())]),
            ParsedName::Apex
            | ParsedName::Connect(_)
            | ParsedName::ImportedVirtual(..)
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
        let is_it =
            |listing: &Listing| matches!(listing, Listing::Service(own) if own.as_str().eq_ignore_ascii_case(name));
        let listings = self.view.imported_listings(&origin).into_iter().filter(is_it);
        listings.flat_map(|listing| self.view.imported(&origin, &listing)).collect()
    }
}
