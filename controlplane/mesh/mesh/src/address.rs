//! The addresses on which a proxy listens and to which it connects, already parsed.

use std::fmt;
use std::net::IpAddr;

/// The address on which a listener of a proxy accepts connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bind {
    /// An IP address and a port, which is not 0.
    Tcp { ip: IpAddr, port: u16 },
    /// A Unix domain socket.
    Pipe { path: String, mode: u32 },
}

/// Why a proxy cannot listen on a configured address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BindError {
    #[error("no port is configured")]
    NoPort,
    /// The named address of a gateway lacks a port.
    #[error("the address {0} has no port")]
    NoGatewayPort(String),
    #[error("the listener address {0:?} is not an IP address")]
    NotAnIp(String),
    #[error("a proxy on a Unix domain socket has one port only")]
    PortOnPipe,
}

/// Plans report their errors as the text of a notice.
impl From<BindError> for String {
    fn from(error: BindError) -> Self {
        error.to_string()
    }
}

impl Bind {
    /// Whether the address is one of IPv6.
    #[must_use]
    pub const fn is_ipv6(&self) -> bool {
        matches!(self, Self::Tcp { ip: IpAddr::V6(_), .. })
    }

    /// Parses the address on which a proxy's listener accepts connections.
    ///
    /// # Errors
    /// The port is 0 or the address is not an IP address. The message is shown to users.
    pub fn tcp(address: &str, port: u16) -> Result<Self, BindError> {
        if port == 0 {
            return Err(BindError::NoPort);
        }
        let ip = address.parse().map_err(|_| BindError::NotAnIp(address.to_owned()))?;
        Ok(Self::Tcp { ip, port })
    }

    /// The same IP address with another port.
    ///
    /// # Errors
    /// There is no port, or the address is a Unix domain socket. The message is shown to users.
    pub fn at(&self, port: Option<u16>) -> Result<Self, BindError> {
        match (self, port) {
            (Self::Tcp { ip, .. }, Some(port)) => Ok(Self::Tcp { ip: *ip, port }),
            (Self::Tcp { .. }, None) => Err(BindError::NoPort),
            (Self::Pipe { .. }, _) => Err(BindError::PortOnPipe),
        }
    }
}

impl fmt::Display for Bind {
    /// The form in which Consul writes an address in the names of Envoy listeners: IPv6 addresses have no brackets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { ip, port } => write!(f, "{ip}:{port}"),
            Self::Pipe { path, .. } => f.write_str(path),
        }
    }
}

/// The address of the application behind a sidecar.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Local {
    /// The application's IP address, or its host name, which the proxy resolves.
    Tcp { host: String, port: u16 },
    /// A Unix domain socket.
    Pipe { path: String },
}

impl Local {
    /// Whether the address of the application is a host name, which the proxy has to resolve.
    #[must_use]
    pub fn is_name(&self) -> bool {
        matches!(self, Self::Tcp { host, .. } if host.parse::<IpAddr>().is_err())
    }
}
