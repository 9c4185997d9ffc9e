//! The addresses on which a gateway listens: the registered one, and those that the `envoy_gateway_*` keys of its
//! `Config` map add.

use std::net::{IpAddr, Ipv4Addr};

use serde_json::Value;
use weft_model::catalog::{Service, as_whole_number, setting};

use crate::Notice;
use crate::address::{Bind, BindError};
use crate::opaque::Opaque;

/// An address on which a gateway listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewayAddress {
    /// `default`, the tag of a tagged address, or the key in `envoy_gateway_bind_addresses`.
    pub name: String,
    pub ip: IpAddr,
    /// 0 if the registration has no port. Ingress and API gateways take their ports from their config entry.
    pub port: u16,
}

impl GatewayAddress {
    /// The address of a listener.
    ///
    /// # Errors
    /// The address has no port. The message is shown to users.
    pub fn bind(&self) -> Result<Bind, BindError> {
        match self.port {
            0 => Err(BindError::NoGatewayPort(self.name.clone())),
            port => Ok(Bind::Tcp { ip: self.ip, port }),
        }
    }

    /// The name of the listener on this address, as in Consul: `default:<ip>:<port>`.
    #[must_use]
    pub fn listener_name(&self) -> String {
        format!("{}:{}:{}", self.name, self.ip, self.port)
    }

    /// Whether a listener on this address also gets the connections to the other one.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let covers_ip = self.ip == other.ip || (self.ip.is_unspecified() && self.ip.is_ipv4() == other.ip.is_ipv4());
        self.port == other.port && covers_ip
    }
}

/// The addresses of a gateway, none of which overlaps another. `config` is the effective configuration.
pub(super) fn read(
    service: &Service,
    config: &Opaque<'_>,
    about: &str,
    notices: &mut Vec<Notice>,
) -> Vec<GatewayAddress> {
    let mut addresses = Vec::new();
    if !flag(config, "no_default_bind", notices) {
        // As for a sidecar, a host name or a missing address stands for all IPv4 addresses.
        let ip = service.address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        addresses.push(GatewayAddress { name: "default".to_owned(), ip, port: service.port });
    }

    // The configuration can add the tagged addresses of the registration, and a list of further ones.
    let mut named = Vec::new();
    if flag(config, "bind_tagged_addresses", notices) {
        let tagged = service.tagged_addresses.iter();
        named.extend(tagged.map(|(name, tagged)| (name, address(name, &tagged.address, Some(tagged.port)))));
    }
    let key = key(config, "bind_addresses");
    config.check_blocks(&[&key], notices);
    let listed = config.find(&key).and_then(Value::as_object).into_iter().flatten();
    named.extend(listed.map(|(name, value)| (name, listed_address(name, value))));

    for (name, address) in named {
        match address {
            Ok(address) => addresses.push(address),
            Err(why) => notices.push(Notice::new(about, format!("the gateway does not listen on {name}: {why}"))),
        }
    }

    if addresses.is_empty() {
        notices.push(Notice::new(about, "the gateway has no address to listen on"));
    }
    distinct(addresses)
}

/// Removes each address that another one covers, because Envoy cannot listen on both.
pub(super) fn distinct(mut addresses: Vec<GatewayAddress>) -> Vec<GatewayAddress> {
    addresses.sort_by_key(|address| !address.ip.is_unspecified());
    let mut kept: Vec<GatewayAddress> = Vec::new();
    for address in addresses {
        if !kept.iter().any(|known| known.covers(&address)) {
            kept.push(address);
        }
    }
    kept
}

/// The key of a setting: `envoy_gateway_<name>`, or its older form if only that is set.
fn key(config: &Opaque<'_>, name: &str) -> String {
    let current = format!("envoy_gateway_{name}");
    let older = format!("envoy_mesh_gateway_{name}");
    if config.find(&current).is_none() && config.find(&older).is_some() { older } else { current }
}

fn flag(config: &Opaque<'_>, name: &str, notices: &mut Vec<Notice>) -> bool {
    config.flag(&key(config, name), notices).unwrap_or_default()
}

#[expect(clippy::disallowed_methods, reason = "reads the fields of an address")]
fn listed_address(name: &str, value: &Value) -> Result<GatewayAddress, String> {
    let fields = value.as_object().ok_or_else(|| format!("expected a block with Address and Port, found {value}"))?;
    let port = setting(fields, "port").map_or(Some(0), |port| u16::try_from(as_whole_number(port)?).ok());
    address(name, setting(fields, "address").and_then(Value::as_str).unwrap_or_default(), port)
}

fn address(name: &str, host: &str, port: Option<u16>) -> Result<GatewayAddress, String> {
    let ip = host.parse().map_err(|_| format!("Address {host:?} is not an IP address"))?;
    Ok(GatewayAddress { name: name.to_owned(), ip, port: port.ok_or("Port is not a number from 0 to 65535")? })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    fn listeners(config: &Value) -> (Vec<String>, Vec<String>) {
        let at = |address: &str, port: u16| json!({"Address": address, "Port": port});
        let tagged = json!({"lan": at("10.0.0.1", 8443), "lan_ipv4": at("10.0.0.1", 8443), "wan": at("a.test", 443)});
        let service = json!({"Address": "10.0.0.1", "Port": 8443, "TaggedAddresses": tagged});
        let config = Opaque::new("gateway", config.as_object());
        let mut notices = Vec::new();
        let found = read(&serde_json::from_value(service).unwrap(), &config, "gateway", &mut notices);
        (found.iter().map(GatewayAddress::listener_name).collect(), notices.into_iter().map(|it| it.reason).collect())
    }

    #[test]
    fn a_gateway_listens_on_its_registered_address_by_default() {
        assert_eq!(listeners(&json!({})), (vec!["default:10.0.0.1:8443".to_owned()], Vec::new()));
    }

    #[test]
    fn equal_tagged_addresses_have_one_listener_and_host_names_have_none() {
        let config = json!({"envoy_gateway_no_default_bind": true, "envoy_mesh_gateway_bind_tagged_addresses": "true"});
        let (found, notices) = listeners(&config);
        assert_eq!(found, ["lan:10.0.0.1:8443"]);
        assert_eq!(notices, ["the gateway does not listen on wan: Address \"a.test\" is not an IP address"]);
    }

    #[test]
    fn the_unspecified_address_replaces_others_with_its_port() {
        let listed = json!({"all": {"address": "0.0.0.0", "port": 8443}, "v6": {"Address": "::1", "Port": "8443"}});
        assert_eq!(listeners(&json!({"envoy_gateway_bind_addresses": listed})).0, ["all:0.0.0.0:8443", "v6:::1:8443"]);
    }
}
