//! The schema of a resource's `spec`, from the schema that its config entry has in the REST API. Kubernetes checks types
//! only: the servers judge the values, and the controller reports their answer in the status.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};
use weft_model::config_entry::Kind;

use crate::testing::repository;

static SCHEMAS: LazyLock<Value> = LazyLock::new(|| {
    let text = std::fs::read_to_string(repository().join("api/src/openapi/components.json")).unwrap();
    serde_json::from_str(&text).unwrap()
});

/// The enums that released definitions check. A further one would refuse resources that clusters have stored.
const CHECKED_ENUMS: [&str; 3] = ["Action", "DefaultAction", "ProxyMode"];

pub(super) fn of(kind: Kind) -> Value {
    let mut schema = structural(&SCHEMAS[format!("{kind:?}")]);
    schema["properties"].as_object_mut().unwrap().shift_remove("kind");

    if kind == Kind::ServiceIntentions {
        let fields = schema["properties"].as_object_mut().unwrap();
        let name = fields.shift_remove("name").unwrap();
        fields.shift_insert(
            0,
            "destination".to_owned(),
            json!({"type": "object", "properties": {"name": name, "namespace": {"type": "string"}}}),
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
        schema["properties"]["subsets"]["additionalProperties"]["properties"]["labels"] = json!({
            "type": "object", "additionalProperties": {"type": "string"},
            "description": "Selects the pods that have all these labels.",
        });
    }
    schema
}

pub(super) fn of_traffic_policy() -> Value {
    let destination = structural(&SCHEMAS["RouteDestination"]);
    let mut retry =
        json!({"type": "object", "description": "Retries, with the fields of a ServiceRouter's destination."});
    for name in ["numRetries", "perTryTimeout", "retryOn", "retryOnStatusCodes", "retryMethods", "retryBackOff"] {
        retry["properties"][name] = destination["properties"][name].clone();
    }

    let string = json!({"type": "string"});
    let target = json!({"type": "object", "required": ["name"], "properties": {"group": string, "kind": string, "name": string}});
    json!({
        "type": "object",
        "description": "Settings for Gateways, or for the rules of routes that name this policy in an ExtensionRef filter.",
        "properties": {
            "targetRefs": {"type": "array", "maxItems": 16, "items": target, "description": "Gateways in this namespace."},
            "fault": structural(&SCHEMAS["RouteFault"]),
            "retry": retry,
            "regexRewrite": structural(&SCHEMAS["RouteRegexRewrite"]),
            "sourceRanges": structural(&SCHEMAS["SourceRanges"]),
            "jwt": structural(&SCHEMAS["JwtRequirement"]),
            "extAuthz": of_ext_authz(),
            "rateLimit": structural(&SCHEMAS["ClientRateLimit"]),
            "grpcWeb": {"type": "boolean", "description": "Translates gRPC-Web for backends with the protocol grpc or http2."},
        },
    })
}

fn of_ext_authz() -> Value {
    let string = json!({"type": "string"});
    let mut rule = json!({"type": "object"});
    for name in ["hosts", "notHosts", "paths", "notPaths", "methods", "notMethods", "withoutHeaders"] {
        rule["properties"][name] = json!({"type": "array", "items": string});
    }

    let mut schema = structural(&SCHEMAS["RouteAuthorization"]);
    let fields = schema["properties"].as_object_mut().unwrap();
    fields.shift_remove("service");
    fields.extend([
        (
            "backendRef".to_owned(),
            json!({
                "type": "object", "required": ["name"], "description": "The Service that decides.",
                "properties": {"name": string, "namespace": string, "port": {"type": "integer"}},
            }),
        ),
        ("grpc".to_owned(), json!({"type": "boolean", "description": "Sends Envoy's gRPC checks."})),
        (
            "rules".to_owned(),
            json!({
                "type": "array", "items": rule,
                "description": "With targetRefs: checks only the requests for which all fields of one rule hold.",
            }),
        ),
    ]);
    schema
}

/// A schema in the form that Kubernetes requires: without references, and with one type for each value.
fn structural(schema: &Value) -> Value {
    let mut result = if schema["anyOf"][1]["type"] == "null" {
        structural(&schema["anyOf"][0])
    } else if let Some(name) = target(schema) {
        let mut named = structural(&SCHEMAS[name]);
        if CHECKED_ENUMS.contains(&name) {
            named["enum"] = SCHEMAS[name]["enum"].clone();
        }
        named
    } else {
        of_type(schema)
    };

    // `kubectl explain` prints the description of a list together with that of its items.
    if let Some(description) = schema["description"].as_str()
        && result["items"]["description"].as_str().is_none_or(|item| !description.ends_with(item))
    {
        result["description"] = description.into();
    }
    result
}

fn of_type(schema: &Value) -> Value {
    let values = &schema["additionalProperties"];
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        None => json!({"x-kubernetes-preserve-unknown-fields": true}),
        Some("array") => json!({"type": "array", "items": structural(&schema["items"])}),
        Some("object") if schema["properties"].is_object() => json!({"type": "object", "properties": fields(schema)}),
        Some("object") if values.is_object() => json!({"type": "object", "additionalProperties": structural(values)}),
        Some("object") => json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}),
        Some("integer") if schema["maximum"] == 65535 => json!({"type": "integer", "minimum": 0, "maximum": 65535}),
        Some("integer") if schema["minimum"] == 0 => json!({"type": "integer", "minimum": 0}),
        Some(other) => json!({"type": other}),
    }
}

/// The fields that the author of a resource sets. The namespace of its entry is that of the resource.
fn fields(schema: &Value) -> Map<String, Value> {
    let is_written =
        |field: &Value| field["readOnly"] != true && !matches!(target(field), Some("Namespace" | "Partition"));
    let written = schema["properties"].as_object().unwrap().iter().filter(|(_, field)| is_written(field));
    written.map(|(name, field)| (camel_case(name), structural(field))).collect()
}

fn target(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// `TLSMinVersion` becomes `tlsMinVersion`, as in Consul's resources.
fn camel_case(name: &str) -> String {
    let capitals = name.bytes().take_while(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()).count();
    let length = if capitals == name.len() || capitals <= 1 { capitals } else { capitals - 1 };
    format!("{}{}", name[..length].to_lowercase(), &name[length..])
}
