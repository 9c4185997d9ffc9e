//! Functions that each read one configuration value. They return the value, or an error that says what was expected.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value};
use weft_host::access::DownPolicy;
use weft_model::GoDuration;
use weft_model::catalog::Meta;
use weft_model::config_entry::CollectorAddress;
use weft_model::decode;
use weft_model::intention::DefaultPolicy;
use weft_model::secret::Secret;

use super::{Port, secret_file, sockaddr};
use crate::join_secret::JoinSecret;

pub(super) fn text(value: &Value) -> Result<String, String> {
    let digits = decode::text_of_number(value);
    let text = digits.as_ref().unwrap_or(value).as_str().ok_or_else(|| expected("a string", value))?;
    // No name, path or address contains a NUL character, and C functions would cut the string there.
    if text.contains('\0') { Err("contains a NUL character".to_owned()) } else { Ok(text.to_owned()) }
}

/// Reads a boolean. It may also be a string, because files generated from variables quote all values.
pub(super) fn boolean(value: &Value) -> Result<bool, String> {
    let meant = decode::boolean(value);
    meant.as_ref().unwrap_or(value).as_bool().ok_or_else(|| expected("true or false", value))
}

/// Reads a whole number. It may also be a string, because files generated from variables quote all values.
pub(super) fn integer(value: &Value) -> Result<i64, String> {
    let meant = decode::whole_number(value);
    let value = meant.as_ref().unwrap_or(value);
    // JSON may write a whole number as 8500.0.
    let whole = |number: &f64| number.fract() == 0.0 && number.abs() < 9e15;
    #[allow(clippy::cast_possible_truncation)] // it is below 2^53
    let written = || value.as_f64().filter(whole).map(|number| number as i64);
    value.as_i64().or_else(written).ok_or_else(|| expected("a whole number", value))
}

pub(super) fn count(value: &Value) -> Result<usize, String> {
    usize::try_from(integer(value)?).map_err(|_| format!("expected a non-negative whole number, found {value}"))
}

/// Reads a limit. As in Consul, 0 and negative numbers mean that there is none.
pub(super) fn limit(value: &Value) -> Result<usize, String> {
    match usize::try_from(integer(value)?) {
        Ok(0) | Err(_) => Ok(usize::MAX),
        Ok(limit) => Ok(limit),
    }
}

/// Reads a number of requests per second. 0 and negative numbers mean that there is no limit.
pub(super) fn rate(value: &Value) -> Result<Option<f64>, String> {
    let rate = value.as_f64().or_else(|| value.as_str()?.parse().ok()).filter(|rate| rate.is_finite());
    let rate = rate.ok_or_else(|| expected("a number of requests per second", value))?;
    Ok((rate > 0.0).then_some(rate))
}

/// Reads a duration in Go's syntax: `10s`, `200ms`.
pub(super) fn duration(value: &Value) -> Result<Duration, String> {
    let written = value.as_str().ok_or_else(|| expected("a duration in quotes, like \"10s\"", value))?;
    match GoDuration::parse(written.trim()) {
        Ok(duration) => Ok(duration.0),
        Err(_) => Err(format!("{written:?} is not a duration: expected a form like 10s or 200ms")),
    }
}

/// Replaces the default of a setting in `place` with the configured one, unless that is invalid.
pub(super) fn into<T>(place: &mut T, value: Result<T, String>) -> Result<(), String> {
    *place = value?;
    Ok(())
}

/// Reads an address of the form `HOST:PORT`, or an empty string.
pub(super) fn host_port(value: &Value) -> Result<String, String> {
    let written = text(value)?;
    let port = written.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
    if written.is_empty() || matches!(port, Some(Ok(1..))) {
        Ok(written)
    } else {
        Err(format!("expected HOST:PORT, found {written:?}"))
    }
}

/// Reads an address of the form `HOST:PORT` or `unix:///PATH`, or an empty string.
pub(super) fn host_port_or_socket(value: &Value) -> Result<String, String> {
    let written = text(value)?;
    if written.starts_with("unix:///") { Ok(written) } else { host_port(value) }
}

/// Reads the address of an OpenTelemetry collector, and returns it as `HOST:PORT`.
pub(super) fn collector(value: &Value) -> Result<String, String> {
    Ok(text(value)?.parse::<CollectorAddress>()?.to_string())
}

/// Reads a percentage, which may also be a string.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // from 0 to a million
pub(super) fn percent_as_millionths(value: &Value) -> Result<u32, String> {
    let percent =
        value.as_f64().or_else(|| value.as_str()?.parse().ok()).filter(|percent| (0.0..=100.0).contains(percent));
    Ok((percent.ok_or_else(|| expected("a percentage from 0 to 100", value))? * 10_000.0).round() as u32)
}

/// Reads a whole number that is not negative.
pub(super) fn number<T: TryFrom<i64>>(value: &Value) -> Result<T, String> {
    T::try_from(integer(value)?).map_err(|_| format!("{value} is negative or too large"))
}

/// Reads a port: `-1` disables the listener, 0 takes any free port unless `exposure` closes the listener.
pub(super) fn port(value: &Value) -> Result<Port, String> {
    let number = integer(value)?;
    if number < 0 {
        return Ok(Port::Off);
    }
    port_number(value).map(Port::At)
}

pub(super) fn port_number(value: &Value) -> Result<u16, String> {
    u16::try_from(integer(value)?).map_err(|_| format!("{value} is not a port: expected 0 to 65535"))
}

/// Reads one IP address, or a go-sockaddr template that expands to one.
pub(super) fn address(value: &Value) -> Result<IpAddr, String> {
    match addresses(value)?[..] {
        [address] => Ok(address),
        _ => Err(format!("{value}: expected one IP address, found several")),
    }
}

/// Reads IP addresses and go-sockaddr templates: separated by spaces, as in Consul, or a list.
pub(super) fn addresses(value: &Value) -> Result<Vec<IpAddr>, String> {
    let mut found = Vec::new();
    for written in texts(value)? {
        for word in sockaddr::expand(&written).map_err(|error| error.to_string())?.split_whitespace() {
            found.push(ip(word)?);
        }
    }
    if found.is_empty() { Err(expected("an IP address", value)) } else { Ok(distinct(found)) }
}

pub(super) fn ip(written: &str) -> Result<IpAddr, String> {
    if written == "localhost" {
        return Ok(IpAddr::from([127, 0, 0, 1]));
    }
    let bare = written.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(written);
    let hint = match written {
        _ if written.contains(',') => ": separate addresses with spaces",
        _ if written.starts_with("unix://") => ": only addresses.http can be a Unix socket",
        _ => "",
    };
    bare.parse().map_err(|_| format!("{written:?} is not an IP address{hint}"))
}

/// Removes duplicate IP addresses, and addresses that an unspecified address covers: `0.0.0.0` covers IPv4, `::` covers
/// both families.
pub(super) fn distinct(addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    let is_covered = |address: &IpAddr| {
        let covers = |wildcard: &IpAddr| {
            wildcard.is_unspecified() && wildcard != address && (wildcard.is_ipv6() || address.is_ipv4())
        };
        addresses.iter().any(covers)
    };
    let mut left = Vec::new();
    for address in addresses.iter().filter(|address| !is_covered(address)) {
        if !left.contains(address) {
            left.push(*address);
        }
    }
    left
}

pub(super) fn level(value: &Value) -> Result<tracing::Level, String> {
    let written = text(value)?;
    match written.trim().to_ascii_lowercase().as_str() {
        "trace" => Ok(tracing::Level::TRACE),
        "debug" => Ok(tracing::Level::DEBUG),
        "info" => Ok(tracing::Level::INFO),
        "warn" | "warning" => Ok(tracing::Level::WARN),
        "err" | "error" => Ok(tracing::Level::ERROR),
        _ => Err(format!("{written:?} is not one of trace, debug, info, warn, error")),
    }
}

pub(super) fn policy(value: &Value) -> Result<DefaultPolicy, String> {
    match text(value)?.trim() {
        "allow" => Ok(DefaultPolicy::Allow),
        "deny" => Ok(DefaultPolicy::Deny),
        other => Err(format!("{other:?} is neither \"allow\" nor \"deny\"")),
    }
}

pub(super) fn map(value: &Value) -> Result<Map<String, Value>, String> {
    match value {
        Value::Object(map) => Ok(map.clone()),
        // HCL writes a block as a list of one.
        Value::Array(items) if items.len() == 1 => map(&items[0]),
        Value::Array(_) | Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            Err(expected("a block", value))
        }
    }
}

pub(super) fn texts(value: &Value) -> Result<Vec<String>, String> {
    match value.as_array() {
        Some(items) => items.iter().map(text).collect(),
        None => text(value).map(|text| vec![text]),
    }
}

pub(super) fn pairs(value: &Value) -> Result<Meta, String> {
    map(value)?.iter().map(|(key, value)| Ok((key.clone(), text(value)?))).collect()
}

/// Consul's `prefix_filter`: prefixes of metric names, each with `+` (allow) or `-` (block).
pub(super) fn filters(value: &Value) -> Result<Vec<(String, bool)>, String> {
    let filter = |rule: String| match rule.split_at_checked(1) {
        Some(("+", beginning)) => Ok((beginning.to_owned(), true)),
        Some(("-", beginning)) => Ok((beginning.to_owned(), false)),
        Some(_) | None => Err(format!("{rule:?} must begin with + or -")),
    };
    texts(value)?.into_iter().map(filter).collect()
}

/// Reads the secret ID of an ACL token. Errors do not contain it.
pub(super) fn secret(value: &Value) -> Result<Secret, String> {
    Ok(value.as_str().ok_or("expected a string")?.into())
}

pub(super) fn down_policy(value: &Value) -> Result<DownPolicy, String> {
    match text(value)?.trim() {
        "allow" => Ok(DownPolicy::Allow),
        "deny" => Ok(DownPolicy::Deny),
        "extend-cache" | "async-cache" => Ok(DownPolicy::ExtendCache),
        other => Err(format!("{other:?} is none of \"allow\", \"deny\", \"extend-cache\", \"async-cache\"")),
    }
}

/// Reads join secrets, one per line. Errors do not contain them.
pub(super) fn join_secrets(value: &Value) -> Result<Secret, String> {
    let text = value.as_str().ok_or("expected a string")?;
    JoinSecret::read_all(text).map_err(|error| error.to_string())?;
    Ok(text.into())
}

/// Reads the join secrets from a file.
pub(super) fn join_secret_file(value: &Value) -> Result<Secret, String> {
    let file = path(value)?;
    let secrets = secret_file::read(Path::new(&file)).and_then(|text| {
        JoinSecret::read_all(&text).map_err(|error| error.to_string())?;
        Ok(Secret::from(text.as_str()))
    });
    secrets.map_err(|fault| format!("{file}: {fault}"))
}

/// Refuses the value `true` of a configuration key, with `reason` as the error.
pub(super) fn only_off(value: &Value, reason: &str) -> Result<(), String> {
    if boolean(value)? { Err(reason.to_owned()) } else { Ok(()) }
}

/// The error for a value of another type. Blocks are not repeated, because they may contain secrets.
fn expected(wanted: &str, value: &Value) -> String {
    match value.as_array() {
        Some(items) if items.iter().any(|item| item.is_object() || item.is_array()) => {
            format!("expected {wanted}, found a list of {}", items.len())
        }
        None if value.is_object() => format!("expected {wanted}, found a block"),
        Some(_) | None => format!("expected {wanted}, found {value}"),
    }
}

/// The path of a file or a folder.
pub(super) fn path(value: &Value) -> Result<String, String> {
    let path = text(value)?;
    weft_model::file_path::check(&path).map_err(|error| error.to_string())?;
    Ok(path)
}
