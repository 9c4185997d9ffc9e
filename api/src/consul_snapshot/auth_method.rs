//! Auth methods. Each is taken with all its binding rules or not at all, because a rule may bind a policy that denies.

use std::collections::BTreeMap;

use weft_model::acl::{AclOp, AuthMethod, BindingRule};

use super::acl::LostNames;
use super::packed::Packed;
use super::{Import, document, records};
use crate::v1::acl::binding;
use crate::wire::snapshot::Treatment::{Lost, Taken};

const RULE: &str = "ACL binding rule";

impl Import<'_> {
    pub(super) fn auth_methods(&mut self, lost: &LostNames) {
        let owner = |record: &Packed, field: &str| [field, "Namespace", "Partition"].map(|field| record.text(field));
        let mut rules = BTreeMap::<_, Vec<_>>::new();
        for record in self.records.take(records::BINDING_RULE) {
            rules.entry(owner(&record, "AuthMethod")).or_default().push(record);
        }
        for record in self.records.take(records::AUTH_METHOD) {
            let (key, before) = (owner(&record, "Name"), self.state.clone());
            let result = self.add_method(&record, rules.get(&key).map_or(&[], Vec::as_slice), lost);
            if self.report("ACL auth method", &record.text("Name"), result) {
                rules.remove(&key).iter().flatten().for_each(|_| self.note(Taken, RULE, "", ""));
            } else {
                self.state = before;
            }
        }
        for rule in rules.values().flatten() {
            let reason = format!("the auth method {:?} is lost", rule.text("AuthMethod"));
            self.note(Lost, RULE, &rule.text("ID"), &reason);
        }
    }

    fn add_method(&mut self, record: &Packed, rules: &[Packed], lost: &LostNames) -> Result<(), String> {
        let mut fields = document::of(record)?;
        fields.remove("Type");
        let mut method = AuthMethod { kind: record.text("Type"), ..document::decode(fields)? };
        method.validate(self.state.level())?;
        if let Some(access) = self.target.access {
            method = access.check_method(method, &self.state)?;
        }
        self.apply_acl(AclOp::MethodSet(Box::new(method.clone())))?;
        rules.iter().try_for_each(|rule| {
            self.add_rule(rule, &method, lost).map_err(|why| format!("binding rule {}: {why}", rule.text("ID")))
        })
    }

    fn add_rule(&mut self, record: &Packed, method: &AuthMethod, lost: &LostNames) -> Result<(), String> {
        let mut fields = document::of(record)?;
        fields.remove("BindVars");
        let bind_vars = Some(record.get("BindVars").text("Name")).filter(|name| !name.is_empty());
        let rule = BindingRule { bind_vars, ..document::decode(fields)? };
        if let Some(name) = lost.values().find(|name| may_bind(&rule, name)) {
            return Err(format!("may bind {name:?}, which is lost"));
        }
        if let Some(access) = self.target.access {
            binding::check(&rule, &access.variables(method))?;
        }
        self.apply_acl(AclOp::RuleSet { rule: Box::new(rule), create: true })
    }
}

fn may_bind(rule: &BindingRule, name: &str) -> bool {
    let fits = rule.bind_name.split_once("${").map_or(rule.bind_name == name, |(start, _)| name.starts_with(start));
    fits && matches!(rule.bind_type.as_str(), "role" | "policy")
}
