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
    /// Answers `[TAG.]NAME.service`. If no instance has a tag of the form `PORT.port`, that tag selects a named port.
    pub(super) fn service(&self, name: &str, tag: Option<&str>) -> Reply {
        let instances = self.find_ignoring_case(name, |name| self.view.instances(name));
        // A name with other names below it must not be answered with NXDOMAIN: `_tcp.service` has `_NAME._tcp.service`.
        let has_names_below = name.starts_with('_') || tag.is_some_and(|tag| is_suffix_of_tag(tag, &instances));

        let mut selected = tagged(instances.clone(), tag);
        if selected.is_empty()
            && let Some((port, mark)) = tag.and_then(|tag| tag.rsplit_once('.'))
            && mark.eq_ignore_ascii_case("port")
        {
            selected = at_port(instances, port);
        }

        let mut reply = self.of_service(name, selected);
        if has_names_below {
            reply.missing = false;
        }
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

    /// One A or AAAA record for each distinct IP address of the instances. If none has an IP address, a CNAME record
    /// for the first host name.
    fn addresses(&self, instances: &[Instance], ttl: u32) -> Reply {
        let mut reply = Reply::default();
        let mut seen_addresses = BTreeSet::new();
        let mut first_host = None;
        for instance in instances {
            let service = &*instance.service.value;
            let node = &*instance.node.value;
            let mut addresses = HostAddresses::of_instance(service, node).addresses().peekable();
            if addresses.peek().is_none() {
                // A DNS name can have only one CNAME record (RFC 1034, 3.6.2), so only the first host name is used.
                first_host = first_host.or(record::fully_qualified(address_of(service, node)));
            }
            for address in addresses {
                if seen_addresses.insert(address) {
                    reply.answers.extend(record::address(self.name, ttl, address, self.kind));
                }
            }
        }

        if seen_addresses.is_empty()
            && let Some(first_host) = first_host
        {
            reply = self.alias(first_host, ttl);
            // Limit the TTL of each record to that of the CNAME record.
            for record in &mut reply.answers {
                record.ttl = record.ttl.min(ttl);
            }
        }

        if self.settings.a_record_limit > 0 {
            reply.answers.truncate(self.settings.a_record_limit);
        }
        reply
    }

    /// One SRV record for each distinct node, address and port of the instances, with the addresses of each record's
    /// target as additional records.
    fn srv(&self, instances: &[Instance], ttl: u32) -> Reply {
        let mut reply = Reply::default();
        let mut seen_endpoints = BTreeSet::new();
        let mut seen_hosts = BTreeSet::new();

        for instance in instances {
            let service = &*instance.service.value;
            let node = &*instance.node.value;
            let host = address_of(service, node);
            if !seen_endpoints.insert((&node.name, host, service.port)) {
                continue;
            }

            // The target must be a name: `HEX.addr` for the instance's own IP address, `NODE.node` for that of its
            // node, or else the registered host name.
            let address = host.parse::<IpAddr>().ok();
            let target = match address {
                Some(address) if !service.address.is_empty() => self.address_name(address),
                Some(_) => self.node_name(node),
                None => record::fully_qualified(host),
            };
            let Some(target) = target else { continue };
            reply.answers.push(record::srv(self.name, ttl, weight(instance), service.port, target.clone()));

            // Instances that differ only in their port share their additional records.
            if !seen_hosts.insert((&node.name, host)) {
                continue;
            }
            let address_record = |address| record::address(&target, ttl, address, RecordType::ANY);
            match address {
                Some(address) if !service.address.is_empty() => reply.additionals.extend(address_record(address)),
                Some(_) => {
                    reply.additionals.extend(HostAddresses::of_node(node).addresses().filter_map(address_record));
                    reply.additionals.extend(self.meta(&target, node, ttl));
                }
                None => reply.additionals.extend(self.addresses_of_alias(&target, ttl)),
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
        shown.filter_map(|(key, value)| record::txt(name, ttl, key, value)).collect()
    }
}

/// Whether a longer tag that selects one of the instances ends with these labels, as `_sip._udp` ends with `_udp`.
fn is_suffix_of_tag(labels: &str, instances: &[Instance]) -> bool {
    let suffix = format!(".{}", labels.to_ascii_lowercase());
    let is_port_mark = labels.eq_ignore_ascii_case("port");
    instances.iter().any(|instance| {
        has_tag(instance, |tag| tag.to_ascii_lowercase().ends_with(&suffix))
            || (is_port_mark && !instance.service.value.ports.is_empty())
    })
}

fn has_tag(instance: &Instance, fits: impl Fn(&str) -> bool) -> bool {
    instance.service.value.tags.iter().any(|tag| fits(tag))
}

/// The instances that have a port with this name, with its number as their port.
fn at_port(mut instances: Vec<Instance>, port: &str) -> Vec<Instance> {
    instances.retain_mut(|instance| {
        let Some(port) = instance.service.value.port_named(port) else { return false };
        instance.service.value = Arc::new(Service { port, ..Service::clone(&instance.service.value) });
        true
    });
    instances
}

/// The service instances with this tag, ignoring case; all if `tag` is `None`.
pub(super) fn tagged(mut instances: Vec<Instance>, tag: Option<&str>) -> Vec<Instance> {
    instances
        .retain(|instance| tag.is_none_or(|tag| has_tag(instance, |candidate| candidate.eq_ignore_ascii_case(tag))));
    instances
}

/// The part of the state ([`Topic`]) on which a DNS answer with these service instances depends, and whether the
/// instances are in random order. `None` if the answer depends on several parts: on service names with a different
/// case, or on host names that have to be resolved. An empty answer depends on the list of services.
fn source(name: &str, instances: &[Instance]) -> Option<(Topic, bool)> {
    let is_self_contained = |instance: &Instance| {
        let service = &*instance.service.value;
        let node = &*instance.node.value;
        service.name.as_str() == name && address_of(service, node).parse::<IpAddr>().is_ok()
    };
    match instances {
        [] => Some((Topic::Services, false)),
        instances => {
            instances.iter().all(is_self_contained).then(|| (Topic::Service(name.into()), instances.len() > 1))
        }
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
