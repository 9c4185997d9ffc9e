//! Changes of the headers of requests or responses, and the checks that Envoy applies to them. Envoy refuses a whole
//! route table because of one invalid header.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::faults::Faults;

/// Changes of the headers of requests or responses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderModifiers {
    /// Headers to append to those of the same name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub add: BTreeMap<String, String>,
    /// Headers that replace those of the same name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, String>,
    /// The names of the headers to remove.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
}

/// Envoy's commands in header values that take no argument. `ENVIRONMENT` is not supported: it would show the variables
/// of the caller's proxy, such as its ACL token, to the service.
const PLAIN: &str = "\
    ACCESS_LOG_TYPE BYTES_RECEIVED BYTES_RETRANSMITTED BYTES_SENT CONNECTION_ID CONNECTION_TERMINATION_DETAILS \
    CUSTOM_FLAGS DOWNSTREAM_DIRECT_LOCAL_ADDRESS DOWNSTREAM_DIRECT_LOCAL_ADDRESS_WITHOUT_PORT \
    DOWNSTREAM_DIRECT_LOCAL_PORT DOWNSTREAM_DIRECT_REMOTE_ADDRESS DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT \
    DOWNSTREAM_DIRECT_REMOTE_PORT DOWNSTREAM_HANDSHAKE_DURATION DOWNSTREAM_HEADER_BYTES_RECEIVED \
    DOWNSTREAM_HEADER_BYTES_SENT DOWNSTREAM_LOCAL_ADDRESS DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT \
    DOWNSTREAM_LOCAL_DNS_SAN DOWNSTREAM_LOCAL_EMAIL_SAN DOWNSTREAM_LOCAL_IP_SAN DOWNSTREAM_LOCAL_OTHERNAME_SAN \
    DOWNSTREAM_LOCAL_PORT DOWNSTREAM_LOCAL_SUBJECT DOWNSTREAM_LOCAL_URI_SAN DOWNSTREAM_PEER_CERT \
    DOWNSTREAM_PEER_CHAIN_FINGERPRINTS_1 DOWNSTREAM_PEER_CHAIN_FINGERPRINTS_256 DOWNSTREAM_PEER_CHAIN_SERIALS \
    DOWNSTREAM_PEER_DNS_SAN DOWNSTREAM_PEER_EMAIL_SAN DOWNSTREAM_PEER_FINGERPRINT_1 \
    DOWNSTREAM_PEER_FINGERPRINT_256 DOWNSTREAM_PEER_IP_SAN DOWNSTREAM_PEER_ISSUER DOWNSTREAM_PEER_OTHERNAME_SAN \
    DOWNSTREAM_PEER_SERIAL DOWNSTREAM_PEER_SUBJECT DOWNSTREAM_PEER_URI_SAN DOWNSTREAM_REMOTE_ADDRESS \
    DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT DOWNSTREAM_REMOTE_PORT DOWNSTREAM_TLS_CIPHER \
    DOWNSTREAM_TLS_SESSION_ID DOWNSTREAM_TLS_VERSION DOWNSTREAM_TRANSPORT_FAILURE_REASON \
    DOWNSTREAM_WIRE_BYTES_RECEIVED DOWNSTREAM_WIRE_BYTES_SENT DURATION FILTER_CHAIN_NAME GRPC_STATUS \
    GRPC_STATUS_NUMBER HOSTNAME LOCAL_REPLY_BODY PACKETS_RETRANSMITTED PATH PROTOCOL QUERY_PARAMS \
    REQUESTED_SERVER_NAME REQUEST_DURATION REQUEST_HEADERS_BYTES REQUEST_TX_DURATION RESPONSE_CODE \
    RESPONSE_CODE_DETAILS RESPONSE_DURATION RESPONSE_FLAGS RESPONSE_FLAGS_LONG RESPONSE_HEADERS_BYTES \
    RESPONSE_TRAILERS_BYTES RESPONSE_TX_DURATION ROUNDTRIP_DURATION ROUTE_NAME STREAM_ID TLS_JA3_FINGERPRINT \
    TLS_JA4_FINGERPRINT TRACE_ID UNIQUE_ID UPSTREAM_CLUSTER UPSTREAM_CLUSTER_RAW UPSTREAM_CONNECTION_ID \
    UPSTREAM_CONNECTION_POOL_READY_DURATION UPSTREAM_HEADER_BYTES_RECEIVED UPSTREAM_HEADER_BYTES_SENT \
    UPSTREAM_HOST UPSTREAM_HOST_NAME UPSTREAM_HOST_NAME_WITHOUT_PORT UPSTREAM_LOCAL_ADDRESS \
    UPSTREAM_LOCAL_ADDRESS_WITHOUT_PORT UPSTREAM_LOCAL_DNS_SAN UPSTREAM_LOCAL_IP_SAN UPSTREAM_LOCAL_PORT \
    UPSTREAM_LOCAL_URI_SAN UPSTREAM_PEER_CERT UPSTREAM_PEER_DNS_SAN UPSTREAM_PEER_IP_SAN UPSTREAM_PEER_ISSUER \
    UPSTREAM_PEER_SUBJECT UPSTREAM_PEER_URI_SAN UPSTREAM_PROTOCOL UPSTREAM_REMOTE_ADDRESS \
    UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT UPSTREAM_REMOTE_PORT UPSTREAM_REQUEST_ATTEMPT_COUNT UPSTREAM_TLS_CIPHER \
    UPSTREAM_TLS_SESSION_ID UPSTREAM_TLS_VERSION UPSTREAM_TRANSPORT_FAILURE_REASON UPSTREAM_WIRE_BYTES_RECEIVED \
    UPSTREAM_WIRE_BYTES_SENT VIRTUAL_CLUSTER_NAME";

/// Commands that may have a time format as their argument.
const TIMES: [&str; 8] = [
    "START_TIME",
    "START_TIME_LOCAL",
    "EMIT_TIME",
    "EMIT_TIME_LOCAL",
    "DOWNSTREAM_PEER_CERT_V_START",
    "DOWNSTREAM_PEER_CERT_V_END",
    "UPSTREAM_PEER_CERT_V_START",
    "UPSTREAM_PEER_CERT_V_END",
];

/// Commands that need an argument, and may have a maximum length: `%REQ(x-user):10%`.
const WITH_ARGUMENT: [&str; 7] =
    ["REQ", "RESP", "TRAILER", "QUERY_PARAM", "DYNAMIC_METADATA", "FILTER_STATE", "UPSTREAM_FILTER_STATE"];

/// Headers that determine where a message ends and which connection it belongs to. Proxies set them themselves.
const OF_PROXIES: [&str; 6] = ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te"];

impl HeaderModifiers {
    /// The changes of an outer entry and of an inner one, whose values win.
    #[must_use]
    pub(crate) fn merged(outer: Option<&Self>, inner: Option<&Self>) -> Option<Self> {
        let Some(outer) = outer else { return inner.cloned() };
        let Some(inner) = inner else { return Some(outer.clone()) };

        let mut merged = outer.clone();
        merged.add.extend(inner.add.clone());
        merged.set.extend(inner.set.clone());
        merged.remove.extend(inner.remove.iter().filter(|name| !outer.remove.contains(name)).cloned());
        Some(merged)
    }

    pub(super) fn validate(&self, place: &str, faults: &mut Faults) {
        for (field, headers) in [("Add", &self.add), ("Set", &self.set)] {
            for (name, value) in headers {
                if let Some(fault) = header_fault(name, value) {
                    faults.add(format!("{place}.{field}[{name:?}]"), fault);
                }
            }
        }
        for (position, name) in self.remove.iter().enumerate() {
            if let Some(fault) = header_fault(name, "") {
                faults.add(format!("{place}.Remove[{position}]"), fault);
            }
        }
    }
}

/// Whether the text can be a method or the name of a header.
pub(super) fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// Why proxies cannot add or remove a header; `None` if they can.
#[must_use]
pub fn header_fault(name: &str, value: &str) -> Option<String> {
    if name.starts_with(':') || OF_PROXIES.iter().any(|own| own.eq_ignore_ascii_case(name)) {
        return Some(format!("the header {name:?} cannot be changed"));
    }
    if !is_token(name) {
        return Some(format!("{name:?} is not a valid header name"));
    }
    if value.chars().any(char::is_control) {
        return Some("the value cannot contain line breaks and other control characters".to_owned());
    }
    command_fault(value)
}

/// The first invalid command in a header value or in the format of an access log.
pub(super) fn command_fault(value: &str) -> Option<String> {
    let mut rest = value;
    while let Some(start) = rest.find('%') {
        let after = &rest[start + 1..];
        let Some(end) = end_of_command(after) else {
            return Some(format!("the value has a single '%': write \"%%\" for the character itself, not {value:?}"));
        };
        let command = &after[..end];
        if !command.is_empty() && !is_command(command) {
            return Some(format!("the value has the unknown or incomplete command \"%{command}%\""));
        }
        rest = &after[end + 1..];
    }
    None
}

fn is_command(command: &str) -> bool {
    let Some((name, rest)) = command.split_once('(') else {
        return PLAIN.split(' ').any(|known| known == command) || TIMES.contains(&command);
    };
    let Some((argument, length)) = rest.rsplit_once(')') else { return false };
    let is_length = length.strip_prefix(':').is_some_and(|digits| digits.parse::<u16>().is_ok_and(|length| length > 0));
    if length.is_empty() {
        TIMES.contains(&name) || (WITH_ARGUMENT.contains(&name) && !argument.is_empty())
    } else {
        is_length && WITH_ARGUMENT.contains(&name) && !argument.is_empty()
    }
}

/// The position of the `%` that ends a command. A `%` within parentheses belongs to the arguments.
fn end_of_command(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (position, byte) in text.bytes().enumerate() {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b'%' if depth == 0 => return Some(position),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_envoy_refuses_are_found() {
        for (name, value) in
            [("x-a", ""), ("X-A", "100%%"), ("x-a", "%REQ(x-b)% and %START_TIME(%Y-%m)%"), ("x-a", "%REQ(x-b):10%")]
        {
            assert_eq!(header_fault(name, value), None, "{name}: {value}");
        }
        for (name, value) in
            [("Host", "a"), (":path", "/"), ("x a", ""), ("", ""), ("x-a", "50%"), ("x-a", "%NOPE%"), ("x-a", "a\nb")]
        {
            assert!(header_fault(name, value).is_some(), "{name}: {value}");
        }
    }
}
