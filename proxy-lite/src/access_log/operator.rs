//! The command operators of access log formats, and their values for an entry.

use std::borrow::Cow;
use std::time::Duration;

use jiff::tz::TimeZone;

use super::address::Address;
use super::time::TimeFormat;
use super::{Entry, HeaderValues, grpc};
use crate::tls::Peer;

/// An access log operator with its arguments.
#[derive(Clone, Debug)]
pub(super) enum Operator {
    StartTime(TimeFormat),
    /// The time when the request or TCP connection ended, and its log line is written.
    EmitTime(TimeFormat),
    Request(Header),
    Response(Header),
    Trailer(Header),
    Grpc(grpc::Form),
    Address(Address),
    /// The function that computes the value from the log entry, for an operator without arguments.
    Field(fn(&Entry<'_>) -> Value<'static>),
    Text(for<'a> fn(&Entry<'a>) -> Option<&'a str>),
    /// An operator whose value is a text of the log entry, with underscores in place of spaces.
    Word(for<'a> fn(&Entry<'a>) -> Option<&'a str>),
    /// An access log operator whose value is the same for all log entries, such as the host name.
    Fixed(String),
    /// An access log operator that is unknown, or has no value in this proxy.
    Unknown,
}

/// The header that an operator such as `REQ(X?Y)` writes: `main`, or `other` if `main` is missing. Names are in lower
/// case.
#[derive(Clone, Debug)]
pub(super) struct Header {
    main: String,
    other: Option<String>,
    has_query: bool,
}

/// The value of an access log operator for a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value<'a> {
    Missing,
    Number(u64),
    Text(Cow<'a, str>),
}

impl Operator {
    pub(super) fn parse(name: &str, argument: Option<&str>) -> Self {
        Self::known(name, argument.filter(|argument| !argument.is_empty())).unwrap_or(Self::Unknown)
    }

    fn known(name: &str, argument: Option<&str>) -> Option<Self> {
        Some(match (name, argument) {
            ("START_TIME", format) => Self::StartTime(TimeFormat::parse(format, TimeZone::UTC)?),
            ("START_TIME_LOCAL", format) => Self::StartTime(TimeFormat::parse(format, TimeZone::system())?),
            ("EMIT_TIME", format) => Self::EmitTime(TimeFormat::parse(format, TimeZone::UTC)?),
            ("EMIT_TIME_LOCAL", format) => Self::EmitTime(TimeFormat::parse(format, TimeZone::system())?),
            ("REQ" | "REQUEST_HEADER", Some(names)) => Self::Request(Header::parse(names, true)?),
            ("REQ_WITHOUT_QUERY", Some(names)) => Self::Request(Header::parse(names, false)?),
            ("RESP" | "RESPONSE_HEADER", Some(names)) => Self::Response(Header::parse(names, true)?),
            ("TRAILER" | "RESPONSE_TRAILER", Some(names)) => Self::Trailer(Header::parse(names, true)?),
            ("PATH", argument) => Self::Request(path(argument)?),
            ("STREAM_ID", None) => Self::Request(Header::parse("x-request-id", true)?),
            ("GRPC_STATUS", form) => Self::Grpc(grpc::Form::parse(form)?),
            ("GRPC_STATUS_NUMBER", None) => Self::Grpc(grpc::Form::Number),
            ("RESPONSE_CODE_DETAILS", Some("ALLOW_WHITESPACES")) => Self::Text(|entry| entry.details),
            ("REQUESTED_SERVER_NAME", Some("SNI_ONLY")) => Self::Text(|entry| entry.server_name),
            (name, None) => Self::plain(name).or_else(|| Address::parse(name).map(Self::Address))?,
            _ => return None,
        })
    }

    /// The access log operator with this name, if it is one that takes no argument.
    ///
    /// `Word` differs from `Text` in that it logs spaces as underscores.
    fn plain(name: &str) -> Option<Self> {
        Some(match name {
            "BYTES_RECEIVED" => Self::Field(|entry| Value::Number(entry.bytes_received)),
            "BYTES_SENT" => Self::Field(|entry| Value::Number(entry.bytes_sent)),
            "RESPONSE_CODE" => Self::Field(|entry| Value::Number(entry.status.unwrap_or(0).into())),
            "UPSTREAM_REQUEST_ATTEMPT_COUNT" => Self::Field(|entry| Value::Number(entry.attempts.into())),
            "DURATION" => Self::Field(|entry| millis(Some(entry.duration))),
            "REQUEST_DURATION" => Self::Field(|entry| millis(entry.request_duration)),
            "REQUEST_TX_DURATION" => Self::Field(|entry| millis(entry.request_tx_duration)),
            "RESPONSE_DURATION" => Self::Field(|entry| millis(entry.response_duration)),
            "RESPONSE_TX_DURATION" => {
                Self::Field(|entry| millis(entry.response_duration.map(|first| entry.duration.saturating_sub(first))))
            }
            "RESPONSE_FLAGS" => Self::Field(|entry| Value::text(entry.flags.short())),
            "RESPONSE_FLAGS_LONG" => Self::Field(|entry| Value::text(entry.flags.long())),
            "ACCESS_LOG_TYPE" => Self::Field(|entry| {
                Value::text(if entry.protocol.is_some() { "DownstreamEnd" } else { "TcpConnectionEnd" })
            }),
            "HOSTNAME" => Self::Fixed(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned()),
            "PROTOCOL" => Self::Text(|entry| entry.protocol),
            "UPSTREAM_PROTOCOL" => Self::Text(|entry| entry.upstream_protocol),
            "RESPONSE_CODE_DETAILS" => Self::Word(|entry| entry.details),
            "CONNECTION_TERMINATION_DETAILS" => Self::Text(|entry| entry.termination),
            "ROUTE_NAME" => Self::Text(|entry| entry.route),
            "UPSTREAM_CLUSTER" | "UPSTREAM_CLUSTER_RAW" => Self::Text(|entry| entry.cluster),
            "UPSTREAM_TRANSPORT_FAILURE_REASON" => Self::Word(|entry| entry.upstream_failure),
            "DOWNSTREAM_TRANSPORT_FAILURE_REASON" => Self::Word(|entry| entry.downstream_failure),
            "REQUESTED_SERVER_NAME" => Self::Text(|entry| entry.server_name),
            "DOWNSTREAM_TLS_VERSION" => Self::Text(|entry| entry.tls_version),
            "DOWNSTREAM_PEER_URI_SAN" => Self::Text(|entry| entry.peer.map(|peer| peer.id.as_str())),
            "DOWNSTREAM_LOCAL_URI_SAN" => Self::Text(|entry| entry.own.map(|proxy| proxy.id.as_str())),
            "DOWNSTREAM_PEER_FINGERPRINT_256" => Self::Text(|entry| fingerprint(entry.peer?)),
            "DOWNSTREAM_PEER_SUBJECT" => Self::Text(|entry| match entry.client {
                Some(client) => Some(&client.subject),
                None => subject(entry.peer?),
            }),
            "DOWNSTREAM_PEER_ISSUER" => Self::Text(|entry| Some(&entry.client?.issuer)),
            "DOWNSTREAM_PEER_CERT" => Self::Text(|entry| Some(&entry.client?.pem)),
            "DOWNSTREAM_LOCAL_SUBJECT" => Self::Text(|entry| subject(entry.own?)),
            _ => return None,
        })
    }

    pub(super) fn value<'a>(&'a self, entry: &Entry<'a>) -> Value<'a> {
        match self {
            Self::Fixed(text) => Value::text(text.as_str()),
            Self::StartTime(format) => format.write(entry.started).into(),
            Self::EmitTime(format) => format.write(entry.started + entry.duration).into(),
            Self::Request(header) => header.value(entry.request),
            Self::Response(header) => header.value(entry.response),
            Self::Trailer(header) => header.value(entry.trailers),
            Self::Grpc(form) => match grpc::status(entry) {
                Some(code) => grpc::name(code, *form).map_or(Value::Number(code), Value::text),
                None => Value::Missing,
            },
            Self::Address(address) => address.value(entry),
            Self::Field(value) => value(entry),
            Self::Text(text) => text(entry).filter(|text| !text.is_empty()).into(),
            Self::Word(text) => text(entry).filter(|text| !text.is_empty()).map(|text| text.replace(' ', "_")).into(),
            Self::Unknown => Value::Missing,
        }
    }

    /// Whether the access log operator writes this proxy's address on the connection to the endpoint.
    pub(super) fn is_upstream_local(&self) -> bool {
        matches!(self, Self::Address(address) if address.is_upstream_local())
    }

    /// The names of the headers that the access log operator reads from the request, the response or the trailers.
    pub(super) fn headers(&self, of: Message) -> Vec<&str> {
        match (self, of) {
            (Self::Request(header), Message::Request)
            | (Self::Response(header), Message::Response)
            | (Self::Trailer(header), Message::Trailers) => header.names().collect(),
            (Self::Grpc(_), Message::Response | Message::Trailers) => vec![grpc::STATUS],
            _ => Vec::new(),
        }
    }
}

/// Where an access log operator finds a header: in the request, in the response, or in the response's trailers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Request,
    Response,
    Trailers,
}

impl Header {
    /// Parses the argument of an access log operator for headers: the name `X`, or `X?Y`, where `Y` is used if `X` is
    /// missing.
    fn parse(names: &str, has_query: bool) -> Option<Self> {
        let (main, other) = names.split_once('?').map_or((names, None), |(main, other)| (main, Some(other)));
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_graphic() && !b"?()".contains(&byte));
        let fits = !main.is_empty() && is_name(main) && other.is_none_or(is_name);
        let other = other.filter(|other| !other.is_empty()).map(str::to_ascii_lowercase);
        fits.then(|| Self { main: main.to_ascii_lowercase(), other, has_query })
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        [Some(&self.main), self.other.as_ref()].into_iter().flatten().map(String::as_str)
    }

    fn value<'a>(&self, headers: Option<&'a dyn HeaderValues>) -> Value<'a> {
        let header = headers.and_then(|headers| self.names().find_map(|name| headers.get(name)));
        let value = header.map(|value| match value.iter().position(|byte| *byte == b'?') {
            Some(query) if !self.has_query => &value[..query],
            Some(_) | None => value,
        });
        value.map(String::from_utf8_lossy).map_or(Value::Missing, Value::Text)
    }
}

/// Parses the argument `X:Y` of the access log operator `PATH`: `X` tells whether the query is written, and `Y` whether
/// the original or the forwarded path is.
fn path(argument: Option<&str>) -> Option<Header> {
    let (query, source) = argument.unwrap_or("WQ").split_once(':').unwrap_or((argument.unwrap_or("WQ"), ""));
    let names = match source {
        "" | "ORIG_OR_PATH" => "x-envoy-original-path?:path",
        "ORIG" => "x-envoy-original-path",
        "PATH" => ":path",
        _ => return None,
    };
    match query {
        "WQ" | "" => Header::parse(names, true),
        "NQ" => Header::parse(names, false),
        _ => None,
    }
}

fn millis(duration: Option<Duration>) -> Value<'static> {
    let millis = duration.and_then(|duration| u64::try_from(duration.as_millis()).ok());
    millis.map_or(Value::Missing, Value::Number)
}

/// The SHA-256 digest of a certificate. The description of the certificate begins with it: `Hash=…;Subject="…";URI=…`.
fn fingerprint(peer: &Peer) -> Option<&str> {
    peer.description.strip_prefix("Hash=")?.split(';').next()
}

fn subject(peer: &Peer) -> Option<&str> {
    let (_, rest) = peer.description.split_once(";Subject=\"")?;
    rest.split_once("\";URI=").map(|(subject, _)| subject)
}

impl<'a> Value<'a> {
    pub(super) fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Text(text.into())
    }
}

impl<'a, T: Into<Cow<'a, str>>> From<Option<T>> for Value<'a> {
    fn from(text: Option<T>) -> Self {
        text.map_or(Self::Missing, |text| Self::Text(text.into()))
    }
}
