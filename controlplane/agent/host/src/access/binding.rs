//! Applies binding rules to a verified identity. Pure functions.
//!
//! ```text
//! Verified + selector -> does the rule match?   Verified + `svc-${value.team}` -> the bound name
//! ```

use serde_json::{Map, Value, json};
use weft_model::acl::{
    BindType, BindingRule, Identities, Link, NodeIdentity, ServiceIdentity, TemplatedPolicy, Token, is_identity_name,
    is_name, is_service_identity,
};
use weft_model::filter::{CLAIMS, Filter, SERVICE_ACCOUNT};
use weft_model::names::namespace;

use crate::access::Verified;

/// The field of a binding rule that is invalid. The texts are Consul's, with their uneven capitals.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BindingRuleError {
    #[error("invalid Binding Rule: {0}")]
    SelectorTooLarge(String),
    #[error("invalid Binding Rule: Selector is invalid: {0}")]
    Selector(String),
    #[error("Invalid Binding Rule: invalid BindName: {0}")]
    BindName(InterpolationError),
    #[error("Invalid Binding Rule: invalid BindVars: {0}")]
    BindVars(InterpolationError),
}

/// Why the `${NAME}` variables in a text cannot be replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InterpolationError {
    #[error("parse error: syntax error")]
    Unclosed,
    #[error("1:{position}: unknown variable accessed: {name}")]
    UnknownVariable { position: usize, name: String },
}

/// Validates a binding rule against the variables that its auth method provides.
pub fn check(rule: &BindingRule, variables: &Verified) -> Result<(), BindingRuleError> {
    if !rule.selector.is_empty() {
        check_selector(&rule.selector, variables)?;
    }

    fill_in(&rule.bind_name, variables).map_err(BindingRuleError::BindName)?;
    if let Some(variable) = &rule.bind_vars {
        fill_in(variable, variables).map_err(BindingRuleError::BindVars)?;
    }
    Ok(())
}

/// Validates a selector against the variables that an auth method provides.
pub fn check_selector(text: &str, variables: &Verified) -> Result<(), BindingRuleError> {
    weft_mesh::restrictions::check_filter_size("Selector", text)
        .map_err(|faults| BindingRuleError::SelectorTooLarge(faults.to_string()))?;
    selector(text, variables).map(drop).map_err(BindingRuleError::Selector)
}

/// Adds the grants of a binding rule to a token. A rule whose selector does not match, or whose bound name is invalid
/// or needs a claim that the identity does not have, grants nothing.
pub fn grant(rule: &BindingRule, verified: &Verified, datacenter: &str, token: &mut Token) {
    if !holds(rule, verified) {
        return;
    }

    let Ok(name) = fill_in(&rule.bind_name, verified) else { return };
    let name = if rule.bind_type == BindType::Service && has_own_slashes(&rule.bind_name, &name) {
        namespace::qualify("", &name)
    } else {
        name
    };

    let Identities { services, nodes, templates } = &mut token.identities;
    match rule.bind_type {
        BindType::Service if is_service_identity(&name) && has_own_slashes(&rule.bind_name, &name) => {
            services.push(ServiceIdentity { service: name, datacenters: Vec::new() });
        }
        BindType::Node if is_identity_name(&name) => {
            nodes.push(NodeIdentity { node: name, datacenter: datacenter.to_owned() });
        }
        BindType::Role if is_name(&name, 256) => token.roles.push(Link::named(&name)),
        BindType::Policy if is_name(name.trim_start_matches("builtin/"), 128) => {
            token.policies.push(Link::named(&name))
        }
        BindType::TemplatedPolicy => {
            let Ok(variable) = fill_in(rule.bind_vars.as_deref().unwrap_or_default(), verified) else { return };
            if !has_own_slashes(rule.bind_vars.as_deref().unwrap_or_default(), &variable) {
                return;
            }

            let policy = TemplatedPolicy { template: name, name: variable, datacenters: Vec::new() };
            let candidate = Identities { templates: vec![policy.clone()], ..Identities::default() };
            if candidate.validate("token", false).is_ok() {
                templates.push(policy);
            }
        }
        BindType::Service
        | BindType::Node
        | BindType::Role
        | BindType::Policy
        | BindType::Unset
        | BindType::Unknown(_) => {}
    }
}

/// Whether no variable has added a slash to a template: only the rule may put a service into a namespace.
fn has_own_slashes(template: &str, name: &str) -> bool {
    name.matches('/').count() <= template.matches('/').count()
}

fn holds(rule: &BindingRule, verified: &Verified) -> bool {
    rule.selector.is_empty() || selects(&rule.selector, verified)
}

/// Whether a selector is valid and matches an identity.
pub fn selects(text: &str, verified: &Verified) -> bool {
    selector(text, verified).is_ok_and(|selector| selector.grants(&tree(verified)))
}

/// Parses the selector of a rule. It can only name the variables of this kind of identity: a negated condition on those of
/// another kind would hold for everybody.
fn selector(text: &str, identity: &Verified) -> Result<Filter, String> {
    let is_account = identity.values.keys().any(|name| name.starts_with("serviceaccount."));
    Ok(Filter::parse(text, if is_account { &SERVICE_ACCOUNT } else { &CLAIMS })?)
}

/// The identity's variables as a JSON object, on which selectors are evaluated: `value.team` becomes a nested field.
fn tree(verified: &Verified) -> Value {
    let values = verified.values.iter().map(|(path, value)| (path, json!(value)));
    let lists = verified.lists.iter().map(|(path, list)| (path, json!(list)));
    let mut tree = Map::new();
    for (path, value) in values.chain(lists) {
        let (block, name) = path.split_once('.').unwrap_or(("", path));
        let block = tree.entry(block).or_insert_with(|| Value::Object(Map::new()));
        if let Some(fields) = block.as_object_mut() {
            fields.insert(name.to_owned(), value);
        }
    }
    Value::Object(tree)
}

/// Replaces each `${NAME}` in a text by the value of the identity's variable `NAME`.
fn fill_in(text: &str, verified: &Verified) -> Result<String, InterpolationError> {
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let (name, behind) = after.split_once('}').ok_or(InterpolationError::Unclosed)?;
        let name = name.trim();
        let position = text.len() - after.len() + 1;
        let value = verified.values.get(name);
        let value = value.ok_or_else(|| InterpolationError::UnknownVariable { position, name: name.to_owned() })?;
        filled.push_str(before);
        filled.push_str(value);
        rest = behind;
    }
    filled.push_str(rest);
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verified() -> Verified {
        Verified {
            values: [("value.team".to_owned(), "ops".to_owned())].into(),
            lists: [("list.groups".to_owned(), vec!["dev".to_owned(), "web".to_owned()])].into(),
            ..Verified::default()
        }
    }

    fn rule(bind_type: &str, bind_name: &str, selector: &str) -> BindingRule {
        BindingRule {
            bind_type: bind_type.into(),
            bind_name: bind_name.into(),
            selector: selector.into(),
            ..BindingRule::default()
        }
    }

    fn granted(rule: &BindingRule) -> Token {
        let mut token = Token::default();
        grant(rule, &verified(), "dc1", &mut token);
        token
    }

    #[test]
    fn bound_names_are_interpolated_and_selectors_are_applied() {
        let service = |selector: &str| granted(&rule("service", "svc-${value.team}", selector)).identities.services;
        for selector in ["", "value.team == ops", "dev in list.groups and value.team==ops", "list.groups is not empty"]
        {
            assert_eq!(service(selector)[0].service, "svc-ops", "{selector}");
        }
        for selector in ["value.team == dev", "nobody in list.groups", "value.other == ops", "value.team"] {
            assert!(service(selector).is_empty(), "{selector}");
        }
        assert_eq!(granted(&rule("role", "r-${ value.team }", "")).roles, [Link::named("r-ops")]);
        assert_eq!(granted(&rule("node", "n1", "")).identities.nodes[0].datacenter, "dc1");
        assert_eq!(granted(&rule("service", "Bad Name", "")), Token::default());
        assert_eq!(granted(&rule("templated-policy", "builtin/service", "")), Token::default());
    }

    #[test]
    fn an_absent_claim_is_absent() {
        for (selector, grants) in [
            (r#""team" in value"#, true),
            (r#""team" not in value"#, false),
            (r#""other" in value"#, false),
            (r#""other" not in value"#, true),
            (r#""others" in list"#, false),
            (r#"value.other == """#, false),
            (r#"value.other == "" or "other" not in value"#, true),
            ("value.other != ops", true),
            ("value.other matches `.*`", false),
            ("value.other not matches `ops`", true),
            ("a in list.others", false),
            ("a not in list.others", true),
            ("list.others is empty", true),
            ("list.others is not empty", false),
            // These selectors ask for a claim with a value.
            (r#"value.other != """#, false),
            (r#"not (value.other == "")"#, false),
            ("value.other not matches `^$`", false),
            // A JWT has no service account.
            ("serviceaccount.namespace != guests", false),
        ] {
            assert_eq!(granted(&rule("role", "r", selector)).roles.len(), usize::from(grants), "{selector}");
        }
        assert_eq!(granted(&rule("role", "admin${value.other}", "")), Token::default());
    }

    #[test]
    fn a_service_account_has_no_claims() {
        let values = [("serviceaccount.name".to_owned(), "web".to_owned())].into();
        let account = Verified { values, ..Verified::default() };
        for (selector, is_valid) in [("serviceaccount.name != db", true), ("value.team != guests", false)] {
            let rule = rule("role", "r", selector);
            let mut token = Token::default();
            grant(&rule, &account, "dc1", &mut token);
            assert_eq!((check(&rule, &account).is_ok(), !token.roles.is_empty()), (is_valid, is_valid), "{selector}");
        }
    }

    #[test]
    fn invalid_rules_are_refused() {
        let fault =
            |name: &str, selector: &str| check(&rule("service", name, selector), &verified()).unwrap_err().to_string();
        assert_eq!(fault("${bad}", ""), "Invalid Binding Rule: invalid BindName: 1:3: unknown variable accessed: bad");
        assert_eq!(
            fault("svc-${value.nope}", ""),
            "Invalid Binding Rule: invalid BindName: 1:7: unknown variable accessed: value.nope"
        );
        assert_eq!(fault("svc-${value.team", ""), "Invalid Binding Rule: invalid BindName: parse error: syntax error");
        assert!(fault("x", "value.team").starts_with("invalid Binding Rule: Selector is invalid: "));
        assert!(fault("x", "other.team == x").starts_with("invalid Binding Rule: Selector is invalid: "));
    }
}
