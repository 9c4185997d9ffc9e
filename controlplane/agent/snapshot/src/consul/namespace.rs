//! The namespaces of Consul Enterprise. weft's ACL objects have none, so those of a namespace get its name as a prefix, and
//! rules and identities for its services only.

use std::collections::BTreeMap;

use weft_host::documents::acl::LinkBody;
use weft_model::acl::{Identities, Template};
use weft_model::names::namespace::{self, DEFAULT};
use weft_model::names::parse_uuid;

use super::packed::Packed;
use super::{Import, document, protobuf, records};
use crate::consul::report::Treatment::{Changed, LeftOut, Lost};

/// The field of a namespace's or partition's definition with its name, and the one with its description.
const NAME: u64 = 1;
const DESCRIPTION: u64 = 2;

/// The links to the policies and roles that all tokens of a namespace have, by namespace.
pub(super) type Defaults = BTreeMap<String, Vec<LinkBody>>;

impl Import<'_> {
    /// Reports the partitions and namespaces of the snapshot. Returns the default policies and roles of each namespace.
    pub(super) fn namespace_definitions(&mut self) -> Result<Defaults, String> {
        for record in self.records.take(records::PARTITION) {
            match protobuf::text(record.bytes(), NAME).unwrap_or_default() {
                DEFAULT => self.note(LeftOut, "partition", DEFAULT, "weft needs no definition"),
                name => self.note(Lost, "partition", name, "weft has only the partition default"),
            }
        }

        let mut defaults = Defaults::new();
        for record in self.records.take(records::NAMESPACE) {
            // Without its defaults, which may deny, a token could have more rights.
            let message = protobuf::text(record.bytes(), NAME).zip(protobuf::fields(record.bytes()));
            let (name, fields) = message.ok_or("cannot read the definition of a namespace")?;

            // Consul does not publish the numbers of the other fields, so their content identifies them.
            let other_fields =
                fields.into_iter().filter(|(number, _)| *number > DESCRIPTION).map(|(_, content)| content);
            let mut texts = other_fields.clone().filter_map(|content| str::from_utf8(content).ok());
            if let Some(partition) = texts.find(|text| namespace::is_valid(text) && *text != DEFAULT) {
                self.note(Lost, "namespace", name, &format!("the namespace is in the partition {partition:?}"));
                continue;
            }

            let reason =
                "weft needs no definition. The namespace's tokens and logins link to its default policies and roles";
            self.note(LeftOut, "namespace", name, reason);
            let ids =
                other_fields.filter_map(protobuf::fields).flatten().filter_map(|(_, link)| protobuf::text(link, 1));
            let link = |id: &str| parse_uuid(id).is_ok().then(|| LinkBody { id: id.to_owned(), name: String::new() });
            defaults.entry(name.to_owned()).or_default().extend(ids.filter_map(link));
        }
        Ok(defaults)
    }

    /// Reports the new name of an ACL object that was taken from a namespace.
    pub(super) fn note_renamed(&mut self, kind: &str, record: &Packed) {
        if !namespace::is_default(&record.text("Namespace")) {
            let reason = "ACL objects have no namespaces: the name becomes NAMESPACE_NAME";
            self.note(Changed, kind, &document::full_name(record, "Name"), reason);
        }
    }
}

/// The name of a policy, role or auth method of a namespace. The name of a namespace has no underscore.
pub(super) fn acl_name(own: &str, name: &str) -> String {
    if namespace::is_default(own) { name.to_owned() } else { format!("{own}_{name}") }
}

/// The identities of a token or role of a namespace.
pub(super) fn identities_in(own: &str, mut identities: Identities) -> Result<Identities, String> {
    if own == DEFAULT {
        return Ok(identities);
    }
    if !identities.nodes.is_empty() {
        return Err("NodeIdentities: only the namespace \"default\" can have them".to_owned());
    }
    for identity in &mut identities.services {
        identity.service = format!("{own}/{}", identity.service);
    }
    for policy in &mut identities.templates {
        check_template(&policy.template)?;
        policy.name = format!("{own}/{}", policy.name);
    }
    Ok(identities)
}

/// Refuses a templated policy that cannot be limited to a namespace.
pub(super) fn check_template(name: &str) -> Result<(), String> {
    if [Template::Service, Template::ApiGateway].iter().any(|template| template.as_str() == name) {
        Ok(())
    } else {
        Err(format!("the templated policy {name:?} would apply outside its namespace"))
    }
}
