//! The service that an item of `EnvoyExtensions` calls, with Consul's field names.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::Deserialize;

use crate::faults::Faults;
use crate::names::WILDCARD;
use crate::time::GoDuration;

/// `GrpcService`: a target that is called with gRPC.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExtensionGrpcService {
    pub target: ExtensionTarget,
    pub authority: String,
    pub initial_metadata: Vec<ExtensionHeader>,
}

/// `Target`: either a service of the mesh or an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExtensionTarget {
    pub service: TargetService,
    #[serde(rename = "URI")]
    pub uri: String,
    pub timeout: GoDuration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TargetService {
    pub name: String,
    namespace: String,
    partition: String,
}

/// A header of the requests to a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExtensionHeader {
    pub key: String,
    pub value: String,
}

/// The address of a collector of traces or logs, which is called without TLS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectorAddress {
    /// An IP address or a host name.
    pub host: String,
    pub port: u16,
}

impl ExtensionGrpcService {
    pub(super) fn validate(&self, place: &str, faults: &mut Faults) {
        self.target.validate(place, faults);
        if !self.authority.bytes().all(|byte| byte.is_ascii_graphic()) {
            faults.add(format!("{place}.Authority"), "must be a host name");
        }
        for (position, ExtensionHeader { key, value }) in self.initial_metadata.iter().enumerate() {
            // Envoy parses a value as a format, on a worker thread, but sends it unchanged: `%` cannot be escaped.
            if !is_name(key) || !value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'%') {
                let reason =
                    "must have a Key of letters, digits, '-', '_' and '.', and a Value of printable ASCII without '%'";
                faults.add(format!("{place}.InitialMetadata[{position}]"), reason);
            }
        }
    }
}

impl ExtensionTarget {
    /// Checks the target in the block at `place`.
    pub(super) fn validate(&self, place: &str, faults: &mut Faults) {
        let Self { service, uri, .. } = self;
        if service.name.is_empty() == uri.is_empty() {
            faults.add(format!("{place}.Target"), "must have either Service.Name or URI");
        } else if service.name.contains(WILDCARD) {
            faults.add(format!("{place}.Target.Service.Name"), "must be the name of a service");
        } else if let (false, Err(reason)) = (uri.is_empty(), uri.parse::<CollectorAddress>()) {
            faults.add(format!("{place}.Target.URI"), format!("is invalid: {reason}"));
        }
        if !["", "default"].contains(&service.partition.as_str()) {
            faults.add(format!("{place}.Target.Service.Partition"), "must be \"default\"");
        }
    }

    /// The address in `URI` if it is one of the proxy's own machine.
    #[must_use]
    pub fn loopback(&self) -> Option<SocketAddr> {
        let CollectorAddress { host, port } = self.uri.parse().ok()?;
        let ip = if host.eq_ignore_ascii_case("localhost") { [127, 0, 0, 1].into() } else { host.parse().ok()? };
        Some(SocketAddr::new(ip, port)).filter(|address| address.ip().is_loopback())
    }
}

impl FromStr for CollectorAddress {
    type Err = CollectorAddressError;

    /// Parses `HOST:PORT`, which may follow `http://` or `grpc://`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.starts_with("https://") {
            return Err(CollectorAddressError::UsesTls(text.to_owned()));
        }
        let address = ["http://", "grpc://"].iter().find_map(|scheme| text.strip_prefix(scheme)).unwrap_or(text);
        let address = address.strip_suffix('/').unwrap_or(address);

        let parsed = if let Ok(socket) = address.parse::<SocketAddr>() {
            Self { host: socket.ip().to_string(), port: socket.port() }
        } else if let Some((host, port)) = address.rsplit_once(':')
            && is_name(host)
            && let Ok(port) = port.parse()
        {
            Self { host: host.to_owned(), port }
        } else {
            return Err(CollectorAddressError::Malformed(text.to_owned()));
        };

        if parsed.port == 0 {
            return Err(CollectorAddressError::Malformed(text.to_owned()));
        }
        Ok(parsed)
    }
}

impl fmt::Display for CollectorAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, self.port).fmt(f),
            Err(_) => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Whether a text can be the name of a host or of a gRPC header.
fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Why a text is not the address of a collector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CollectorAddressError {
    #[error("expected HOST:PORT of a collector without TLS, found {0:?}")]
    UsesTls(String),
    #[error("expected HOST:PORT, found {0:?}")]
    Malformed(String),
}

crate::into_message!(CollectorAddressError);
