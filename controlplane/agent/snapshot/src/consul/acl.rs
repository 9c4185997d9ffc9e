//! ACL policies and roles. A lost policy may have denied something, so everything that links to it is lost too.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_host::documents::acl::{LinkBody, RoleBody, identities};
use weft_model::Command;
use weft_model::acl::{AclOp, EnterpriseRules, Link, Policy, Role, Rules};
use weft_model::names::namespace::DEFAULT;
use weft_model::names::parse_uuid;
use weft_state::StateView;

use super::namespace::{Defaults, acl_name, identities_in};
use super::packed::Packed;
use super::{Import, document, records};
use crate::consul::report::Treatment::{Changed, LeftOut};

const POLICY: &str = "ACL policy";
const ROLE: &str = "ACL role";

/// A policy or role of the snapshot.
pub(super) struct Linked {
    /// The name in weft.
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) is_lost: bool,
}

/// What tokens, roles and binding rules can link to.
pub(super) struct Links {
    pub(super) by_id: BTreeMap<String, Linked>,
    defaults: Defaults,
}

impl Links {
    fn add(&mut self, record: &Packed, is_taken: bool) {
        let namespace = document::namespace(record).map_or_else(|_| record.text("Partition") + "/", str::to_owned);
        let name = acl_name(&record.text("Namespace"), &record.text("Name"));
        self.by_id.insert(record.text("ID"), Linked { name, namespace, is_lost: !is_taken });
    }

    /// Refuses the links of a token or role outside `default` that lead out of its namespace.
    pub(super) fn check_within<'a>(
        &self,
        own: &str,
        links: impl IntoIterator<Item = &'a LinkBody>,
    ) -> Result<(), String> {
        let is_builtin = |id: &str| parse_uuid(id).is_ok_and(|id| Policy::builtin_by_id(id).is_some());
        let is_outside = |id: &str| is_builtin(id) || self.by_id.get(id).is_some_and(|linked| linked.namespace != own);
        match links.into_iter().find(|link| own != DEFAULT && is_outside(&link.id)) {
            Some(link) => Err(format!("links to {}, which is outside its namespace", link.id)),
            None => Ok(()),
        }
    }
}

impl Import<'_> {
    pub(super) fn acls(&mut self) -> Result<(), String> {
        let mut known = Links { by_id: BTreeMap::new(), defaults: self.namespace_definitions()? };
        for record in default_first(self.records.take(records::POLICY)) {
            let name = document::full_name(&record, "Name");
            if id(&record, "ID").is_ok_and(|id| Policy::builtin_by_id(id).is_some()) {
                self.note(LeftOut, POLICY, &name, "weft has the built-in policy with this ID");
                continue;
            }
            let result = self.take_policy(&record);
            known.add(&record, self.report(POLICY, &name, result));
        }
        for record in default_first(self.records.take(records::ROLE)) {
            let result = self.add_role(&record, &known);
            known.add(&record, self.report(ROLE, &document::full_name(&record, "Name"), result));
        }
        self.auth_methods(&known);
        self.tokens(&known)
    }

    fn take_policy(&mut self, record: &Packed) -> Result<(), String> {
        let (own, fields) = document::in_namespace(record)?;
        let mut policy: Policy = document::decode(fields)?;
        let mut is_reduced = false;
        if own != DEFAULT || Rules::parse(&policy.rules).is_err() {
            let converted = EnterpriseRules::parse(&policy.rules, own).map_err(|why| format!("Rules: {why}"))?;
            policy.rules = converted.rules.to_string();
            is_reduced = converted.is_reduced;
        }
        self.add_policy(Policy { name: acl_name(own, &policy.name), ..policy })?;
        self.note_renamed(POLICY, record);
        if is_reduced {
            let reason = "the rules for other partitions, and those of namespaces for keys, sessions, ACLs and writes of \
                          nodes are dropped";
            self.note(Changed, POLICY, &document::full_name(record, "Name"), reason);
        }
        Ok(())
    }

    pub(super) fn apply_acl(&mut self, op: AclOp) -> Result<(), String> {
        self.apply(Command::Acl(Box::new(op))).map(drop)
    }

    pub(super) fn add_policy(&mut self, policy: Policy) -> Result<(), String> {
        policy.validate()?;
        self.apply_acl(AclOp::PolicySet { policy: Box::new(policy), create: true })
    }

    fn add_role(&mut self, record: &Packed, known: &Links) -> Result<(), String> {
        let (own, fields) = document::in_namespace(record)?;
        let body: RoleBody = document::decode(fields)?;
        known.check_within(own, &body.policies)?;
        let identities = identities(body.service_identities, body.node_identities, body.templated_policies);
        let role = Role {
            id: id(record, "ID")?,
            name: acl_name(own, &body.name),
            description: body.description,
            policies: self.links(&body.policies, known)?,
            identities: identities_in(own, identities)?,
        };
        self.apply_acl(AclOp::RoleSet { role: Box::new(role), create: true })?;
        self.note_renamed(ROLE, record);
        Ok(())
    }

    /// The links to the policies, and those to the roles, that all tokens of a namespace have.
    pub(super) fn default_links(&self, own: &str, known: &Links) -> Result<[Vec<Link>; 2], String> {
        let links = self.links(known.defaults.get(own).map_or(&[], Vec::as_slice), known)?;
        let view = StateView::new(&self.state);
        let (policies, roles) = links.into_iter().partition(|link| view.policy(link.id).is_some());
        Ok([policies, roles])
    }

    /// The links to policies or roles, without those to deleted ones, which Consul stores and ignores.
    pub(super) fn links(&self, links: &[LinkBody], known: &Links) -> Result<Vec<Link>, String> {
        if let Some(lost) = links.iter().filter_map(|link| known.by_id.get(&link.id)).find(|linked| linked.is_lost) {
            return Err(format!("links to {:?}, which is lost", lost.name));
        }

        let view = StateView::new(&self.state);
        let mut existing = Vec::new();
        for link in links {
            let id: Uuid = parse_uuid(&link.id).map_err(|why| format!("the ID of a link: {why}"))?;
            if view.policy(id).is_some() || view.role(id).is_some() {
                existing.push(Link::to(id));
            }
        }
        Ok(existing)
    }
}

/// The records in an order in which an object of `default` keeps its name if one of a namespace would get the same.
pub(super) fn default_first(records: impl Iterator<Item = Packed> + Clone) -> impl Iterator<Item = Packed> {
    let is_default = |record: &Packed| document::namespace(record) == Ok(DEFAULT);
    records.clone().filter(is_default).chain(records.filter(move |record| !is_default(record)))
}

pub(super) fn id(record: &Packed, field: &str) -> Result<Uuid, String> {
    parse_uuid(&record.text(field)).map_err(|why| format!("{field}: {why}"))
}
