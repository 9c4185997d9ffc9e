//! Fields of config entries in their `Meta`, for clients of Consul that know only Consul's fields: the key
//! `weft.Routes[0].Mirror` has the value of this field as JSON.

use serde_json::{Map, Value};

use crate::catalog::is_same_setting;
use crate::decode::DecodeError;

const PREFIX: &str = "weft.";

/// The limits of a path, which comes from strangers and creates an object for each step.
const LENGTH_MAX: usize = 128;
const STEPS_MAX: usize = 16;

/// Sets the fields that the `Meta` of a config entry contains, unless the entry itself has them.
///
/// # Errors
/// A value is not JSON, or its field cannot exist.
pub(super) fn apply(document: &mut Value) -> Result<(), DecodeError> {
    let Some(fields) = document.as_object() else { return Ok(()) };
    let meta = fields.iter().find(|(key, _)| is_same_setting(key, "meta")).and_then(|(_, meta)| meta.as_object());
    let Some(meta) = meta else { return Ok(()) };

    // The pairs are copied, because the loop changes the document.
    let prefixed = meta.iter().filter(|(key, _)| key.starts_with(PREFIX));
    let assignments: Vec<(String, Value)> = prefixed.map(|(key, value)| (key.clone(), value.clone())).collect();

    for (key, text) in assignments {
        if key.len() > LENGTH_MAX || key.split('.').count() > STEPS_MAX {
            let start: String = key.chars().take(LENGTH_MAX).collect();
            return Err(DecodeError::new(format!("Meta {start:?}: the path is too long")));
        }

        let fault = |why: &str| DecodeError::new(format!("Meta {key:?}: {why}"));
        let value = text.as_str().and_then(|text| serde_json::from_str(text).ok());
        let value = value.ok_or_else(|| fault("the value is not JSON in a string"))?;
        set(document, &key[PREFIX.len()..], value).map_err(|why| fault(&why))?;
    }
    Ok(())
}

/// Sets the field at a path such as `Routes[0].Mirror`, unless it has a value.
fn set(mut place: &mut Value, path: &str, value: Value) -> Result<(), String> {
    for step in path.split('.') {
        let (name, positions) = step.split_once('[').unwrap_or((step, ""));
        place = field(place, name).ok_or_else(|| format!("there is no place for {step}"))?;

        for position in positions.split('[').filter(|position| !position.is_empty()) {
            let position = position.strip_suffix(']').and_then(|position| position.parse::<usize>().ok());
            let item = position.and_then(|position| place.get_mut(position));
            place = item.ok_or_else(|| format!("there is no {step}"))?;
        }
    }

    if place.is_null() {
        *place = value;
    }
    Ok(())
}

/// The field of an object, which is created if it does not exist; `None`: the value is not an object.
fn field<'a>(object: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    if object.is_null() {
        *object = Value::Object(Map::new());
    }
    let fields = object.as_object_mut()?;
    let known = fields.keys().find(|key| is_same_setting(key, name)).cloned();
    Some(fields.entry(known.unwrap_or_else(|| name.to_owned())).or_insert(Value::Null))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use crate::config_entry::{ConfigEntry, ServiceRouter};

    fn decode(meta: &Value, destination: &Value) -> Result<ServiceRouter, String> {
        let routes = json!([{ "Destination": destination }]);
        let entry = json!({ "Kind": "service-router", "name": "api", "routes": routes, "meta": meta });
        let entry = ConfigEntry::decode(entry).map_err(|error| error.to_string())?;
        Ok(entry.document::<ServiceRouter>().unwrap().clone())
    }

    use super::*;

    #[test]
    fn fields_in_the_metadata_count_unless_the_entry_has_them() {
        let meta =
            json!({ "weft.Routes[0].Destination.HedgeAfter": "\"1s\"", "weft.Routes[0].Name": "\"a\"", "x": "y" });
        let by_meta = decode(&meta, &json!({})).unwrap();
        let route = &by_meta.routes[0];
        assert_eq!((route.name.as_str(), route.destination.as_ref().unwrap().hedge_after.0.as_secs()), ("a", 1));
        assert_eq!(by_meta.meta.len(), 3);
        let by_field = decode(&meta, &json!({ "hedge_after": "2s" })).unwrap();
        assert_eq!(by_field.routes[0].destination.as_ref().unwrap().hedge_after.0.as_secs(), 2);
    }

    #[test]
    fn errors_name_the_key() {
        for (key, value, expected) in [
            ("weft.Routes[1].Name", "\"a\"", "there is no Routes[1]"),
            ("weft.Routes[0].Name", "a", "the value is not JSON in a string"),
            ("weft.name.x", "1", "there is no place for x"),
        ] {
            let error = decode(&json!({ key: value }), &json!({})).unwrap_err();
            assert_eq!(error, format!("Meta {key:?}: {expected}"));
        }
        for path in [".".repeat(1 << 20), ".a".repeat(20), "a".repeat(200)] {
            let error = decode(&json!({ format!("weft.{path}"): "1" }), &json!({})).unwrap_err();
            assert!(error.ends_with("the path is too long") && error.len() < 200, "{error}");
        }
        assert!(decode(&json!({ "weft.Routes[0].Unknown": "1" }), &json!({})).unwrap_err().contains("Unknown"));
    }
}
