//! External nodes with their instances and checks. Each record has a node, and at most one instance or check.

use std::collections::BTreeSet;

use weft_host::documents::catalog::RegisterRequest;
use weft_model::Command;
use weft_model::health::SERF_HEALTH;
use weft_model::names::namespace;
use weft_model::registration::Registration;

use super::packed::Packed;
use super::{Import, document, records};
use crate::consul::report::Treatment::{LeftOut, Lost};

impl Import<'_> {
    /// Imports the registrations that no agent, peer or controller will make again.
    pub(super) fn catalog(&mut self) {
        let records = self.records.take(records::REGISTRATION);
        let mut agent_nodes = BTreeSet::new();
        let mut datacenters = BTreeSet::new();
        for record in records.clone().filter(is_agents_check) {
            agent_nodes.insert(record.text("Node"));
            datacenters.insert(record.text("Datacenter"));
        }
        for name in &datacenters {
            self.compare_datacenter(name);
        }

        for record in records {
            let (kind, name) = subject(&record);
            self.has_namespaces |= !namespace::is_default(&record.get("Service").text("Namespace"));
            if !record.get("PeerName").is_zero() {
                self.note(LeftOut, kind, &name, "a copy from a cluster peer");
            } else if agent_nodes.contains(&record.text("Node")) {
                self.note(LeftOut, kind, &name, "the node has an agent, and weft's agent registers its own");
            } else if record.get("NodeMeta").text("synthetic-node") == "true" {
                self.note(LeftOut, kind, &name, "the controller for Kubernetes registers pods");
            } else {
                let result = self.registration(&record).and_then(|new| self.apply(Command::Register(Box::new(new))));
                self.report(kind, &name, result);
            }
        }
    }

    fn compare_datacenter(&mut self, name: &str) {
        if let Some(own) = self.target.datacenter.filter(|own| !name.is_empty() && **own != name) {
            let reason = format!(
                "this cluster is {own}, so certificates, ACLs and config entries that name {name} mean another \
                 datacenter: start the servers with datacenter = {name:?}"
            );
            self.note(Lost, "datacenter name", name, &reason);
        }
    }

    fn registration(&self, record: &Packed) -> Result<Registration, String> {
        let mut request = document::of(record)?;
        document::check_partition(record.get("Check"))?;
        if let Some(service) = request.get_mut("Service").and_then(|service| service.as_object_mut())
            && !service.contains_key("Kind")
        {
            service.remove("Proxy");
        }
        // Agents copy these two from the definition, for display.
        if let Some(check) = request.get_mut("Check").and_then(|check| check.as_object_mut()) {
            check.retain(|field, _| field != "Interval" && field != "Timeout");
        }
        // A stored node may lack an address.
        request.insert("SkipNodeUpdate".to_owned(), true.into());
        let datacenter = self.target.datacenter.cloned().unwrap_or_default();
        document::decode::<RegisterRequest>(request)?.into_registration(datacenter).map_err(|error| error.to_string())
    }
}

fn is_agents_check(record: &Packed) -> bool {
    record.get("Check").text("CheckID") == SERF_HEALTH
        && !record.get("ID").is_zero()
        && record.get("PeerName").is_zero()
}

/// The kind and the name of what a record registers.
fn subject(record: &Packed) -> (&'static str, String) {
    let node = record.text("Node");
    let service = record.get("Service");
    let check = record.get("Check");
    match (service.is_zero(), check.is_zero()) {
        (true, true) => ("node", node),
        (true, false) => ("check", format!("{node}/{}", document::full_name(check, "CheckID"))),
        (false, _) => ("service instance", format!("{node}/{}", document::full_name(service, "ID"))),
    }
}
