//! Walks through a JSON Schema and along its references.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// The name of the schema to which a schema refers.
pub(super) fn target(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// Calls `visit` for each schema inside a schema, and then for the schema itself. References are not followed.
pub(super) fn each(schema: &mut Value, visit: &mut dyn FnMut(&mut Value)) {
    for (keyword, argument) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), argument) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(|inner| each(inner, visit)),
            ("anyOf" | "oneOf" | "prefixItems", Value::Array(list)) => {
                list.iter_mut().for_each(|inner| each(inner, visit));
            }
            ("additionalProperties", Value::Bool(_)) => {}
            ("items" | "additionalProperties", inner) => each(inner, visit),
            _ => {}
        }
    }
    visit(schema);
}

/// The name of a schema, and the names of all schemas that it contains.
pub(super) fn reachable(schemas: &Map<String, Value>, name: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut left = vec![name.to_owned()];
    while let Some(name) = left.pop() {
        if let Some(schema) = schemas.get(&name)
            && found.insert(name)
        {
            each(&mut schema.clone(), &mut |inner| left.extend(target(inner).map(str::to_owned)));
        }
    }
    found
}
