//! Auth methods. Each is taken with all its binding rules or not at all, because a rule may bind a policy that denies.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_host::access::binding;
use weft_model::acl::{AclOp, AuthMethod, BindType, BindingRule};
use weft_model::names::namespace::DEFAULT;
use weft_state::StateView;

use super::acl::{Linked, Links, default_first};
use super::namespace::{acl_name, check_template};
use super::packed::Packed;
use super::{Import, document, records};
use crate::consul::report::Treatment::{Lost, Taken};

const METHOD: &str = "ACL auth method";
const RULE: &str = "ACL binding rule";

impl Import<'_> {
    /// Imports each auth method with all of its binding rules, or not at all.
    pub(super) fn auth_methods(&mut self, known: &Links) {
        let method_key =
            |record: &Packed, field: &str| [field, "Namespace", "Partition"].map(|field| record.text(field));
        let mut rules = BTreeMap::<_, Vec<_>>::new();
        for record in self.records.take(records::BINDING_RULE) {
            rules.entry(method_key(&record, "AuthMethod")).or_default().push(record);
        }

        for record in default_first(self.records.take(records::AUTH_METHOD)) {
            let key = method_key(&record, "Name");
            let before = self.state.clone();
            let result = self.add_method(&record, rules.get(&key).map_or(&[], Vec::as_slice), known);
            if self.report(METHOD, &document::full_name(&record, "Name"), result) {
                self.note_renamed(METHOD, &record);
                for _ in rules.remove(&key).unwrap_or_default() {
                    self.note(Taken, RULE, "", "");
                }
            } else {
                self.state = before;
            }
        }

        for rule in rules.values().flatten() {
            let reason = format!("the auth method {:?} is lost", document::full_name(rule, "AuthMethod"));
            self.note(Lost, RULE, &rule.text("ID"), &reason);
        }
    }

    fn add_method(&mut self, record: &Packed, rules: &[Packed], known: &Links) -> Result<(), String> {
        let (own, mut fields) = document::in_namespace(record)?;
        fields.remove("Type");
        let name = acl_name(own, &record.text("Name"));
        if StateView::new(&self.state).auth_method(&name).is_some() {
            return Err(format!("another auth method has the name {name:?}"));
        }

        let mut method = AuthMethod { name, kind: record.text("Type"), ..document::decode(fields)? };
        method.validate(self.state.level())?;
        if let Some(access) = self.target.access {
            method = access.check_method(method, &self.state).map_err(|error| error.to_string())?;
        }

        self.apply_acl(AclOp::MethodSet(Box::new(method.clone())))?;
        for rule in rules {
            self.add_rule(rule, &method, known).map_err(|why| format!("binding rule {}: {why}", rule.text("ID")))?;
        }
        Ok(())
    }

    /// Imports a binding rule, together with rules for the defaults of its namespace.
    /// Refuses a rule that could grant a login other rights than it did in Consul.
    fn add_rule(&mut self, record: &Packed, method: &AuthMethod, known: &Links) -> Result<(), String> {
        let (rule_namespace, mut fields) = document::in_namespace(record)?;
        fields.remove("BindVars");
        let bind_vars = Some(record.get("BindVars").text("Name")).filter(|name| !name.is_empty());
        let rule = BindingRule { auth_method: method.name.clone(), bind_vars, ..document::decode(fields)? };
        let rule = within(rule_namespace, rule)?;

        for linked in known.by_id.values().filter(|linked| may_bind(&rule, &linked.name)) {
            let Linked { name, namespace, is_lost } = linked;
            // The names of Kubernetes have no underscore, so they cannot add the prefix of a namespace.
            let is_out_of_reach =
                rule_namespace == DEFAULT && method.kind == "kubernetes" && !rule.bind_name.contains('_');
            if namespace == rule_namespace && *is_lost {
                return Err(format!("may bind {name:?}, which is lost"));
            } else if namespace != rule_namespace && !is_lost && !is_out_of_reach {
                return Err(format!("may bind {name:?}, which is outside its namespace"));
            }
        }

        if let Some(access) = self.target.access {
            binding::check(&rule, &access.variables(method)).map_err(|error| error.to_string())?;
        }

        let defaults = self.default_rules(&rule, rule_namespace, known)?;
        // Consul refuses a login that binds nothing. Here the rules for the defaults would admit it.
        let view = StateView::new(&self.state);
        let always_binds = match &rule.bind_type {
            BindType::Role => view.roles().iter().any(|role| role.value.name == rule.bind_name),
            BindType::Policy => view.policies().iter().any(|policy| policy.value.name == rule.bind_name),
            BindType::Service | BindType::Node | BindType::TemplatedPolicy | BindType::Unset | BindType::Unknown(_) => {
                true
            }
        };
        if !always_binds && !defaults.is_empty() {
            return Err("may bind nothing, and such a login would get the defaults of its namespace".to_owned());
        }

        let add = |rule| self.apply_acl(AclOp::RuleSet { rule: Box::new(rule), create: true });
        std::iter::once(rule).chain(defaults).try_for_each(add)
    }

    /// The rules that give the default links of a namespace to the logins that a rule selects.
    fn default_rules(&self, rule: &BindingRule, own: &str, known: &Links) -> Result<Vec<BindingRule>, String> {
        let [policies, roles] = self.default_links(own, known)?;
        let view = StateView::new(&self.state);
        let policies =
            policies.iter().filter_map(|link| Some((BindType::Policy, view.policy(link.id)?.value.name.clone())));
        let roles = roles.iter().filter_map(|link| Some((BindType::Role, view.role(link.id)?.value.name.clone())));
        let bind = |(bind_type, bind_name): (BindType, String)| BindingRule {
            id: Uuid::new_v4(),
            description: format!("A default of the namespace {own}"),
            bind_type,
            bind_name,
            bind_vars: None,
            ..rule.clone()
        };
        Ok(policies.chain(roles).map(bind).collect())
    }
}

/// The rule with the names that the objects of its namespace have in weft.
fn within(own: &str, mut rule: BindingRule) -> Result<BindingRule, String> {
    match &rule.bind_type {
        _ if own == DEFAULT => {}
        BindType::Service => rule.bind_name = format!("{own}/{}", rule.bind_name),
        BindType::Role | BindType::Policy => rule.bind_name = acl_name(own, &rule.bind_name),
        BindType::TemplatedPolicy => {
            check_template(&rule.bind_name)?;
            rule.bind_vars = rule.bind_vars.map(|name| format!("{own}/{name}"));
        }
        other @ (BindType::Node | BindType::Unset | BindType::Unknown(_)) => {
            return Err(format!("only the namespace \"default\" can have the BindType {other:?}"));
        }
    }
    Ok(rule)
}

fn may_bind(rule: &BindingRule, name: &str) -> bool {
    let fits = rule.bind_name.split_once("${").map_or(rule.bind_name == name, |(start, _)| name.starts_with(start));
    fits && matches!(rule.bind_type, BindType::Role | BindType::Policy)
}
