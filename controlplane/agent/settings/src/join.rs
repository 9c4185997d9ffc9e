//! `retry_join` and `retry_join_wan`: parses the addresses of the servers to join.

use std::net::{IpAddr, SocketAddr};

use serde_json::Value;
use weft_model::Faults;

use super::{read, sockaddr};

/// The default of `ports.server`.
pub(super) const SERVER_PORT: u16 = 8300;

/// A configuration key with addresses of servers, and Consul's gossip port, which is the default port there.
#[derive(Clone, Copy)]
pub(super) struct JoinKey {
    name: &'static str,
    gossip_port: u16,
}

pub(super) const LAN: JoinKey = JoinKey { name: "retry_join", gossip_port: 8301 };
pub(super) const WAN: JoinKey = JoinKey { name: "retry_join_wan", gossip_port: 8302 };
pub(super) const GATEWAYS: JoinKey = JoinKey { name: "primary_gateways", gossip_port: 8302 };

/// The addresses in one of these keys, each `HOST:PORT`.
pub(super) fn servers(key: JoinKey, written: Vec<String>, notes: &mut Vec<String>, faults: &mut Faults) -> Vec<String> {
    let JoinKey { name, gossip_port } = key;
    let (clouds, written): (Vec<_>, Vec<_>) = written.into_iter().partition(|text| text.contains("provider="));

    let mut servers = Vec::new();
    for text in &written {
        match addresses(text) {
            Ok(resolved) => servers.extend(resolved),
            Err(fault) => faults.say(format!("{name}: {fault}")),
        }
    }

    for cloud in clouds {
        // The message names only the provider of a cloud auto-join entry: its other words may hold credentials.
        let provider = cloud.split_whitespace().find(|word| word.starts_with("provider=")).unwrap_or("provider=");
        let why = format!("{name}: \"{provider} …\": cloud auto-join is not supported");
        if written.is_empty() {
            faults.say(format!("{why}: list the servers' addresses, or a DNS name that resolves to all of them"));
        } else {
            notes.push(format!("{why}: only the servers listed by address are joined"));
        }
    }

    let gossip_suffix = format!(":{gossip_port}");
    for address in servers.clone() {
        if let Some(host) = address.strip_suffix(&gossip_suffix) {
            let with_server_port = format!("{host}:{SERVER_PORT}");
            notes.push(format!(
                "{name}: {address}: {gossip_port} is Consul's gossip port, and weft has no gossip: {with_server_port} is \
                                 tried as well (ports.server, {SERVER_PORT} by default)"
            ));
            if !servers.contains(&with_server_port) {
                servers.push(with_server_port);
            }
        }
    }
    servers
}

/// The server address in an entry of `retry_join`, or all addresses that a go-sockaddr template expands to.
fn addresses(text: &str) -> Result<Vec<String>, AddressError> {
    if sockaddr::is_template(text) {
        sockaddr::expand(text)?.split_whitespace().map(address).collect()
    } else {
        Ok(vec![address(text)?])
    }
}

/// Reads `join_addresses`.
pub(super) fn read_addresses(value: &Value) -> Result<Vec<String>, String> {
    read::texts(value)?.iter().map(|text| address(text).map_err(|error| error.to_string())).collect()
}

/// Why a text is not the address of a server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("\"\" is not an address: expected HOST or HOST:PORT")]
    Empty,
    #[error("{0:?} is a URL: expected HOST or HOST:PORT")]
    Url(String),
    #[error("{0:?} has an invalid port: expected HOST or HOST:PORT")]
    InvalidPort(String),
    #[error("{0:?} is neither an IP address nor a host name: expected HOST or HOST:PORT")]
    InvalidHost(String),
    #[error(transparent)]
    Template(#[from] sockaddr::TemplateError),
}

/// Adds the default port to a server address that has none. Host names are not resolved here: they may not exist yet.
pub fn address(text: &str) -> Result<String, AddressError> {
    let text = text.trim();
    if text.is_empty() {
        return Err(AddressError::Empty);
    }
    if text.contains("://") {
        return Err(AddressError::Url(text.to_owned()));
    }

    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, SERVER_PORT).to_string());
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        return if address.port() == 0 {
            Err(AddressError::InvalidPort(text.to_owned()))
        } else {
            Ok(address.to_string())
        };
    }

    let (host, port) = text.split_once(':').unwrap_or((text, "8300"));
    if !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return Err(AddressError::InvalidPort(text.to_owned()));
    }
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let numbers = host.split('.').next_back().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    if numbers || !host.chars().all(plain) {
        return Err(AddressError::InvalidHost(text.to_owned()));
    }
    Ok(format!("{host}:{port}"))
}

/// A hint for an address with one of Consul's gossip ports; `None` for other ports.
pub fn gossip_port(address: &str) -> Option<String> {
    let (host, port) = address.rsplit_once(':').filter(|(_, port)| matches!(*port, "8301" | "8302"))?;
    Some(format!(
        "{port} is Consul's gossip port, and weft has no gossip: servers listen on ports.server ({SERVER_PORT} by \
         default), so use {host}:{SERVER_PORT}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(written: &[&str]) -> (Vec<String>, Vec<String>, Vec<String>) {
        let mut notes = Vec::new();
        let mut faults = Faults::default();
        let servers = servers(LAN, written.iter().map(|text| (*text).to_owned()).collect(), &mut notes, &mut faults);
        (servers, notes, faults.0.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_cloud_provider_is_skipped_beside_addresses_and_refused_alone() {
        let cloud = "provider=aws tag_key=role tag_value=server secret_access_key=hidden";
        let (servers, notes, faults) = joined(&["10.0.0.1", cloud]);
        assert_eq!((servers.as_slice(), faults.len()), (["10.0.0.1:8300".to_owned()].as_slice(), 0));
        assert!(notes[0].contains("provider=aws") && !notes[0].contains("hidden"), "{notes:?}");
        let (_, _, faults) = joined(&[cloud]);
        assert!(faults[0].contains("list the servers' addresses") && !faults[0].contains("hidden"), "{faults:?}");
    }

    #[test]
    fn the_gossip_port_adds_the_server_port() {
        let (servers, notes, faults) = joined(&["10.0.0.1:8301", "[::1]:8301", "10.0.0.2"]);
        assert_eq!(servers, ["10.0.0.1:8301", "[::1]:8301", "10.0.0.2:8300", "10.0.0.1:8300", "[::1]:8300"]);
        assert!(notes.len() == 2 && notes[0].contains("8300 by default") && faults.is_empty(), "{notes:?} {faults:?}");
    }

    #[test]
    fn addresses_get_the_default_port() {
        for (text, meant) in [
            ("10.0.0.1", "10.0.0.1:8300"),
            (" 10.0.0.1:9300 ", "10.0.0.1:9300"),
            ("::1", "[::1]:8300"),
            ("[::1]", "[::1]:8300"),
            ("[::1]:9300", "[::1]:9300"),
            ("localhost", "localhost:8300"),
            ("s-1.a_b.example:9300", "s-1.a_b.example:9300"),
        ] {
            assert_eq!(address(text).as_deref(), Ok(meant));
        }
    }

    #[test]
    fn gossip_ports_get_a_hint() {
        assert!(gossip_port("10.0.0.1:8301").is_some_and(|said| said.ends_with("so use 10.0.0.1:8300")));
        assert!(gossip_port("[::1]:8302").is_some_and(|said| said.ends_with("so use [::1]:8300")));
        assert_eq!(gossip_port("10.0.0.1:8300"), None);
        assert_eq!(gossip_port("10.0.0.1"), None);
    }

    #[test]
    fn invalid_addresses_are_refused_with_a_reason() {
        for (text, why) in [
            ("", "is not an address"),
            ("http://10.0.0.1:8500", "is a URL"),
            ("10.0.0.1:99999", "has an invalid port"),
            ("10.0.0.1:0", "has an invalid port"),
            ("name:", "has an invalid port"),
            ("a b", "is neither"),
            ("10.0.0.256", "is neither"),
            ("10.0.0", "is neither"),
            ("n1,n2", "is neither"),
        ] {
            let said = address(text);
            assert!(said.as_ref().is_err_and(|said| said.to_string().contains(why)), "{text}: {said:?}");
        }
    }
}
