//! The protocols that Services and routes give the ports of services. A protocol that the user has set wins. No IO.

use std::collections::BTreeMap;

use serde_json::json;
use weft_model::config_entry::Kind;

use super::entries::Entries;
use super::fields::ProtocolFields;
use crate::lenient;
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
    pub(super) fn write(&self, entries: &mut Entries<'_>, groups: &BTreeMap<&str, Vec<(&Group, u64)>>) {
        for (service, chosen) in &self.0 {
            let Ok(fields) = entries.shared(Kind::ServiceDefaults, service) else { continue };
            let mut ports = chosen.clone();
            if let Some(general) = ports.remove("") {
                fields["Protocol"] = json!(general);
                for name in
                    groups.get(service.as_str()).into_iter().flatten().flat_map(|(group, _)| group.ports.others())
                {
                    ports.entry(name).or_insert_with(|| "tcp".to_owned());
                }
            }

            let set_by_user = lenient::decode::<ProtocolFields>(fields).port_protocols;
            for (name, protocol) in ports {
                if !set_by_user.contains_key(&name) {
                    fields["PortProtocols"][&name] = json!(protocol);
                }
            }
        }
    }
}
