//! Addresses of listeners and endpoints.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use weft_proto::envoy::core::address::Address as Wire;
use weft_proto::envoy::core::envoy_internal_address::AddressNameSpecifier;
use weft_proto::envoy::core::socket_address::PortSpecifier;
use weft_proto::envoy::core::{Address, Pipe};

use crate::decode::Fault;

/// An address to listen on or to connect to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum NetAddr {
    Ip(SocketAddr),
    /// A host name, resolved for each new connection.
    Name(String, u16),
    /// A Unix socket with its file mode; 0: the default mode.
    Path(PathBuf, u32),
    /// A listener without a socket, to which only the clusters of this proxy connect.
    Internal(String),
}

impl NetAddr {
    pub(crate) fn read(address: Option<&Address>) -> Result<Self, Fault> {
        match address.and_then(|address| address.address.as_ref()) {
            Some(Wire::SocketAddress(socket)) => {
                let port = match socket.port_specifier {
                    Some(PortSpecifier::PortValue(port)) => u16::try_from(port).ok(),
                    Some(_) | None => None,
                };
                let port = port.ok_or_else(|| format!("the address {} has no port number", socket.address))?;
                Ok(match socket.address.parse::<IpAddr>() {
                    Ok(ip) => Self::Ip(SocketAddr::new(ip, port)),
                    Err(_) => Self::Name(socket.address.clone(), port),
                })
            }
            Some(Wire::Pipe(Pipe { path, mode, .. })) => Ok(Self::Path(path.into(), *mode)),
            Some(Wire::EnvoyInternalAddress(internal)) => match &internal.address_name_specifier {
                Some(AddressNameSpecifier::ServerListenerName(name)) => Ok(Self::Internal(name.clone())),
                Some(_) | None => Err("an internal address has no name".to_owned()),
            },
            Some(_) => Err("this type of address is not supported".to_owned()),
            None => Err("the address is missing".to_owned()),
        }
    }
}

impl fmt::Display for NetAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Name(host, port) => write!(f, "{host}:{port}"),
            Self::Path(path, _) => write!(f, "{}", path.display()),
            Self::Internal(name) => write!(f, "envoy://{name}/"),
        }
    }
}
