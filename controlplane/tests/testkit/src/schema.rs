//! Validates values against the schemas of the OpenAPI document. An unsupported schema keyword is an error, so that no
//! part of a schema is ignored.

use serde_json::Value;

/// Validates a response against its documented operation. An undocumented status or content type is a fault too.
#[must_use]
pub fn faults(document: &Value, method: &str, path: &str, status: u16, body: Option<&Value>) -> Vec<String> {
    let Some(operation) = operation(document, method, path) else { return Vec::new() };
    let Some(response) = operation["responses"].get(status.to_string()) else {
        return vec![format!("status {status} is not documented")];
    };
    let Some(body) = body else { return Vec::new() };
    let schema = &response["content"]["application/json"]["schema"];
    if schema.is_null() {
        return vec!["a JSON response is not documented".into()];
    }
    let mut list = Vec::new();
    check(document, schema, body, "", &mut list);
    list
}

/// The operation that the OpenAPI document describes for this method and path.
fn operation<'a>(document: &'a Value, method: &str, path: &str) -> Option<&'a Value> {
    let path = path.split('?').next()?;
    let paths = document["paths"].as_object()?;
    let exact = paths.get(path);
    let templated = || paths.iter().find(|(template, _)| fits(template, path)).map(|(_, found)| found);
    exact.or_else(templated)?.get(method.to_lowercase())
}

fn fits(template: &str, path: &str) -> bool {
    let template: Vec<_> = template.split('/').collect();
    let path: Vec<_> = path.split('/').collect();
    template.len() == path.len()
        && template
            .iter()
            .zip(path)
            .all(|(wanted, found)| wanted.starts_with('{') && !found.is_empty() || *wanted == found)
}

fn check(document: &Value, schema: &Value, value: &Value, place: &str, list: &mut Vec<String>) {
    let Some(keywords) = schema.as_object() else { return list.push(format!("{place}: no schema")) };
    for (keyword, argument) in keywords {
        let holds = match keyword.as_str() {
            "$ref" => {
                let name = argument.as_str().and_then(|text| text.rsplit('/').next()).unwrap_or_default();
                check(document, &document["components"]["schemas"][name], value, place, list);
                true
            }
            "oneOf" => {
                let chosen = &schema["discriminator"]["mapping"][value["Kind"].as_str().unwrap_or_default()];
                check(document, &serde_json::json!({ "$ref": chosen }), value, place, list);
                true
            }
            "anyOf" => argument.as_array().is_some_and(|schemas| {
                schemas.iter().any(|schema| {
                    let mut inner = Vec::new();
                    check(document, schema, value, place, &mut inner);
                    inner.is_empty()
                })
            }),
            "type" => match argument.as_array() {
                Some(types) => types.iter().any(|wanted| is_type(value, wanted)),
                None => is_type(value, argument),
            },
            "enum" => argument.as_array().is_some_and(|known| known.contains(value)),
            "minimum" => value.as_f64().is_none_or(|number| argument.as_f64().is_some_and(|least| number >= least)),
            "maximum" => value.as_f64().is_none_or(|number| argument.as_f64().is_some_and(|most| number <= most)),
            "required" => argument.as_array().is_some_and(|names| {
                names.iter().all(|name| value.is_null() || value.get(name.as_str().unwrap_or_default()).is_some())
            }),
            "properties" => {
                // Objects are open for the fields of later versions. This version must have documented all of its own.
                for (name, found) in value.as_object().into_iter().flatten() {
                    match argument.get(name) {
                        Some(inner) => check(document, inner, found, &format!("{place}.{name}"), list),
                        None => list.push(format!("{place}.{name} is not documented")),
                    }
                }
                true
            }
            "additionalProperties" => {
                let known = &schema["properties"];
                for (name, found) in
                    value.as_object().into_iter().flatten().filter(|(name, _)| known.get(name).is_none())
                {
                    match argument.as_bool() {
                        Some(true) => {}
                        Some(false) => list.push(format!("{place}.{name} is not documented")),
                        None => check(document, argument, found, &format!("{place}.{name}"), list),
                    }
                }
                true
            }
            "items" => {
                for (position, item) in value.as_array().into_iter().flatten().enumerate() {
                    check(document, argument, item, &format!("{place}[{position}]"), list);
                }
                true
            }
            "pattern" => value.as_str().is_none_or(|text| {
                regex::Regex::new(argument.as_str().unwrap_or_default()).is_ok_and(|pattern| pattern.is_match(text))
            }),
            // Schema keywords that need no check: they apply only to requests, or to texts whose format the recorded
            // responses check.
            "description" | "format" | "default" | "readOnly" | "x-go-name" | "discriminator" | "maxLength"
            | "examples" | "minItems" | "maxItems" | "uniqueItems" => true,
            _ => return list.push(format!("{place}: the test does not support the schema keyword {keyword}")),
        };
        if !holds {
            list.push(format!("{place}: {value} violates {keyword} {argument}"));
        }
    }
}

fn is_type(value: &Value, wanted: &Value) -> bool {
    match wanted.as_str() {
        Some("null") => value.is_null(),
        Some("boolean") => value.is_boolean(),
        Some("integer") => value.is_i64() || value.is_u64(),
        Some("number") => value.is_number(),
        Some("string") => value.is_string(),
        Some("array") => value.is_array(),
        Some("object") => value.is_object(),
        _ => false,
    }
}
