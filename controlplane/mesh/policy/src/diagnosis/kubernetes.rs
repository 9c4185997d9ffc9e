//! The fix for a document that the Kubernetes controller writes: a kubectl command for its resource.

use serde_json::{Map, Value, json};
use weft_model::config_entry::Kind;
use weft_model::txn::KUBERNETES_SOURCE;

use super::Case;
use super::fix::{Document, quoted};
use super::report::Step;
use crate::patch::Patch;

const GROUP: &str = "weft.internal";

/// The Kubernetes namespace in which all pods of an entry's service run.
pub(super) fn namespace_of(case: &Case<'_>, document: Document<'_>) -> Option<String> {
    let Document::Entry(_, service) = document else { return None };
    let instances = case.view.connect_instances(service);
    let mut namespaces = instances.iter().map(|instance| {
        let is_pod = case.sees(instance) && instance.node.value.meta.contains_key(KUBERNETES_SOURCE);
        if is_pod { instance.service.value.meta.get("k8s-namespace") } else { None }
    });
    let first = namespaces.next()??;
    namespaces.all(|other| other == Some(first)).then(|| first.clone())
}

/// Adds the way to make a change in Kubernetes to a step. `current` is the JSON of the document.
pub(super) fn fixed(case: &Case<'_>, step: Step, document: Document<'_>, current: &Value, patch: &Patch) -> Step {
    let Document::Entry(kind, name) = document else {
        let edits = described(current, patch, "", str::to_owned);
        return step.advising(&format!("The controller writes this registration from the pod and its Services. Change them, so that it would {edits}."));
    };
    match case.objection(document, patch) {
        Some(why) => step.advising(&format!("But the servers would refuse that: {why}")),
        None => of_entry(step, kind, name.local(), namespace_of(case, document), current, patch),
    }
}

/// Adds the kubectl command that changes the custom resource behind a config entry, or creates one in `namespace`.
fn of_entry(step: Step, kind: Kind, name: &str, namespace: Option<String>, current: &Value, patch: &Patch) -> Step {
    // `service-defaults` becomes `ServiceDefaults`.
    let resource: String = kind.as_str().split('-').map(|word| word[..1].to_uppercase() + &word[1..]).collect();
    let edits = described(current, patch, "spec.", field);

    // The controller records where an entry comes from as `KIND NAMESPACE/NAME`.
    let source = current["Meta"][KUBERNETES_SOURCE].as_str().and_then(|source| source.strip_prefix(&resource));
    if let Some((namespace, name)) = source.and_then(|source| source.strip_prefix(' ')?.split_once('/')) {
        let kubectl = |verb| format!("kubectl -n {} {verb} {resource}.{GROUP} {}", quoted(namespace), quoted(name));

        // A stored list is ordered differently from that of the resource, so only appending can be a JSON patch.
        let only_inserts = patch.set.is_empty() && patch.remove.is_empty();
        if only_inserts
            && let [(pointer, value)] = &patch.insert[..]
            && pointer == "/Sources/-"
        {
            let operations = json!([{"op": "add", "path": "/spec/sources/-", "value": spec(value)}]);
            let command = format!("{} --type json -p {}", kubectl("patch"), quoted(&operations.to_string()));
            return step.advising("Change its manifest too.").run(None, command);
        }
        return step.advising(&format!("In its resource, {edits}.")).run(None, kubectl("edit"));
    }

    // A new resource needs only the patched fields: the controller adds what it derives from Services and namespaces.
    let is_valid_name =
        name.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-.".contains(letter));
    let (namespace, mut spec) = match (namespace, fields(current, patch)) {
        (Some(namespace), Some(fields)) if is_valid_name => (namespace, spec(&fields)),
        _ => return step.advising(&format!("In a resource of the kind {resource} for {name}, {edits}.")),
    };
    if kind == Kind::ServiceIntentions {
        spec["destination"] = json!({"name": name});
    }

    let version = format!("{GROUP}/v1alpha1");
    let metadata = json!({"name": name});
    let object = json!({"apiVersion": version, "kind": resource, "metadata": metadata, "spec": spec}).to_string();
    let command = format!("printf %s {} | kubectl -n {} create -f -", quoted(&object), quoted(&namespace));
    step.advising("Keep the new resource with your manifests.").run(None, command)
}

/// The fields that a patch writes, if they have a meaning without the rest of the document.
fn fields(current: &Value, patch: &Patch) -> Option<Value> {
    let steps = |pointer: &str| Vec::from_iter(pointer.split('/').skip(1).map(str::to_owned));
    if let [(pointer, value)] = &patch.set[..]
        && let [list, position, key] = &steps(pointer)[..]
        && list == "Sources"
        && let Ok(position) = position.parse::<usize>()
    {
        let source = &current[list][position];
        return Some(json!({"Sources": [{"Name": source["Name"], "Peer": source["Peer"], key: value}]}));
    }

    let mut all_steps = patch.set.iter().chain(&patch.insert).flat_map(|(pointer, _)| steps(pointer));
    let has_position = all_steps.any(|step| step.parse::<usize>().is_ok());
    if has_position || !patch.remove.is_empty() {
        return None;
    }
    patch.apply(&json!({}), &[]).ok()
}

/// The edits of a patch in words. An element of a list is named by its `Name` if it has one.
fn described(current: &Value, patch: &Patch, prefix: &str, key: fn(&str) -> String) -> String {
    let path = |pointer: &str| {
        let mut text = String::new();
        let mut place = current;
        for step in pointer.split('/').skip(1).filter(|step| *step != "-") {
            let position = step.parse::<usize>().ok();
            place = position.map_or(&place[step], |at| &place[at]);
            text += &match position {
                Some(_) => format!("[{}]", place["Name"].as_str().unwrap_or(step)),
                None => format!(".{}", key(step)),
            };
        }
        format!("{prefix}{}", text.trim_start_matches('.'))
    };
    let value = |value: &Value| if prefix.is_empty() { value.clone() } else { spec(value) };

    let set = patch.set.iter().map(|(at, new)| format!("set {} to {}", path(at), value(new)));
    let insert = patch.insert.iter().map(|(at, new)| format!("insert {} at {}", value(new), path(at)));
    let remove = patch.remove.iter().map(|at| format!("remove {}", path(at)));
    set.chain(insert).chain(remove).collect::<Vec<_>>().join(", and ")
}

/// A value of a config entry with the field names of a resource.
fn spec(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let set = fields.iter().filter(|(_, inner)| !inner.is_null());
            set.map(|(name, inner)| (field(name), spec(inner))).collect::<Map<_, _>>().into()
        }
        Value::Array(items) => items.iter().map(spec).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

/// `PathExact` becomes `pathExact`, `HTTP` becomes `http`, and `TLSMinVersion` becomes `tlsMinVersion`.
fn field(name: &str) -> String {
    let capitals = name.bytes().take_while(u8::is_ascii_uppercase).count();
    let (start, rest) = name.split_at(if capitals > 1 && capitals < name.len() { capitals - 1 } else { capitals });
    start.to_lowercase() + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fix_is_a_command_for_the_resource() {
        let fix = |source: &str, patch: Patch| {
            let current = json!({"Meta": {KUBERNETES_SOURCE: source}, "Sources": [{"Name": "shop/web"}]});
            let step = of_entry(Step::default(), Kind::ServiceIntentions, "api", Some("shop".into()), &current, &patch);
            format!("{} {}", step.advice.unwrap(), step.commands.concat())
        };
        let added = || Patch::insert("/Sources/-", json!({"Name": "a", "Permissions": [{"HTTP": {"PathExact": "/"}}]}));
        let source = r#"{"name":"a","permissions":[{"http":{"pathExact":"/"}}]}"#;
        assert_eq!(
            fix("ServiceIntentions shop/in", added()),
            format!(
                "Change its manifest too. kubectl -n shop patch ServiceIntentions.weft.internal in --type json -p \
                 '[{{\"op\":\"add\",\"path\":\"/spec/sources/-\",\"value\":{source}}}]'"
            )
        );
        assert_eq!(
            fix("ServiceIntentions shop/in", Patch::set("/Sources/0/Action", "allow")),
            "In its resource, set spec.sources[shop/web].action to \"allow\". \
             kubectl -n shop edit ServiceIntentions.weft.internal in"
        );
        let replaced = fix("Namespace shop", Patch::set("/Sources/0/Action", "allow"));
        assert!(replaced.contains(r#""sources":[{"name":"shop/web","action":"allow"}]"#), "{replaced}");
        let created = fix("Namespace shop", added());
        assert!(
            created.contains(&format!(r#""spec":{{"sources":[{source}],"destination":{{"name":"api"}}}}"#)),
            "{created}"
        );
    }
}
