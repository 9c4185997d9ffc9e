//! The access log operators for the local and remote addresses of downstream and upstream connections, each whole or in
//! parts.

use super::Entry;
use super::operator::Value;
use crate::address::NetAddr;

/// The address that an access log operator writes, and which part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Address {
    end: End,
    part: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    DownstreamRemote,
    DownstreamLocal,
    UpstreamLocal,
    UpstreamRemote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Whole,
    WithoutPort,
    Port,
}

impl Address {
    /// Parses the name of an address operator such as `DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT`; `None`: it is no such
    /// operator.
    pub(super) fn parse(operator: &str) -> Option<Self> {
        let (end, part) = match operator {
            "UPSTREAM_HOST" | "UPSTREAM_HOST_NAME" => ("UPSTREAM_REMOTE", Part::Whole),
            "UPSTREAM_HOST_NAME_WITHOUT_PORT" => ("UPSTREAM_REMOTE", Part::WithoutPort),
            other => {
                let parts =
                    [("_ADDRESS", Part::Whole), ("_ADDRESS_WITHOUT_PORT", Part::WithoutPort), ("_PORT", Part::Port)];
                let fitting = parts.iter().filter_map(|(suffix, part)| Some((other.strip_suffix(suffix)?, *part)));
                // The suffix `_PORT` also matches `_ADDRESS_WITHOUT_PORT`: take the longer suffix.
                fitting.min_by_key(|(end, _)| end.len())?
            }
        };
        let end = match end {
            // This proxy takes no client addresses from headers, so `DIRECT_REMOTE` is the same address as `REMOTE`.
            "DOWNSTREAM_REMOTE" | "DOWNSTREAM_DIRECT_REMOTE" => End::DownstreamRemote,
            "DOWNSTREAM_LOCAL" | "DOWNSTREAM_DIRECT_LOCAL" => End::DownstreamLocal,
            "UPSTREAM_LOCAL" => End::UpstreamLocal,
            "UPSTREAM_REMOTE" => End::UpstreamRemote,
            _ => return None,
        };
        Some(Self { end, part })
    }

    pub(super) fn is_upstream_local(self) -> bool {
        self.end == End::UpstreamLocal
    }

    pub(super) fn value<'a>(self, entry: &Entry<'a>) -> Value<'a> {
        let address = match self.end {
            End::DownstreamRemote => entry.remote,
            End::DownstreamLocal => entry.local,
            End::UpstreamLocal => entry.upstream_local,
            End::UpstreamRemote => entry.upstream,
        };
        let Some(address) = address else { return Value::Missing };
        match (self.part, address) {
            (Part::WithoutPort, NetAddr::Ip(address)) => Value::text(address.ip().to_string()),
            (Part::WithoutPort, NetAddr::Name(host, _)) => Value::text(host.as_str()),
            (Part::Port, NetAddr::Ip(address)) => Value::Number(address.port().into()),
            (Part::Port, NetAddr::Name(_, port)) => Value::Number((*port).into()),
            (Part::Port, NetAddr::Path(..) | NetAddr::Internal(_)) => Value::Missing,
            (Part::Whole, _) | (Part::WithoutPort, NetAddr::Path(..) | NetAddr::Internal(_)) => {
                Value::text(address.to_string())
            }
        }
    }
}
