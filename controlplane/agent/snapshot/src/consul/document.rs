//! Turns a record into the JSON that a client would write. A record has all fields of its Go struct, also those that are
//! not set. Fields with content stay, so that the decoders refuse those that weft does not know.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use weft_model::Timestamp;
use weft_model::decode::{self, Flavor};
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{self, DEFAULT};

use super::packed::Packed;

pub(super) type Document = Map<String, Value>;

/// Maps whose keys the user has chosen, and structs in which every zero has a meaning.
const VERBATIM: [&str; 12] = [
    "Add",
    "Arguments",
    "Config",
    "Header",
    "LegacyMeta",
    "Limits",
    "Meta",
    "NodeMeta",
    "ServiceMeta",
    "Set",
    "TaggedAddresses",
    "Weights",
];
/// Fields whose zero differs from their default.
const ZERO_IS_SET: [&str; 7] = [
    "BaseEjectionTime",
    "CleanupDeadServers",
    "EnforcingConsecutive5xx",
    "LastContactThreshold",
    "MaxEjectionPercent",
    "MaxTrailingLogs",
    "ServerStabilizationTime",
];
/// Times, which become nanoseconds since the Unix epoch.
const TIMES: [&str; 10] = [
    "CreateTime",
    "CreatedAt",
    "ExpirationTime",
    "LastTransitionTime",
    "LegacyCreateTime",
    "LegacyUpdateTime",
    "NotAfter",
    "NotBefore",
    "RotatedOutAt",
    "UpdatedAt",
];
const COMPUTED: [&str; 4] = ["CreateIndex", "Hash", "LocallyRegisteredAsSidecar", "ModifyIndex"];

/// The fields that are set in a record without a namespace.
pub(super) fn of(record: &Packed) -> Result<Document, String> {
    match namespace(record)? {
        DEFAULT => Ok(in_namespace(record)?.1),
        other => Err(format!("Namespace is {other:?}, but weft has no namespaces for this data")),
    }
}

/// The namespace of a record, and its other fields that are set.
pub(super) fn in_namespace(record: &Packed) -> Result<(&str, Document), String> {
    let Packed::Map(fields) = record else { return Err("the record is not a map".to_owned()) };
    let own = namespace(record)?;
    let mut document = set_fields(fields)?;
    document.shift_remove("Namespace");
    // In another namespace, a reference without this field would inherit that one.
    if own == DEFAULT {
        document.iter_mut().for_each(|(name, value)| drop_default(name, value));
    }
    Ok((own, document))
}

fn drop_default(name: &str, value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| drop_default(name, item)),
        Value::Object(fields) if !VERBATIM.contains(&name) => {
            fields.retain(|name, value| name != "Namespace" || *value != DEFAULT);
            fields.iter_mut().for_each(|(name, value)| drop_default(name, value));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {}
    }
}

/// The namespace of a record in the default partition. Only the intentions for all destinations have `*`.
pub(super) fn namespace(record: &Packed) -> Result<&str, String> {
    check_partition(record)?;
    let own = if record.get("Namespace").is_zero() { DEFAULT } else { text(record.get("Namespace"))? };
    if own != WILDCARD || record.text("Name") != WILDCARD {
        namespace::check(own).map_err(|why| format!("Namespace: {why}"))?;
    }
    Ok(own)
}

/// Refuses an object that would replace its namesake in the default partition.
pub(super) fn check_partition(record: &Packed) -> Result<(), String> {
    match record.get("Partition").bytes() {
        b"" | b"default" => Ok(()),
        _ => Err(format!("Partition is {:?}, but weft has only \"default\"", record.text("Partition"))),
    }
}

/// The name or ID in a field, after the namespace of the record unless that is `default`.
pub(super) fn full_name(record: &Packed, field: &str) -> String {
    namespace::join(&record.text("Namespace"), &record.text(field))
}

pub(super) fn decode<T: DeserializeOwned>(document: Document) -> Result<T, String> {
    decode::from_value(document.into(), Flavor::Body).map_err(|error| error.faults().to_string())
}

/// Removes one of the [`TIMES`].
pub(super) fn take_time(document: &mut Document, name: &str) -> Option<Timestamp> {
    document.remove(name)?.as_i64().map(Timestamp)
}

/// Converts the fields of a record to JSON, leaving out those that are unset or computed.
fn set_fields(fields: &[(Packed, Packed)]) -> Result<Document, String> {
    let mut document = Document::new();
    for (key, value) in fields {
        let name = text(key)?;
        let is_unset = value.is_zero() && !ZERO_IS_SET.contains(&name);
        if is_unset || COMPUTED.contains(&name) || (name == "Partition" && value.bytes() == b"default") {
            continue;
        }

        let converted = if TIMES.contains(&name) {
            nanoseconds(value.bytes()).map(Value::from)
        } else if name == "InlineBytes" {
            Ok(STANDARD.encode(value.bytes()).into())
        } else if VERBATIM.contains(&name) && matches!(value, Packed::Map(_)) {
            json(value, all_fields)
        } else {
            json(value, set_fields)
        };
        document.insert(name.to_owned(), converted.map_err(|why| format!("{name}: {why}"))?);
    }

    // The default of this field is true.
    if document.contains_key("H2PING") {
        document.entry("H2PingUseTLS").or_insert(false.into());
    }
    Ok(document)
}

fn all_fields(fields: &[(Packed, Packed)]) -> Result<Document, String> {
    fields.iter().map(|(key, value)| Ok((text(key)?.to_owned(), json(value, all_fields)?))).collect()
}

type ConvertMap = fn(&[(Packed, Packed)]) -> Result<Document, String>;

fn json(value: &Packed, convert_map: ConvertMap) -> Result<Value, String> {
    Ok(match value {
        Packed::Nil => Value::Null,
        Packed::Bool(value) => (*value).into(),
        Packed::Number(number) => number.clone().into(),
        Packed::Bytes(_) => text(value)?.into(),
        Packed::List(items) => items.iter().map(|item| json(item, convert_map)).collect::<Result<_, _>>()?,
        Packed::Map(fields) => convert_map(fields)?.into(),
    })
}

pub(super) fn text(value: &Packed) -> Result<&str, String> {
    let Packed::Bytes(bytes) = value else { return Err("expected a string".to_owned()) };
    str::from_utf8(bytes).map_err(|_| "the text is not UTF-8".to_owned())
}

/// Reads Go's binary form of a time: a version, the seconds since the year 1 in UTC, nanoseconds and the time zone. `None`
/// is Go's zero time.
fn nanoseconds(bytes: &[u8]) -> Result<Option<i64>, String> {
    const YEAR_1970: i64 = 62_135_596_800;
    const FAULT: &str = "expected a time in Go's binary form";
    let [1 | 2, rest @ ..] = bytes else { return Err(FAULT.to_owned()) };
    let (seconds, rest) = rest.split_first_chunk().ok_or(FAULT)?;
    let seconds = i64::from_be_bytes(*seconds);
    let nanos = u32::from_be_bytes(*rest.first_chunk().ok_or(FAULT)?);
    let time = seconds.saturating_sub(YEAR_1970).saturating_mul(1_000_000_000).saturating_add(nanos.into());
    Ok((seconds != 0).then_some(time.max(0)))
}
