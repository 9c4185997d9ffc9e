//! The differences between two documents, with a line for each field. Different documents have at least one line.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::{ConfigEntry, Kind};

/// Fields that the agent computes, or that the heading of an object shows.
const OMITTED: [&str; 4] = ["Kind", "Name", "CreateIndex", "ModifyIndex"];
const OMITTED_IN_SOURCES: [&str; 7] =
    ["Name", "Peer", "Precedence", "Type", "LegacyID", "LegacyCreateTime", "LegacyUpdateTime"];

/// The paths of fields with their values as JSON.
type Fields = Vec<(String, String)>;

/// The lines for an object that has changed. `null` stands for an object that does not exist.
pub(super) fn lines(before: &Value, after: &Value) -> Vec<String> {
    let mut lines = differences(&fields(before, true), &fields(after, true));
    if before.is_null() || after.is_null() {
        return lines;
    }
    let kind = after["Kind"].as_str().and_then(Kind::parse);
    let was = &before["CreateIndex"];
    let is = &after["CreateIndex"];
    if kind.is_some_and(Kind::is_ordered_by_age) && was != is {
        lines.push(format!("~ CreateIndex: {was} -> {is} (of two routes, the older one wins)"));
    }
    if lines.is_empty() {
        // The sources have another order, or have lost their IDs.
        lines = differences(&fields(before, false), &fields(after, false));
    }
    if lines.is_empty() && kind == Some(Kind::Canary) {
        lines.push("~ Status: its result follows the written entries".to_owned());
    }
    if lines.is_empty() {
        let field = if kind == Some(Kind::InlineCertificate) { "PrivateKey" } else { "a field" };
        lines.push(format!("~ {field}: the value is hidden"));
    }
    lines
}

fn differences(before: &Fields, after: &Fields) -> Vec<String> {
    let [old_values, new_values] = [before, after].map(|list| list.iter().cloned().collect::<BTreeMap<_, _>>());
    let mut lines = Vec::new();
    for (path, old) in before {
        match new_values.get(path) {
            None => lines.push(format!("- {path}: {old}")),
            Some(new) if new != old => lines.push(format!("~ {path}: {old} -> {new}")),
            Some(_) => {}
        }
    }
    let added = after.iter().filter(|(path, _)| !old_values.contains_key(path));
    lines.extend(added.map(|(path, new)| format!("+ {path}: {new}")));
    lines
}

/// Flattens a document into its fields. With `names_sources`, the path of an intention's source has its name instead of its
/// position, so that a new source does not show as a change of the others.
fn fields(document: &Value, names_sources: bool) -> Fields {
    let defaults = defaults(document);
    let mut fields = Vec::new();
    for (name, value) in document.as_object().into_iter().flatten() {
        if OMITTED.contains(&name.as_str()) {
            continue;
        }

        if names_sources
            && name == "Sources"
            && let Some(sources) = value.as_array()
        {
            for (position, source) in sources.iter().enumerate() {
                collect_source(source, defaults[name].get(position), &mut fields);
            }
        } else {
            collect(&join("", name), value, defaults.get(name), &mut fields);
        }
    }
    fields
}

/// Adds the fields of an intention's source, below a path such as `Sources[web]`, `Sources[peer/web]` or
/// `Sources[10.0.0.0/24:443]`.
fn collect_source(source: &Value, default: Option<&Value>, fields: &mut Fields) {
    let peer = source["Peer"].as_str().map(|peer| format!("{peer}/")).unwrap_or_default();
    let name = source["Name"].as_str().or(source["Network"].as_str()).unwrap_or_default();
    let port = source["Port"].as_u64().map(|port| format!(":{port}")).unwrap_or_default();
    let path = format!("Sources[{peer}{name}{port}]");

    let mut source = source.clone();
    retain(&mut source, |name| !OMITTED_IN_SOURCES.contains(&name));
    item(&path, &source, default, fields);
}

/// The entry as the agent would return it without its empty values. So an empty value that is there too has no meaning,
/// unlike a subset without a filter, or a header that is set to the empty text. `null` for other documents.
fn defaults(document: &Value) -> Value {
    let entry = ConfigEntry::decode(without_empty(document)).ok();
    entry.as_ref().map(ConfigEntry::to_json).unwrap_or_default()
}

fn without_empty(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, field)| (name.clone(), without_empty(field)));
            Value::Object(fields.filter(|(_, field)| !is_empty(field)).collect())
        }
        Value::Array(items) => items.iter().map(without_empty).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || [json!(""), json!({}), json!([])].contains(value)
}

fn retain(object: &mut Value, keeps: impl Fn(&str) -> bool) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| keeps(name));
    }
}

/// Collects the fields below a path, without the empty ones that equal their default.
fn collect(path: &str, value: &Value, default: Option<&Value>, found: &mut Fields) {
    if is_empty(value) {
        found.extend((default != Some(value)).then(|| (path.to_owned(), value.to_string())));
    } else if let Some(fields) = value.as_object() {
        for (name, field) in fields {
            collect(&join(path, name), field, default.and_then(|default| default.get(name)), found);
        }
    } else if let Some(items) = value.as_array().filter(|items| items.iter().all(Value::is_object)) {
        for (at, one) in items.iter().enumerate() {
            item(&format!("{path}[{at}]"), one, default.and_then(|default| default.get(at)), found);
        }
    } else {
        found.push((path.to_owned(), value.to_string()));
    }
}

/// Collects the fields of an item of a list. An item without fields counts too: such a route takes all requests.
fn item(path: &str, value: &Value, default: Option<&Value>, found: &mut Fields) {
    let count = found.len();
    collect(path, value, default, found);
    if found.len() == count {
        found.push((path.to_owned(), "{}".to_owned()));
    }
}

/// The path of a field. A name that could be read as a path is quoted.
fn join(path: &str, name: &str) -> String {
    match (path, name.is_empty() || name.contains(['.', '[', ']', '"'])) {
        (_, true) => format!("{path}[{}]", json!(name)),
        ("", false) => name.to_owned(),
        (_, false) => format!("{path}.{name}"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// A document as the agent returns it.
    fn stored(document: Value) -> Value {
        let entry = ConfigEntry::decode(document).unwrap();
        let mut stored = entry.to_json();
        stored["Kind"] = entry.kind().as_str().into();
        stored
    }

    fn entry(kind: &str, mut fields: Value) -> Value {
        (fields["Kind"], fields["Name"]) =
            (kind.into(), if kind == "proxy-defaults" { "global" } else { "web" }.into());
        stored(fields)
    }

    #[test]
    fn empty_values_are_shown_if_they_have_a_meaning() {
        let admin = json!({ "Match": { "HTTP": { "PathPrefix": "/admin" } } });
        let cleared = json!({ "Destination": { "RequestHeaders": { "Set": { "authorization": "" } } } });
        for (kind, before, after, line) in [
            ("service-resolver", json!({}), json!({ "Subsets": { "all": {} } }), "+ Subsets.all"),
            ("service-router", json!({ "Routes": [admin] }), json!({ "Routes": [{}, admin] }), "+ Routes[0]: {}"),
            ("service-router", json!({ "Routes": [{}] }), json!({ "Routes": [cleared] }), "Set.authorization: \"\""),
        ] {
            let after = entry(kind, after);
            for shown in [lines(&entry(kind, before), &after), lines(&Value::Null, &after)] {
                assert!(shown.iter().any(|text| text.contains(line)), "{line}: {shown:?}");
            }
        }
        let defaults = entry("service-defaults", json!({ "Protocol": "http" }));
        assert_eq!(lines(&Value::Null, &defaults), ["+ Protocol: \"http\""]);
        let hidden =
            json!({ "Kind": "inline-certificate", "Name": "shop", "Certificate": "c", "PrivateKey": "hidden" });
        assert_eq!(lines(&hidden, &hidden), ["~ PrivateKey: the value is hidden"]);
    }

    proptest! {
        #[test]
        fn different_entries_have_a_line_that_names_a_field((before, after) in pair()) {
            let shown = lines(&before, &after);
            prop_assert!(!shown.is_empty());
            prop_assert_eq!(shown[0].ends_with("is hidden"), before == after, "{:?}", shown);
        }
    }

    /// Two entries of one kind, which mostly differ in empty values.
    fn pair() -> impl Strategy<Value = (Value, Value)> {
        let list = |items: Value| prop::collection::vec(select(items.as_array().unwrap().clone()), 0..3);
        let map = |values: BoxedStrategy<Value>| {
            prop::collection::btree_map(select(&["a", "b", "a.b", ""][..]), values, 0..3).prop_map(|map| json!(map))
        };
        let leaves = select(vec![json!(null), json!(""), json!({}), json!([]), json!([{}]), json!(1), json!("1")]);
        let free = leaves.prop_recursive(2, 6, 2, move |inner| map(inner.boxed()));
        let headers = |set: Value| json!({ "Destination": { "RequestHeaders": { "Set": set } } });
        let routes = json!([{}, { "Match": {} }, { "Match": { "HTTP": {} } }, { "Destination": {} },
            headers(json!({ "a": "" })), headers(json!({ "b": "" }))]);
        let sources = json!([{ "Name": "a", "Action": "allow" }, { "Name": "b", "Action": "allow" },
            { "Name": "a", "Peer": "b", "Action": "allow" }, { "Name": "b/a", "Action": "allow" },
            { "Name": "a", "Permissions": [{ "Action": "allow" }] },
            { "Name": "a", "Permissions": [{ "Action": "allow", "HTTP": {} }] }]);
        let subsets = select(vec![json!({}), json!({ "OnlyPassing": true })]);
        let kinds = vec![
            map(free.boxed()).prop_map(|config| entry("proxy-defaults", json!({ "Config": config }))).boxed(),
            map(Just(json!("")).boxed()).prop_map(|meta| entry("service-defaults", json!({ "Meta": meta }))).boxed(),
            map(subsets.boxed()).prop_map(|subsets| entry("service-resolver", json!({ "Subsets": subsets }))).boxed(),
            list(routes).prop_map(|routes| entry("service-router", json!({ "Routes": routes }))).boxed(),
            list(sources).prop_map(|sources| entry("service-intentions", json!({ "Sources": sources }))).boxed(),
        ];
        select(kinds).prop_flat_map(|kind| (kind.clone(), kind))
    }
}
