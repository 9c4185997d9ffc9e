//! Finds the VirtualService to which a rule delegates, and combines the matches of both.

use serde_json::Value;

use super::exported_to;
use super::http_rule::{any_path, condition};
use super::virtual_service::is_understood;
use crate::istio::field::Field;
use crate::istio::input::{Input, text};
use crate::kubernetes::Key;

/// The rules of the delegate; `None` if the rule is refused.
pub(super) fn rules<'a>(input: &'a Input<'_>, rule: &Field<'_>) -> Option<Vec<Field<'a>>> {
    let given = rule.get("delegate");
    let namespace = given.get("namespace").text().unwrap_or(rule.namespace());
    let key = Key::new(namespace, given.get("name").text().unwrap_or_default());
    rule.get("name").text();

    let is_delegate = |spec: &Field<'_>| {
        let is_visible = exported_to(spec).is_none_or(|names| names.contains(&rule.namespace()));
        is_visible && is_understood(spec) && spec.get("hosts").items().is_empty()
    };
    let Some(spec) = input.specs("VirtualService").into_iter().find(|spec| spec.source.key == key && is_delegate(spec))
    else {
        given.refuse(&format!(
            "expected the VirtualService {key} in the input, without hosts and exported to this namespace"
        ));
        return None;
    };

    let has_other_fields = rule.entries().iter().any(|(name, _)| !["name", "match", "delegate"].contains(name));
    if has_other_fields || !given.is_understood() {
        given.refuse("move the other fields of this rule into the delegate's rules");
        return None;
    }
    Some(spec.get("http").items())
}

/// The match for the requests of both; `None` if the delegate's is not within the root's, which Istio requires.
pub(super) fn combined(root: &Value, given: &Field<'_>) -> Option<Value> {
    let mut own = condition(given);
    let is_plain = own["path"]["type"] != "RegularExpression";
    let has_prefix =
        root["path"]["type"] == "PathPrefix" && text(&own["path"]["value"]).starts_with(text(&root["path"]["value"]));
    if !given.get("uri").is_set() {
        own["path"] = root["path"].clone();
    } else if root["path"] != any_path() && root["path"] != own["path"] && !(is_plain && has_prefix) {
        return None;
    }

    for name in ["method", "headers", "queryParams"] {
        if root[name].is_null() {
            continue;
        }
        if !own[name].is_null() && own[name] != root[name] {
            return None;
        }
        own[name] = root[name].clone();
    }
    Some(own)
}
