//! DNS answers for the names of nodes and addresses, and for reverse lookups.

use std::net::IpAddr;

use hickory_proto::rr::{Name, RecordType};
use weft_model::catalog::Node;

use super::address::HostAddresses;
use super::{Question, Reply};
use crate::record::{self, wants};

impl Question<'_> {
    pub(super) fn node(&self, name: &str) -> Reply {
        match self.view.node(&name.into()) {
            Some(node) if self.readable.node(node.value.name.as_str()) => {
                if self.settings.has_wan_addresses {
                    self.node_records(&node.value.at_wan_address())
                } else {
                    self.node_records(&node.value)
                }
            }
            Some(_) | None => Reply::missing(),
        }
    }

    pub(super) fn node_records(&self, node: &Node) -> Reply {
        let ttl = self.settings.node_ttl;
        let mut addresses = HostAddresses::of_node(node).addresses().peekable();
        let host = if addresses.peek().is_none() { record::fully_qualified(&node.address) } else { None };
        let mut reply = match host {
            Some(host) => self.alias(host, ttl),
            None => Reply {
                answers: addresses.filter_map(|address| record::address(self.name, ttl, address, self.kind)).collect(),
                ..Reply::default()
            },
        };

        // A name with a CNAME record must not have other records (RFC 1034, 3.6.2).
        let is_alias = reply.answers.first().is_some_and(|record| record.record_type() == RecordType::CNAME);
        if !is_alias && wants(self.kind, RecordType::TXT) {
            reply.answers.extend(self.meta(self.name, node, ttl));
        } else if !is_alias && matches!(self.kind, RecordType::A | RecordType::AAAA) {
            reply.additionals.extend(self.meta(self.name, node, ttl));
        }
        reply
    }

    pub(super) fn address(&self, address: IpAddr) -> Reply {
        let ttl = self.settings.node_ttl;
        let fitting = record::address(self.name, ttl, address, self.kind);
        // If the DNS question asks for the other IP family, the address is returned as an additional record.
        let other = if fitting.is_none() { record::address(self.name, ttl, address, RecordType::ANY) } else { None };
        Reply { answers: fitting.into_iter().collect(), additionals: other.into_iter().collect(), ..Reply::default() }
    }

    /// Answers a reverse lookup with the name of the first node that has this address, otherwise with the services
    /// whose instances are registered with it.
    pub(super) fn reverse(&self, address: IpAddr) -> Reply {
        let node = self.view.nodes_at(address).find(|node| self.readable.node(node.value.name.as_str()));
        let mut names: Vec<Name> = node.and_then(|node| self.node_name(&node.value)).into_iter().collect();
        if names.is_empty() {
            let mut instances: Vec<_> = self.view.instances_at(address).collect();
            instances.retain(|instance| self.readable.instance(instance));
            instances.dedup_by(|one, other| one.service.value.name == other.service.value.name);
            let services = instances.iter().map(|instance| &instance.service.value);
            names.extend(services.filter_map(|service| match service.namespace.as_str() {
                "" => self.named(service.name.as_str(), "service"),
                namespace => self.named(service.name.local(), &format!("service.{namespace}")),
            }));
        }

        let mut reply = Reply { missing: names.is_empty(), ..Reply::default() };
        if wants(self.kind, RecordType::PTR) {
            reply.answers = names.into_iter().map(|name| record::ptr(self.name, name)).collect();
        }
        reply
    }

    pub(super) fn node_name(&self, node: &Node) -> Option<Name> {
        self.named(node.name.as_str(), "node")
    }

    pub(super) fn address_name(&self, address: IpAddr) -> Option<Name> {
        let hex = match address {
            IpAddr::V4(address) => format!("{:08x}", u32::from(address)),
            IpAddr::V6(address) => format!("{:032x}", u128::from(address)),
        };
        self.named(&hex, "addr")
    }

    /// The DNS name `LABELS.KIND.DATACENTER.DOMAIN`; `None` if it is invalid.
    fn named(&self, labels: &str, kind: &str) -> Option<Name> {
        let relative_name = format!("{labels}.{kind}.{}", self.settings.datacenter);
        Name::from_str_relaxed(relative_name).ok()?.append_domain(&self.settings.domain).ok()
    }
}
