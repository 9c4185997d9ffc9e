//! The apex of weft's domain: its SOA and NS records.

use hickory_proto::rr::RecordType;
use weft_model::names::SERVERS;

use super::address::HostAddresses;
use super::{Question, Reply};
use crate::record::{self, wants};

impl Question<'_> {
    pub(super) fn apex(&self) -> Reply {
        let mut reply = Reply::default();
        if wants(self.kind, RecordType::SOA) {
            reply.answers.push(record::soa(self.settings, self.serial));
        }
        if wants(self.kind, RecordType::NS) {
            (reply.answers, reply.additionals) = self.name_servers(reply.answers);
        } else if self.kind == RecordType::SOA {
            (reply.authorities, reply.additionals) = self.name_servers(Vec::new());
        }
        reply
    }

    /// Appends the NS records of weft's domain to `records`. Returns them, and separately the address records of the
    /// name servers.
    fn name_servers(&self, mut records: Vec<record::Record>) -> (Vec<record::Record>, Vec<record::Record>) {
        let ttl = self.settings.node_ttl;
        let mut glue = Vec::new();
        for server in self.healthy(self.view.instances(&SERVERS.into())) {
            let node = &server.node.value;
            let Some(name) = self.node_name(node) else { continue };
            records.push(record::ns(&self.settings.domain, ttl, name.clone()));
            let addresses = HostAddresses::of_node(node).addresses();
            glue.extend(addresses.filter_map(|address| record::address(&name, ttl, address, RecordType::ANY)));
        }
        (records, glue)
    }
}
