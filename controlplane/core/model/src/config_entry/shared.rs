//! Types and validation that several kinds of config entries share.

use crate::catalog::{Expose, MeshGateway};
use crate::faults::Faults;
pub(super) use crate::is_default;
use crate::string_enum::string_enum;
use crate::{re2, regexp};

string_enum! {
    /// Whether a sidecar also accepts connections without mutual TLS.
    pub enum MutualTlsMode {
        Strict = "strict",
        Permissive = "permissive",
    }
}

pub(super) fn validate_mutual_tls_mode(mode: &MutualTlsMode, faults: &mut Faults) {
    if mode.is_unknown() {
        faults.add("MutualTLSMode", format!("must be \"strict\" or \"permissive\", not {mode:?}"));
    }
}

pub(super) fn validate_mesh_gateway(gateway: &MeshGateway, faults: &mut Faults) {
    if gateway.mode.is_unknown() {
        faults.add("MeshGateway.Mode", format!("must be \"none\", \"local\" or \"remote\", not {:?}", gateway.mode));
    }
}

pub(super) fn validate_expose(expose: &Expose, faults: &mut Faults) {
    for (position, path) in expose.paths.iter().enumerate() {
        let place = format!("Expose.Paths[{position}]");
        if !path.path.starts_with('/') {
            faults.add(format!("{place}.Path"), format!("must start with '/', not {:?}", path.path));
        }
        if path.listener_port == 0 {
            faults.add(format!("{place}.ListenerPort"), "must be between 1 and 65535");
        }
        if !matches!(path.protocol.as_str(), "" | "http" | "http2") {
            faults.add(format!("{place}.Protocol"), format!("must be \"http\" or \"http2\", not {:?}", path.protocol));
        }
    }
}

pub(crate) const TLS_VERSIONS: [&str; 6] = ["", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"];

/// The retry conditions that Envoy supports.
const RETRY_ON: [&str; 13] = [
    "5xx",
    "gateway-error",
    "reset",
    "connect-failure",
    "envoy-ratelimited",
    "retriable-4xx",
    "refused-stream",
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
    "reset-before-request",
];

pub(super) fn validate_retry_on(place: &str, reasons: &[String], faults: &mut Faults) {
    for (position, reason) in reasons.iter().enumerate() {
        if !RETRY_ON.contains(&reason.as_str()) {
            faults.add(format!("{place}.RetryOn[{position}]"), not_one_of(reason, &RETRY_ON));
        }
    }
}

/// The error text for a value that is not in a list of known values.
pub(super) fn not_one_of(found: &str, known: &[&str]) -> String {
    let known: Vec<_> = known.iter().filter(|word| !word.is_empty()).copied().collect();
    format!("{found:?} is not one of {}", known.join(", "))
}

/// Checks that all HTTP methods are known and that none is repeated.
pub(super) fn validate_methods(place: &str, methods: &[String], faults: &mut Faults) {
    const KNOWN: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"];
    for (position, method) in methods.iter().enumerate() {
        if !KNOWN.contains(&method.as_str()) {
            faults.add(format!("{place}.Methods[{position}]"), not_one_of(method, &KNOWN));
        }
        if methods[..position].contains(method) {
            faults.add(place, format!("Methods contains {method:?} more than once"));
        }
    }
}

/// Checks a regular expression in a config entry.
pub(super) fn validate_regex(place: &str, expression: &str, faults: &mut Faults) {
    if let Err(error) = regexp::compile(expression) {
        faults.add(place, format!("is not a valid expression: {error}"));
    }
}

/// Refuses line breaks and other control characters, because of which Envoy refuses a whole route table.
pub(super) fn validate_no_controls(place: &str, text: &str, faults: &mut Faults) {
    if text.chars().any(char::is_control) {
        faults.add(place, "cannot contain line breaks and other control characters");
    }
}

/// Checks a regular expression that proxies evaluate. Their library, RE2, supports less than the check of its syntax.
pub(super) fn validate_proxy_regex(place: &str, expression: &str, faults: &mut Faults) {
    if expression.is_empty() {
        return;
    }

    if !regexp::is_small(expression)
        && let Err(error) = regexp::compile(expression)
    {
        faults.add(place, format!("is not a valid expression: {error}"));
    } else if re2::translate(expression).is_none() {
        faults.add(place, format!("is too large or not supported by proxies: {expression:?}"));
    }
}

/// Checks the TLS versions and cipher suites in a config entry.
pub(super) fn validate_tls_versions(place: &str, min: &str, max: &str, suites: &[String], faults: &mut Faults) {
    let rank = |version: &str| TLS_VERSIONS.iter().position(|known| *known == version);
    for (field, version) in [("TLSMinVersion", min), ("TLSMaxVersion", max)] {
        if rank(version).is_none() {
            faults.add(format!("{place}.{field}"), not_one_of(version, &TLS_VERSIONS));
        }
    }

    // The first two values leave the choice to the proxy, so they have no order.
    if let (Some(low), Some(high)) = (rank(min), rank(max))
        && low >= 2
        && high >= 2
        && low > high
    {
        faults.add(place, "TLSMinVersion is higher than TLSMaxVersion");
    }
    if min == "TLSv1_3" && !suites.is_empty() {
        faults.add(format!("{place}.CipherSuites"), "cannot be set when TLSMinVersion is TLSv1_3");
    }
}

/// Checks that a config entry's name is set and contains no wildcard.
pub(super) fn validate_name(name: &str, faults: &mut Faults) {
    if name.is_empty() {
        faults.say_at("Name", "Name is required");
    } else if name.contains('*') {
        faults.add("Name", "cannot contain the wildcard '*'");
    }
}

/// Checks the partition in a config entry. Weft supports only `default`.
pub(super) fn validate_partition(place: &str, partition: &str, faults: &mut Faults) {
    if !matches!(partition, "" | "default") {
        faults.add(format!("{place}.Partition"), format!("{partition:?} is not supported, only \"default\""));
    }
}

/// Checks a percentage that may be missing.
pub(super) fn validate_percent(place: &str, percent: Option<f64>, faults: &mut Faults) {
    if let Some(percent) = percent.filter(|percent| !(0.0..=100.0).contains(percent)) {
        faults.add(place, format!("must be between 0 and 100, not {percent}"));
    }
}

/// Checks `MaxRequestHeadersKB` against the range that Envoy accepts.
pub(super) fn validate_header_size(place: &str, size_kb: Option<u32>, faults: &mut Faults) {
    if let Some(size) = size_kb.filter(|size| !(1..=8192).contains(size)) {
        faults.add(place, format!("must be between 1 and 8192, not {size}"));
    }
}

/// Whether the text is a DNS name, such a name after `*.`, or `*`.
pub(super) fn is_host_pattern(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let mut labels = text.strip_prefix("*.").unwrap_or(text).split('.');
    text == "*" || (text.len() <= 253 && labels.all(|label| !label.is_empty() && label.bytes().all(is_plain)))
}
