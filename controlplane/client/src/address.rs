//! Addresses of agents: `host:port`, `http://host:port`, `https://host:port`, or `unix:///path`.

use std::fmt;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::PathBuf;

use crate::failure::Failure;

/// The address of an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    Tcp { host: String, port: u16, security: Security },
    Unix(PathBuf),
}

/// Whether a connection to an agent uses TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Security {
    #[default]
    Plain,
    Tls,
}

/// The default ports of an agent's API, without and with TLS.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    pub plain: u16,
    pub tls: u16,
}

/// Default ports of the HTTP API.
pub const HTTP: Ports = Ports { plain: 8500, tls: 8501 };
/// Default ports of xDS.
pub const GRPC: Ports = Ports { plain: 8502, tls: 8503 };

impl Address {
    /// Creates an agent's TCP address without TLS.
    pub fn plain(address: SocketAddr) -> Self {
        Self::Tcp { host: address.ip().to_string(), port: address.port(), security: Security::Plain }
    }

    /// Parses an agent's address; error messages name it `what`. `security` applies to TCP addresses without
    /// `https://`, so that `http://` never disables TLS that is configured elsewhere.
    ///
    /// # Errors
    /// The text is not an address.
    pub fn parse(text: &str, what: &str, ports: Ports, security: Security) -> Result<Self, Failure> {
        if let Some(path) = text.strip_prefix("unix://") {
            return Ok(Self::Unix(PathBuf::from(path)));
        }
        let (bare, security) = match text.strip_prefix("https://") {
            Some(bare) => (bare, Security::Tls),
            None => (text.strip_prefix("http://").unwrap_or(text), security),
        };
        let port = if security == Security::Tls { ports.tls } else { ports.plain };
        let found = split(bare.trim_end_matches('/'), port);
        let (host, port) = found.ok_or_else(|| {
            Failure::new(format!("{what} {text:?}: expected host:port, https://host:port or unix:///path"))
        })?;
        Ok(Self::Tcp { host, port, security })
    }

    /// Whether connections to this address use TLS.
    pub fn is_secure(&self) -> bool {
        matches!(self, Self::Tcp { security: Security::Tls, .. })
    }

    /// The value of the `Host` header in requests to this address.
    pub fn authority(&self) -> String {
        match self {
            Self::Tcp { host, port, .. } if host.contains(':') => format!("[{host}]:{port}"),
            Self::Tcp { host, port, .. } => format!("{host}:{port}"),
            Self::Unix(_) => "localhost".to_owned(),
        }
    }
}

/// Splits `http://host:port/path` into address and path. The path is the prefix under which a reverse proxy serves the
/// agent.
pub(super) fn split_path(text: &str) -> (&str, &str) {
    let scheme = ["http://", "https://"].into_iter().find(|scheme| text.starts_with(scheme));
    let Some(scheme) = scheme else { return (text, "") };
    let end = text[scheme.len()..].find('/').map_or(text.len(), |slash| scheme.len() + slash);
    (&text[..end], text[end..].trim_end_matches('/'))
}

/// Splits `host:port`; without a port, the result has the port `fallback`. An IPv6 address needs brackets if a port
/// follows.
pub(super) fn split(text: &str, fallback: u16) -> Option<(String, u16)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port.parse().ok()?),
        _ => (text, fallback),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let good = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/?#@".contains(c));
    good.then(|| (host.to_owned(), port))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { security: Security::Tls, .. } => write!(f, "https://{}", self.authority()),
            Self::Tcp { security: Security::Plain, .. } => f.write_str(&self.authority()),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Whether a process on this machine can listen on the address.
pub fn is_local(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_ok())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn read(text: &str, security: Security) -> String {
        Address::parse(text, "x", HTTP, security).unwrap().to_string()
    }

    #[test]
    fn addresses_are_read_in_all_forms() {
        for (text, wanted) in [
            ("127.0.0.1:8501", "127.0.0.1:8501"),
            ("http://agent.example:80/", "agent.example:80"),
            ("localhost", "localhost:8500"),
            ("[::1]:9", "[::1]:9"),
            ("::1", "[::1]:8500"),
            ("https://localhost", "https://localhost:8501"),
            ("https://[::1]:9/", "https://[::1]:9"),
            ("unix:///run/weft.sock", "unix:///run/weft.sock"),
        ] {
            assert_eq!(read(text, Security::Plain), wanted);
        }
    }

    #[test]
    fn tls_is_never_downgraded() {
        for (text, wanted) in [
            ("localhost", "https://localhost:8501"),
            ("http://a:1", "https://a:1"),
            ("unix:///run/weft.sock", "unix:///run/weft.sock"),
        ] {
            assert_eq!(read(text, Security::Tls), wanted);
        }
    }

    #[test]
    fn errors_say_which_address_is_invalid() {
        for text in ["", ":80", "a:b", "a b:1", "http://a/b:1", "https://", "https://a:1/b"] {
            let error = Address::parse(text, "--http-addr", HTTP, Security::Plain).unwrap_err();
            assert!(error.message.contains("--http-addr"), "{text}: {error}");
        }
    }
}
