//! The protocols that Services and routes give the ports of services. A protocol that the user has set wins. No IO.

use std::collections::BTreeMap;

use serde_json::json;
use weft_model::config_entry::Kind;

use super::entries::Entries;
use super::fields::ProtocolFields;
use super::linked::HAS_RESOURCE;
use crate::lenient;
use crate::names::DERIVED_META;
use crate::pod::registration::Group;

/// A port of the pods of a service.
#[derive(Clone, Copy)]
pub(super) struct Port<'a> {
    pub(super) service: &'a str,
    /// `None` if the pods have only this port, which then has no name in the catalog.
    pub(super) name: Option<&'a str>,
    pub(super) is_default: bool,
}

/// The chosen protocols by service and by the name of the port. That of the service itself has the empty name.
#[derive(Default)]
pub(super) struct Protocols(BTreeMap<String, BTreeMap<String, String>>);

impl Protocols {
    /// `None` if nobody has set or chosen a protocol.
    pub(super) fn of(&self, entries: &Entries<'_>, port: Port<'_>) -> Option<String> {
        let chosen = |name: &str| self.0.get(port.service)?.get(name).cloned();
        entries
            .port_protocol(port.service, port.name)
            .or_else(|| chosen(port.name?))
            .or_else(|| if port.is_default { chosen("") } else { None })
    }

    /// Gives a port a protocol unless it has one.
    pub(super) fn choose(&mut self, entries: &mut Entries<'_>, port: Port<'_>, protocol: &str) -> Result<(), String> {
        if entries.port_protocol(port.service, port.name).is_some() {
            entries.need(&(Kind::ServiceDefaults, port.service.to_owned()));
            return Ok(());
        }
        entries.claim_protocol(port.service)?;
        let protocol = self.of(entries, port).unwrap_or_else(|| protocol.to_owned());
        let chosen = self.0.entry(port.service.to_owned()).or_default();
        for name in port.name.into_iter().chain(port.is_default.then_some("")) {
            chosen.entry(name.to_owned()).or_insert_with(|| protocol.clone());
        }
        Ok(())
    }

    /// Adds the chosen protocols to the `service-defaults`. The other ports of the groups stay `tcp`.
    ///
    /// Of linked clusters, the one that writes an entry also adds the protocols that its heirs have chosen.
    pub(super) fn write(
        &self,
        entries: &mut Entries<'_>,
        groups: &BTreeMap<&str, Vec<(&Group, u64)>>,
        is_linked: bool,
    ) {
        let mut all = self.0.clone();
        for (service, ports) in &mut all {
            if ports.contains_key("") {
                for name in
                    groups.get(service.as_str()).into_iter().flatten().flat_map(|(group, _)| group.ports.others())
                {
                    ports.entry(name).or_insert_with(|| "tcp".to_owned());
                }
            }
        }

        for (key, stored) in entries.stored.iter().filter(|(key, _)| entries.wanted.contains_key(*key)) {
            for (port, protocol) in stored.heirs.values().flat_map(|declared| decode_list(declared)) {
                all.entry(key.1.clone()).or_default().entry(port.to_owned()).or_insert_with(|| protocol.to_owned());
            }
        }

        for (service, mut ports) in all {
            let Ok(fields) = entries.shared(Kind::ServiceDefaults, &service) else {
                entries.declared.insert(service, encode_list(&ports));
                continue;
            };

            let set_by_user: ProtocolFields = lenient::decode(fields);
            ports.retain(|name, _| set_by_user.general().is_empty() && !set_by_user.port_protocols.contains_key(name));
            for (name, protocol) in &ports {
                let field = if name.is_empty() { &mut fields["Protocol"] } else { &mut fields["PortProtocols"][name] };
                *field = json!(protocol);
            }
            if is_linked {
                fields["Meta"][DERIVED_META] = json!(encode_list(&ports));
            }
        }
    }
}

/// `PORT=PROTOCOL` for as many ports as fit into a value of `Meta`.
fn encode_list(ports: &BTreeMap<String, String>) -> String {
    const BYTES_MAX: usize = 512 - HAS_RESOURCE.len();

    let mut list = String::new();
    for item in ports.iter().map(|(port, protocol)| format!("{port}={protocol} ")) {
        if list.len() + item.len() <= BYTES_MAX {
            list += &item;
        }
    }
    list.trim_end().to_owned()
}

pub(super) fn decode_list(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.split(' ').filter_map(|item| item.split_once('='))
}
