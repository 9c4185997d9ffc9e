//! Prepared queries, autopilot, virtual IPs, and the records that are not taken. An unknown type of record is a loss,
//! because it may restrict access.

use weft_model::prepared_query::PreparedQuery;
use weft_model::{Command, Reply};

use super::packed::Packed;
use super::{Import, document, protobuf, records};
use crate::consul::report::Treatment::{self, LeftOut, Lost};

const QUERY: &str = "prepared query";

impl Import<'_> {
    /// Imports prepared queries, the autopilot configuration and manual virtual IPs, and reports all remaining records.
    pub(super) fn other_records(&mut self) {
        for record in self.records.take(records::QUERY) {
            // The ID of a query is not listed: it is all that a client needs to run a query with the query's token.
            let name = record.text("Name");
            if record.get("Session").is_zero() {
                let result = self.add_query(&record);
                self.report(QUERY, &name, result);
            } else {
                self.note(LeftOut, QUERY, &name, "the query ends with its session");
            }
        }

        for record in self.records.take(records::AUTOPILOT) {
            let config = document::of(&record).and_then(document::decode);
            let result = config.and_then(|config| self.apply(Command::AutopilotSet { config, cas: None }));
            self.report("autopilot configuration", "", result);
        }

        for record in self.records.take(records::VIRTUAL_IP) {
            self.note(LeftOut, "virtual IP", "", "weft assigns other addresses");
            if let Packed::List(addresses) = record.get("ManualIPs")
                && !addresses.is_empty()
            {
                let service = record.get("Service").get("ServiceName");
                let result = self.assign(service, addresses);
                self.report("manual virtual IPs", &document::full_name(service, "Name"), result);
            }
        }

        for record in self.records.take(records::PEERING) {
            let name = protobuf::text(record.bytes(), 2).unwrap_or_default();
            self.note(Lost, "cluster peering", name, "weft peers only with weft: establish the peering again");
        }

        for (number, count) in self.records.remaining() {
            let (treatment, kind, reason) = not_taken(number);
            let kind = kind.map_or_else(|| format!("record of type {number}"), str::to_owned);
            self.rows.entry((treatment, kind, reason.to_owned())).or_default().0 += count;
        }
    }

    fn add_query(&mut self, record: &Packed) -> Result<Reply, String> {
        let mut fields = document::of(record)?;
        let wanted = record.get("Service");
        document::namespace(wanted)?;
        if let Some(service) = fields.get_mut("Service").and_then(|service| service.as_object_mut()) {
            service.shift_remove("Namespace");
            service.insert("Service".to_owned(), document::full_name(wanted, "Service").into());
        }
        let query: PreparedQuery = document::decode(fields)?;
        query.validate()?;
        self.apply(Command::QueryCreate(Box::new(query)))
    }

    fn assign(&mut self, service: &Packed, addresses: &[Packed]) -> Result<(), String> {
        document::namespace(service)?;
        let addresses = addresses.iter().map(|address| document::text(address).ok()?.parse().ok());
        let addresses = addresses.collect::<Option<_>>().ok_or("ManualIPs: expected IP addresses")?;
        let service = document::full_name(service, "Name").into();
        let reply = self.apply(Command::VirtualIpsAssign { service, addresses })?;
        if reply == Reply::Assigned(None) {
            return Err("the service is not in weft's mesh yet: assign the addresses again then".to_owned());
        }
        Ok(())
    }
}

/// The treatment of a type of record, its name, and the reason.
fn not_taken(number: u8) -> (Treatment, Option<&'static str>, &'static str) {
    match number {
        // Tombstones, coordinates, the mark of the ACL bootstrap, indexes, parts of unfinished writes, the gateways of
        // datacenters, flags of the servers, free virtual IPs, and the names of services by kind.
        5 | 6 | 11 | 16 | 29 | 30 | 31 | 33 | 34 => (LeftOut, Some("internal record"), "weft keeps its own"),
        38 | 40 => (LeftOut, Some("roots or secrets of a peering"), "a new peering exchanges them"),
        4 => (Lost, Some("ACL of Consul before 1.4"), "save the snapshot with Consul 1.8 or later"),
        42 => (Lost, Some("resource of Consul's v2 API"), "weft has no such API, and a resource may restrict access"),
        64.. => (Lost, None, "weft does not read this type of Consul Enterprise, which may restrict access"),
        _ => (Lost, None, "weft does not know this type, which may restrict access"),
    }
}
