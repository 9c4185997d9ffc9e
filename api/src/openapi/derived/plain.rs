//! Rewrites derived schemas into the plain forms that generators of clients understand.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Value, json};

use super::{Schemas, fields, fields_mut, reference, take, target};

/// A link of rustdoc, with its text.
static LINK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\[([^\]]+)\]\([^)]*\)|\[(`[^\]]+`)\]").unwrap());

/// A name of several words. A single word may as well be a value.
static SNAKE_CASE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"`([a-z]+_\w+)`").unwrap());

/// The fields that use all 64 bits. Other numbers get signed formats, because many generators know no others.
const UNSIGNED: [&str; 3] = ["Flags", "SerialNumber", "LTime"];

/// The types that do not tell what a field means.
const GENERAL: [&str; 4] = ["AnyObject", "Duration", "Pairs", "Timestamp"];

/// Simplifies a schema whose inner schemas are simple already.
pub(super) fn simplify(schema: &mut Value) {
    if *schema == true {
        *schema = json!({});
    }
    if let Some(text) = schema["description"].as_str() {
        schema["description"] = description(text).into();
    }
    use_json_names(schema);

    if is_zero(&schema["default"]) {
        take(schema, "default");
    }
    if let Some(only) = take(schema, "const") {
        schema["enum"] = json!([only]);
    }
    if schema["prefixItems"].is_array() {
        schema["items"] = json!({});
    }

    if let Some(format) = schema["format"].as_str().filter(|format| format.contains("int")) {
        let is_small = ["uint8", "uint16", "int32"].contains(&format);
        schema["format"] = json!(if is_small { "int32" } else { "int64" });
    }
    for (key, field) in fields_mut(schema) {
        if UNSIGNED.contains(&key.as_str()) && field["format"] == "int64" {
            field["format"] = "uint64".into();
        }
    }

    if let Some(Value::Array(variants)) = take(schema, "oneOf") {
        variants.iter().for_each(|variant| add_variant(schema, variant));
    }
    if let Some(Value::Array(choices)) = take(schema, "anyOf") {
        let flat = |choice: Value| choice["anyOf"].as_array().cloned().unwrap_or_else(|| vec![choice]);
        schema["anyOf"] = choices.into_iter().flat_map(flat).collect();
    }
}

/// The first paragraph of a doc comment, without the notation of Rust.
fn description(comment: &str) -> String {
    let paragraph = comment.split("\n\n").next().unwrap().replace('\n', " ");
    let text = LINK.replace_all(&paragraph, "$1$2").replace(". `None`", ". No value").replace("`None`", "no value");
    text.strip_prefix("no value").map_or_else(|| text.clone(), |rest| format!("No value{rest}"))
}

/// Replaces the Rust names of an object's fields in its descriptions, and in those of its fields.
fn use_json_names(schema: &mut Value) {
    let keys = Vec::from_iter(fields(schema).map(|(key, _)| key.clone()));
    let json_name = |found: &Captures<'_>| {
        let key = keys.iter().find(|key| key.eq_ignore_ascii_case(&found[1].replace('_', "")));
        format!("`{}`", key.map_or(&found[1], String::as_str))
    };
    let rename = |described: &mut Value| {
        if let Some(Value::String(text)) = described.get_mut("description") {
            *text = SNAKE_CASE.replace_all(text, &json_name).into_owned();
        }
    };

    rename(schema);
    fields_mut(schema).for_each(|(_, field)| rename(field));
}

/// Whether a default goes without saying. Generated clients would send it, or require the field.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Object(_) => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => ["", "0s", "00000000-0000-0000-0000-000000000000"].contains(&text.as_str()),
        Value::Array(items) => items.iter().all(is_zero),
    }
}

/// Adds a variant of an enum: a string to the list of values, and the fields of an object as optional ones.
fn add_variant(schema: &mut Value, variant: &Value) {
    assert!(schema["type"].is_null() || schema["type"] == variant["type"], "an enum mixes types: {variant}");
    schema["type"] = variant["type"].clone();

    if let Some(values) = variant["enum"].as_array() {
        let known = schema["enum"].as_array().into_iter().flatten();
        schema["enum"] = known.chain(values).cloned().collect();

        if let Some(text) = schema["description"].as_str()
            && let Some(meaning) = variant["description"].as_str()
        {
            schema["description"] = format!("{text} `{}`: {meaning}", values[0]).into();
        }
    }

    let of_enum = schema["description"].clone();
    for (key, field) in fields(variant) {
        let known = &mut schema["properties"][key];
        if known.is_null() {
            *known = field.clone();

            // The comment of a variant describes its content, and that of the enum its tag.
            let comment = if field["enum"].is_array() { &of_enum } else { &variant["description"] };
            if known["description"].is_null() && comment.is_string() {
                known["description"] = comment.clone();
            }
        } else {
            add_variant(known, field);
        }
    }
}

pub(super) fn drop_null(schema: &mut Value) {
    if schema["type"][1] == "null" {
        schema["type"] = schema["type"][0].take();
    }
    if schema["anyOf"][1]["type"] == "null" {
        let choices = take(schema, "anyOf").unwrap();
        schema.as_object_mut().unwrap().extend(choices[0].as_object().unwrap().clone());
    }
}

/// Gives the structs in the variants of enums their own names.
pub(super) fn name_inner_objects(schemas: &mut Schemas) {
    let mut named = Schemas::new();
    for (outer, schema) in schemas.iter_mut() {
        for (key, field) in fields_mut(schema).filter(|(_, field)| field["properties"].is_object()) {
            let name = format!("{outer}{key}");
            let inner = std::mem::replace(field, reference(&name));
            named.insert(name, inner);
        }
    }
    schemas.extend(named);
}

/// Gives the two usual kinds of maps a name. Generators would make a class for each such field, with a name that another
/// schema may have.
pub(super) fn name_maps(schemas: &mut Schemas) {
    for (name, values, description) in [
        ("Pairs", json!({"type": "string"}), "A map of strings."),
        ("AnyObject", json!(true), "An object with any keys and values."),
    ] {
        for (_, field) in schemas.values_mut().flat_map(fields_mut) {
            if field["type"] == "object" && field["additionalProperties"] == values {
                take(field, "type");
                take(field, "additionalProperties");
                field["$ref"] = reference(name)["$ref"].take();
            }
        }
        schemas
            .insert(name.into(), json!({"description": description, "type": "object", "additionalProperties": values}));
    }
}

/// Gives each field without a comment the description of its type, because generators do not follow references for it.
pub(super) fn describe_by_types(schemas: &mut Schemas) {
    let types = schemas.clone();
    let of_type = |schema: &Value| {
        let name = target(schema).or(target(&schema["anyOf"][0])).filter(|name| !GENERAL.contains(name))?;
        types[name]["description"].as_str()
    };

    for (_, field) in schemas.values_mut().flat_map(fields_mut).filter(|(_, field)| field["description"].is_null()) {
        if let Some(text) = of_type(field) {
            field["description"] = text.into();
        } else if let Some(text) = of_type(&field["items"]) {
            field["description"] = format!("Each item: {text}").into();
        }
    }
}
