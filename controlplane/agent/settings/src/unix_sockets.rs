//! Unix sockets: `addresses.http = "unix://PATH"`, and the `unix_sockets` block.

use std::net::IpAddr;
use std::path::PathBuf;

use serde_json::Value;

use super::{read, sockaddr};

/// A Unix socket and the ownership of its file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Socket {
    pub path: PathBuf,
    pub owner: Owner,
}

/// Owner and mode of a socket file; `None`: the system's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// A name or an ID.
    pub user: Option<String>,
    pub group: Option<String>,
    pub mode: Option<u32>,
}

/// The listeners of the HTTP API: addresses, a Unix socket, or both.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HttpAddresses {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) socket: Option<PathBuf>,
}

/// Reads the HTTP API's IP addresses and Unix socket, separated by spaces as in Consul.
pub(super) fn http_addresses(value: &Value) -> Result<HttpAddresses, String> {
    let mut found = HttpAddresses::default();
    let expanded = sockaddr::expand(&read::texts(value)?.join(" ")).map_err(|error| error.to_string())?;
    for word in expanded.split_whitespace() {
        match word.strip_prefix("unix://") {
            Some(path) if path.starts_with('/') && found.socket.is_none() => found.socket = Some(path.into()),
            Some(_) if found.socket.is_none() => return Err(format!("{word:?} is not unix:// and an absolute path")),
            Some(_) => return Err("expected at most one Unix socket".to_owned()),
            None => found.addresses.push(read::ip(word)?),
        }
    }
    found.addresses = read::distinct(found.addresses);
    if found == HttpAddresses::default() { Err("has no address to listen on".to_owned()) } else { Ok(found) }
}

/// Reads the socket file's mode in octal digits.
pub(super) fn mode(value: &Value) -> Result<u32, String> {
    let written = read::text(value)?;
    let mode = u32::from_str_radix(&written, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| format!("{written:?} is not an octal file mode, like 0660"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_address_a_socket_or_both() {
        let found = |text: &str| http_addresses(&json!(text));
        let at = |addresses: &[[u8; 4]], socket: Option<&str>| HttpAddresses {
            addresses: addresses.iter().copied().map(IpAddr::from).collect(),
            socket: socket.map(Into::into),
        };
        assert_eq!(found("127.0.0.1").unwrap(), at(&[[127, 0, 0, 1]], None));
        assert_eq!(found("unix:///run/a").unwrap(), at(&[], Some("/run/a")));
        assert_eq!(found("unix:///run/a 127.0.0.1").unwrap(), at(&[[127, 0, 0, 1]], Some("/run/a")));
        assert_eq!(found("127.0.0.1 127.0.0.2").unwrap(), at(&[[127, 0, 0, 1], [127, 0, 0, 2]], None));
        for wrong in ["", "unix://a", "unix:///a unix:///b", "x"] {
            assert!(found(wrong).is_err(), "{wrong}");
        }
        assert_eq!(mode(&json!("0660")), Ok(0o660));
        assert!(mode(&json!("9")).is_err() && mode(&json!("1777")).is_err());
    }
}
