//! DNS answers with service instances: address records, or SRV records with port and weight.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::rr::RecordType;
use rand::seq::SliceRandom;
use weft_model::catalog::{Node, Service};
use weft_model::health::{CheckStatus, aggregate};
use weft_model::{ServiceName, Topic, WEFT_VERSION_META};
use weft_state::Instance;

use super::address::HostAddresses;
use super::{Question, Reply};
use crate::record::{self, wants};

impl Question<'_> {
    pub(super) fn service(&self, name: &str, tag: Option<&str>) -> Reply {
        let all = self.find_ignoring_case(name, |name| self.view.instances(name));
        // `_udp.NAME.service` is an empty non-terminal if an instance has the tag `_sip._udp`: it must not be answered
        // with NXDOMAIN, because a name below it exists.
        let is_empty_non_terminal = tag.is_some_and(|tag| {
            let below = format!(".{}", tag.to_ascii_lowercase());
            let has_ports = |found: &Instance| !found.service.value.ports.is_empty();
            all.iter().any(|found| has_tag(found, |own| own.to_ascii_lowercase().ends_with(&below)))
                || (tag.eq_ignore_ascii_case("port") && all.iter().any(has_ports))
        });
        let port = tag.and_then(|tag| tag.rsplit_once('.')).filter(|(_, mark)| mark.eq_ignore_ascii_case("port"));
        let found = tagged(all.clone(), tag);
        let found = match port {
            Some((port, _)) if found.is_empty() => at_port(all, port),
            Some(_) | None => found,
        };
        let mut reply = self.of_service(name, found);
        // `_tcp.service` must not be answered with NXDOMAIN either, because names like `_NAME._tcp.service` exist below
        // it.
        reply.missing &= !name.starts_with('_') && !is_empty_non_terminal;
        reply
    }

    /// Answers `_NAME._TAG.service` with the instances of the service `NAME` that have the tag `TAG`, or else the tag
    /// `_TAG`. If there are none, with the instances of the service `_TAG` that have the tag `_NAME`.
    pub(super) fn protocol_service(&self, name: &str, tag: &str) -> Reply {
        let instances = self.find_ignoring_case(name, |name| self.view.instances(name));
        let marked = format!("_{tag}");
        for tag in [tag, &marked] {
            let instances = tagged(instances.clone(), Some(tag));
            if !instances.is_empty() {
                return self.of_service(name, instances);
            }
        }
        let instances = self.find_ignoring_case(&marked, |name| self.view.instances(name));
        Reply { source: None, ..self.of_service(&marked, tagged(instances, Some(&format!("_{name}")))) }
    }

    fn of_service(&self, name: &str, instances: Vec<Instance>) -> Reply {
        let source = source(name, &instances);
        Reply { source, ..self.instances(instances, name) }
    }

    pub(super) fn connect(&self, name: &str) -> Reply {
        self.instances(self.find_ignoring_case(name, |name| self.view.connect_instances(name)), name)
    }

    /// Finds service instances by the exact service name first, then regardless of case: DNS names are
    /// case-insensitive, but service names are not.
    pub(super) fn find_ignoring_case(&self, name: &str, find: impl Fn(&ServiceName) -> Vec<Instance>) -> Vec<Instance> {
        let found = find(&name.into());
        if !found.is_empty() {
            return found;
        }
        let spellings = self.view.service_spellings(name);
        spellings.iter().filter(|spelling| *spelling != name).flat_map(find).collect()
    }

    pub(super) fn instances(&self, instances: Vec<Instance>, service: &str) -> Reply {
        let ttl = self.settings.service_ttl.of(&service.to_ascii_lowercase());
        let mut instances = self.healthy(instances);
        instances.shuffle(&mut rand::rng());
        self.locations(&instances, ttl)
    }

    /// Keeps only the healthy service instances for which the agent has read permission.
    pub(super) fn healthy(&self, mut instances: Vec<Instance>) -> Vec<Instance> {
        instances.retain(|instance| {
            let healthy = match status(instance) {
                CheckStatus::Passing => true,
                CheckStatus::Warning => !self.settings.only_passing,
                CheckStatus::Critical => false,
            };
            healthy && self.readable.instance(instance)
        });
        instances
    }

    /// The address or SRV records of `instances`, in the same order.
    pub(super) fn locations(&self, instances: &[Instance], ttl: u32) -> Reply {
        if instances.is_empty() {
            return Reply::missing();
        }
        let translated = || instances.iter().cloned().map(Instance::at_wan_address).collect::<Vec<_>>();
        let translated = self.settings.has_wan_addresses.then(translated);
        let instances = translated.as_deref().unwrap_or(instances);
        let reply =
            if self.kind == RecordType::SRV { self.srv(instances, ttl) } else { self.addresses(instances, ttl) };
        Reply { lists_instances: true, ..reply }
    }

    fn addresses(&self, instances: &[Instance], ttl: u32) -> Reply {
        let mut reply = Reply::default();
        let mut seen = BTreeSet::new();
        let mut host = None;
        for instance in instances {
            let service = &*instance.service.value;
            let node = &*instance.node.value;
            let mut addresses = HostAddresses::of_instance(service, node).addresses().peekable();
            if addresses.peek().is_none() {
                // A DNS name can have only one CNAME record (RFC 1034, 3.6.2), so only the first host name is used.
                host = host.or(record::fully_qualified(address_of(service, node)));
            }
            for address in addresses.filter(|address| seen.insert(*address)) {
                reply.answers.extend(record::address(self.name, ttl, address, self.kind));
            }
        }
        if seen.is_empty()
            && let Some(host) = host
        {
            reply = self.alias(host, ttl);
            // Limit the TTL of each record to that of the CNAME record.
            reply.answers.iter_mut().for_each(|record| record.ttl = record.ttl.min(ttl));
        }
        if self.settings.a_record_limit > 0 {
            reply.answers.truncate(self.settings.a_record_limit);
        }
        reply
    }

    fn srv(&self, instances: &[Instance], ttl: u32) -> Reply {
        let mut reply = Reply::default();
        let mut seen = BTreeSet::new();
        let mut glued = BTreeSet::new();
        for instance in instances {
            let service = &*instance.service.value;
            let node = &*instance.node.value;
            let place = address_of(service, node);
            if !seen.insert((&node.name, place, service.port)) {
                continue;
            }
            let address = place.parse::<IpAddr>().ok();
            let target = match address {
                Some(address) if !service.address.is_empty() => self.address_name(address),
                Some(_) => self.node_name(node),
                None => record::fully_qualified(place),
            };
            let Some(target) = target else { continue };
            reply.answers.push(record::srv(self.name, ttl, weight(instance), service.port, target.clone()));
            if !glued.insert((&node.name, place)) {
                continue;
            }
            let glue = |address| record::address(&target, ttl, address, RecordType::ANY);
            match address {
                Some(address) if !service.address.is_empty() => reply.additionals.extend(glue(address)),
                Some(_) => reply.additionals.extend(HostAddresses::of_node(node).addresses().filter_map(glue)),
                None => reply.additionals.extend(self.addresses_of_alias(&target, ttl)),
            }
            if service.address.is_empty() && address.is_some() {
                reply.additionals.extend(self.meta(&target, node, ttl));
            }
        }
        reply
    }

    /// TXT records with the node metadata, if the settings or the DNS question ask for them.
    pub(super) fn meta(&self, name: &record::Name, node: &Node, ttl: u32) -> Vec<record::Record> {
        if !self.settings.node_meta_txt && !wants(self.kind, RecordType::TXT) {
            return Vec::new();
        }
        // The TXT records leave out the metadata with weft's version, so that three instances fit into a 512-byte
        // answer.
        let shown = node.meta.iter().filter(|(key, _)| *key != WEFT_VERSION_META);
        shown.map(|(key, value)| record::txt(name, ttl, key, value)).collect()
    }
}

fn has_tag(instance: &Instance, fits: impl Fn(&str) -> bool) -> bool {
    instance.service.value.tags.iter().any(|tag| fits(tag))
}

/// The instances that have a port with this name, with its number as their port.
fn at_port(mut instances: Vec<Instance>, port: &str) -> Vec<Instance> {
    instances.retain_mut(|found| {
        let Some(port) = found.service.value.port_named(port) else { return false };
        found.service.value = Arc::new(Service { port, ..Service::clone(&found.service.value) });
        true
    });
    instances
}

/// The service instances with this tag, ignoring case; all if `tag` is `None`.
pub(super) fn tagged(mut instances: Vec<Instance>, tag: Option<&str>) -> Vec<Instance> {
    instances.retain(|found| tag.is_none_or(|tag| has_tag(found, |own| own.eq_ignore_ascii_case(tag))));
    instances
}

/// The part of the state ([`Topic`]) on which a DNS answer with these service instances depends, and whether the
/// instances are in random order. `None` if the answer depends on several parts: on service names with a different
/// case, or on host names that have to be resolved. An empty answer depends on the list of services.
fn source(name: &str, instances: &[Instance]) -> Option<(Topic, bool)> {
    let is_own = |instance: &Instance| {
        let service = &*instance.service.value;
        let node = &*instance.node.value;
        service.name.as_str() == name && address_of(service, node).parse::<IpAddr>().is_ok()
    };
    match instances {
        [] => Some((Topic::Services, false)),
        all => all.iter().all(is_own).then(|| (Topic::Service(name.into()), all.len() > 1)),
    }
}

fn status(instance: &Instance) -> CheckStatus {
    aggregate(instance.checks.iter().map(|check| check.value.as_ref()))
}

fn weight(instance: &Instance) -> u16 {
    let weights = instance.service.value.weights;
    let weight = match status(instance) {
        CheckStatus::Warning => weights.warning,
        CheckStatus::Passing | CheckStatus::Critical => weights.passing,
    };
    u16::try_from(weight.max(0)).unwrap_or(u16::MAX)
}

fn address_of<'a>(service: &'a Service, node: &'a Node) -> &'a str {
    if service.address.is_empty() { &node.address } else { &service.address }
}
