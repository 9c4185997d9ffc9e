//! Turns a record into the JSON that a client would write. A record has all fields of its Go struct, also those that are
//! not set. Fields with content stay, so that the decoders refuse those that weft does not know.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use weft_model::Timestamp;
use weft_model::decode::{self, Flavor};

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
const TENANCY: [&str; 2] = ["Namespace", "Partition"];

/// The fields of a record that are set.
pub(super) fn of(record: &Packed) -> Result<Document, String> {
    check_tenancy(record)?;
    if let Packed::Map(fields) = record { set_fields(fields) } else { Err("the record is not a map".to_owned()) }
}

/// Refuses an object of Consul Enterprise that would replace its namesake in the default namespace.
pub(super) fn check_tenancy(record: &Packed) -> Result<(), String> {
    match TENANCY.iter().find(|field| !matches!(record.get(field).bytes(), b"" | b"default")) {
        Some(field) => Err(format!("{field} is {:?}, but weft has only \"default\"", record.text(field))),
        None => Ok(()),
    }
}

pub(super) fn decode<T: DeserializeOwned>(document: Document) -> Result<T, String> {
    decode::from_value(document.into(), Flavor::Body).map_err(|error| error.faults().to_string())
}

/// Removes one of the [`TIMES`].
pub(super) fn take_time(document: &mut Document, name: &str) -> Option<Timestamp> {
    document.remove(name)?.as_i64().map(Timestamp)
}

fn set_fields(fields: &[(Packed, Packed)]) -> Result<Document, String> {
    let mut document = Document::new();
    for (key, value) in fields {
        let name = text(key)?;
        let is_unset = value.is_zero() && !ZERO_IS_SET.contains(&name);
        if is_unset || COMPUTED.contains(&name) || (TENANCY.contains(&name) && value.bytes() == b"default") {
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
    let (seconds, nanos) = (i64::from_be_bytes(*seconds), u32::from_be_bytes(*rest.first_chunk().ok_or(FAULT)?));
    let time = seconds.saturating_sub(YEAR_1970).saturating_mul(1_000_000_000).saturating_add(nanos.into());
    Ok((seconds != 0).then_some(time.max(0)))
}
