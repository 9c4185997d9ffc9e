//! The schema of a resource's `spec`, found by watching what the type of its config entry asks a deserializer for. A new
//! field of an entry thereby becomes a field of the resource.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use weft_model::config_entry::Kind;
use weft_model::decode::shape::{Asked, Tracer};

/// The fields that only the servers set.
const LEFT_OUT: [&str; 4] = ["Legacy", "Progress", "Promotions", "ParsedFromCheck"];

pub(super) fn of(kind: Kind) -> Value {
    let mut schema = at(kind.shape(), &[]);
    if kind == Kind::ServiceIntentions {
        let fields = schema["properties"].as_object_mut().unwrap();
        let name = fields.shift_remove("name").unwrap();
        fields.shift_insert(
            0,
            "destination".to_owned(),
            json!({"type": "object", "properties": {"name": name, "namespace": name}}),
        );
    }
    // The decoder joins these namespaces with the name beside them, so no type has the field.
    for path in ["upstreamConfig/properties/overrides", "listeners/items/properties/services", "services"] {
        if let Some(fields) = schema.pointer_mut(&format!("/properties/{path}/items/properties")) {
            fields["namespace"] = json!({"type": "string"});
        }
    }
    if kind == Kind::ServiceResolver {
        schema["properties"].as_object_mut().unwrap().retain(|field, _| field != "backends" && field != "ports");
    }
    schema
}

fn at(tracer: Tracer, path: &[&'static str]) -> Value {
    let below = |step| at(tracer, &[path, &[step]].concat());
    match tracer(path).unwrap_or_else(|| panic!("the type asks for nothing at {path:?}")) {
        Asked::Plain(schema) => schema,
        Asked::List => json!({"type": "array", "items": below("")}),
        Asked::Map => match below("") {
            any if any["type"].is_null() => json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}),
            values => json!({"type": "object", "additionalProperties": values}),
        },
        Asked::Fields(names) => {
            // The aliases of a field differ in case and underscores only.
            let mut seen = BTreeSet::new();
            let names = names
                .iter()
                .filter(|name| !LEFT_OUT.contains(name) && seen.insert(name.to_lowercase().replace('_', "")));
            json!({"type": "object", "properties": names.map(|name| (camel_case(name), below(name))).collect::<Map<_, _>>()})
        }
    }
}

/// `TLSMinVersion` becomes `tlsMinVersion`, as in Consul's resources.
fn camel_case(name: &str) -> String {
    let capitals = name.bytes().take_while(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()).count();
    let length = if capitals == name.len() || capitals <= 1 { capitals } else { capitals - 1 };
    format!("{}{}", name[..length].to_lowercase(), &name[length..])
}
