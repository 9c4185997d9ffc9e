//! ACL policies and roles. A lost policy may have denied something, so everything that links to it is lost too.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_model::Command;
use weft_model::acl::{AclOp, Link, Policy, Role};
use weft_model::names::parse_uuid;
use weft_state::StateView;

use super::packed::Packed;
use super::{Import, document, records};
use crate::v1::acl::body::identities;
use crate::wire::acl_body::{LinkBody, RoleBody};
use crate::wire::snapshot::Treatment::LeftOut;

const POLICY: &str = "ACL policy";

/// The names of the lost policies and roles, by their IDs.
pub(super) type LostNames = BTreeMap<String, String>;

impl Import<'_> {
    pub(super) fn acls(&mut self) -> Result<(), String> {
        let mut lost = LostNames::new();
        for record in self.records.take(records::POLICY) {
            let name = record.text("Name");
            if id(&record, "ID").is_ok_and(|id| Policy::builtin_by_id(id).is_some()) {
                self.note(LeftOut, POLICY, &name, "weft has the built-in policy with this ID");
                continue;
            }
            let result = document::of(&record).and_then(document::decode).and_then(|policy| self.add_policy(policy));
            if !self.report(POLICY, &name, result) {
                lost.insert(record.text("ID"), name);
            }
        }
        for record in self.records.take(records::ROLE) {
            let (name, result) = (record.text("Name"), self.add_role(&record, &lost));
            if !self.report("ACL role", &name, result) {
                lost.insert(record.text("ID"), name);
            }
        }
        self.auth_methods(&lost);
        self.tokens(&lost)
    }

    pub(super) fn apply_acl(&mut self, op: AclOp) -> Result<(), String> {
        self.apply(Command::Acl(Box::new(op))).map(drop)
    }

    pub(super) fn add_policy(&mut self, policy: Policy) -> Result<(), String> {
        policy.validate()?;
        self.apply_acl(AclOp::PolicySet { policy: Box::new(policy), create: true })
    }

    fn add_role(&mut self, record: &Packed, lost: &LostNames) -> Result<(), String> {
        let body: RoleBody = document::decode(document::of(record)?)?;
        let role = Role {
            id: id(record, "ID")?,
            name: body.name,
            description: body.description,
            policies: self.links(&body.policies, lost)?,
            identities: identities(body.service_identities, body.node_identities, body.templated_policies),
        };
        self.apply_acl(AclOp::RoleSet { role: Box::new(role), create: true })
    }

    /// The links to policies or roles, without those to deleted ones, which Consul stores and ignores.
    pub(super) fn links(&self, links: &[LinkBody], lost: &LostNames) -> Result<Vec<Link>, String> {
        if let Some(name) = links.iter().find_map(|link| lost.get(&link.id)) {
            return Err(format!("links to {name:?}, which is lost"));
        }
        let ids = links.iter().map(|link| parse_uuid(&link.id).map_err(|why| format!("the ID of a link: {why}")));
        let view = StateView::new(&self.state);
        let exists = |id: &Uuid| view.policy(*id).is_some() || view.role(*id).is_some();
        Ok(ids.collect::<Result<Vec<_>, _>>()?.into_iter().filter(exists).map(Link::to).collect())
    }
}

pub(super) fn id(record: &Packed, field: &str) -> Result<Uuid, String> {
    parse_uuid(&record.text(field)).map_err(|why| format!("{field}: {why}"))
}
