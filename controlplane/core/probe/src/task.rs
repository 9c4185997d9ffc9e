//! What a server asks the prober beside a proxy to do, and the replies. Their JSON passes between versions of weft.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::{Answer, Probe, Survey};

/// The size limit of a task and of a reply.
pub const MESSAGE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Take a [`Survey`] with the traces of these probes.
    Survey(Vec<Probe>),
    /// Run [`crate::probe_all`].
    Probe(Vec<SocketAddr>),
    /// Open a half-open connection to `HOST:PORT`.
    Connect(String),
    /// Begin a TLS handshake at `HOST:PORT`, and end it when the server's certificate is verified.
    Handshake { to: String, expected: ExpectedServer },
    /// Open a half-open connection to the application, as for a caller that has reached the sidecar at `called`.
    Application { address: SocketAddr, source: Source, caller: IpAddr, called: IpAddr },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedServer {
    pub server_name: String,
    pub spiffe_id: String,
    pub roots_pem: String,
}

/// The address from which a sidecar connects to its application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    Any,
    Proxy,
    /// The caller's if possible, as in the built-in proxy.
    Caller,
    /// The caller's or none, as in Envoy.
    OnlyCaller,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Survey(Survey),
    Probes(Vec<Probe>),
    /// The connection has worked. It came from this address.
    Connected(IpAddr),
    NotConnected(Answer),
    /// The connection cannot be used for this reason, such as a failed handshake.
    Broken(String),
    /// The task was not run, for this reason.
    Unable(String),
}
