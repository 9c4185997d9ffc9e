//! The JSON Schema with which editors complete and check policy files. Unlike the schemas of the API, it refuses unknown
//! keys, and knows each key in all its spellings.

use serde_json::{Map, Value, json};

use super::walk::{each, reachable, target};

const DOCUMENT: &str = "PolicyDocument";

/// The schema of a file with one document of policy, or with a list of them. Draft 7 is the one that all editors know.
#[must_use]
pub fn policy_schema() -> Value {
    let mut definitions = if let Value::Object(schemas) = super::schemas() { schemas } else { Map::new() };
    let needed = reachable(&definitions, DOCUMENT);
    definitions.retain(|name, _| needed.contains(name));

    for (name, schema) in &mut definitions {
        if name == DOCUMENT {
            *schema = by_kind(&schema["discriminator"]["mapping"]);
        } else {
            close(name, schema);
        }
    }

    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "A policy file of weft",
        "if": {"type": "array"},
        "then": {"items": definition(DOCUMENT)},
        "else": definition(DOCUMENT),
        "definitions": definitions,
    })
}

fn definition(path: &str) -> Value {
    json!({"$ref": format!("#/definitions/{path}")})
}

/// Chooses a document's schema by its kind. With `oneOf`, a mistake would be reported once for each kind.
fn by_kind(mapping: &Value) -> Value {
    let key = any_spelling("Kind");
    let has_kind = json!({"anyOf": [{"required": ["Kind"]}, {"required": ["kind"]}, {"required": ["KIND"]}]});

    let mut kinds = Vec::new();
    let mut rules = vec![has_kind.clone()];
    for (kind, reference) in mapping.as_object().into_iter().flatten() {
        let name = reference.as_str().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        let mut condition = has_kind.clone();
        condition["type"] = "object".into();
        condition["patternProperties"][&key] = json!({"const": kind});
        rules.push(json!({"if": condition, "then": definition(name)}));
        kinds.push(kind);
    }

    let kind = json!({"description": "The kind of the document.", "enum": kinds});
    // YAML reads an empty document, such as the one after a final `---`, as null.
    json!({"type": ["object", "null"], "properties": {"Kind": kind}, "patternProperties": {key: kind}, "allOf": rules})
}

/// Lets an object accept its own keys in any spelling, and no others.
fn close(name: &str, schema: &mut Value) {
    // Editors would show the description of a type instead of that of the field.
    if let Some(keywords) = schema.as_object_mut() {
        keywords.shift_remove("description");
    }

    each(schema, &mut |inner| {
        if let Some(name) = target(inner).map(str::to_owned) {
            // Draft 7 ignores the keywords beside a reference, and so the description of the field.
            inner["allOf"] = json!([definition(&name)]);
        }
        if let Some(keywords) = inner.as_object_mut() {
            // A required key may have another spelling, and only OpenAPI knows the formats of numbers.
            keywords.retain(|keyword, _| !matches!(keyword.as_str(), "$ref" | "required" | "format"));
        }
    });

    let Some(fields) = schema["properties"].as_object() else { return };
    let spellings: Value =
        fields.keys().map(|key| (any_spelling(key), definition(&format!("{name}/properties/{key}")))).collect();
    schema["patternProperties"] = spellings;
    schema["additionalProperties"] = false.into();
}

/// The pattern of a key in any case, and with or without underscores.
fn any_spelling(key: &str) -> String {
    let letters = key.chars().map(|letter| format!("[{}{}]", letter.to_ascii_uppercase(), letter.to_ascii_lowercase()));
    format!("^{}$", Vec::from_iter(letters).join("_?"))
}
