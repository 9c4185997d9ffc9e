//! Peering tokens: JSON in base64, with Consul's fields.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_model::Datacenter;
use weft_model::secret::Secret;

/// The contents of a peering token.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PeeringToken {
    /// The CAs of the acceptor's servers. The secret is sent only to a server with a certificate from one of them.
    pub(super) roots: BTreeSet<String>,
    pub(super) addresses: BTreeSet<String>,
    /// Whether an operator has chosen the addresses.
    pub(super) is_manual: bool,
    pub(super) datacenter: Datacenter,
    pub(super) trust_domain: String,
    pub(super) peer_id: Uuid,
    pub(super) secret: Secret,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Encoded {
    #[serde(rename = "CA")]
    ca: Option<BTreeSet<String>>,
    manual_server_addresses: Option<BTreeSet<String>>,
    server_addresses: Option<BTreeSet<String>>,
    server_name: String,
    #[serde(rename = "PeerID")]
    peer_id: String,
    establishment_secret: Secret,
    remote: Remote,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Remote {
    partition: String,
    datacenter: String,
}

impl PeeringToken {
    pub(super) fn server_name(&self) -> String {
        weft_names::server_name::peering(self.datacenter.as_str(), &self.trust_domain)
    }

    pub(super) fn encode(&self) -> String {
        let addresses = |is_wanted: bool| is_wanted.then(|| self.addresses.clone());
        let encoded = Encoded {
            ca: Some(self.roots.clone()),
            manual_server_addresses: addresses(self.is_manual),
            server_addresses: addresses(!self.is_manual),
            server_name: self.server_name(),
            peer_id: self.peer_id.to_string(),
            establishment_secret: self.secret.clone(),
            remote: Remote { partition: "default".to_owned(), datacenter: self.datacenter.to_string() },
        };
        STANDARD.encode(weft_codec::json::to_vec(&encoded).expect("a token is plain data"))
    }

    /// Parses the text of a token. White space, such as line breaks from a mail program, is ignored.
    ///
    /// # Errors
    /// The text is not a complete token. The error does not repeat the secret.
    pub(super) fn decode(text: &str) -> Result<Self, String> {
        let bytes = STANDARD.decode(text.split_whitespace().collect::<String>()).ok();
        let encoded: Encoded = bytes.and_then(|bytes| weft_codec::json::from_slice(&bytes).ok()).ok_or(
            "failed to decode token: expected the whole output of `weft peering generate-token`, which is JSON in base64",
        )?;

        let roots = encoded.ca.filter(|roots| !roots.is_empty()).ok_or("peering token CA value is invalid")?;
        if roots.iter().any(|root| root.starts_with("-----BEGIN")) {
            return Err(
                "peering token CA value is invalid: the token comes from Consul, and weft peers only with weft".into(),
            );
        }

        let manual = encoded.manual_server_addresses.filter(|addresses| !addresses.is_empty());
        let is_manual = manual.is_some();
        let addresses = manual.or(encoded.server_addresses).filter(|addresses| !addresses.is_empty());
        let addresses = addresses.ok_or("peering token server addresses value is empty")?;
        addresses.iter().try_for_each(|address| check_address(address))?;

        let name = encoded.server_name;
        if name.is_empty() {
            return Err("peering token server name value is empty".to_owned());
        }
        let parts = weft_names::server_name::parse_peering(&name);
        let (datacenter, trust_domain) = parts.ok_or("peering token server name value is invalid")?;

        if encoded.peer_id.is_empty() {
            return Err("peering token peer ID value is empty".to_owned());
        }
        Ok(Self {
            roots,
            addresses,
            is_manual,
            datacenter: Datacenter::parse(datacenter).map_err(|fault| format!("peering token datacenter {fault}"))?,
            trust_domain: trust_domain.to_owned(),
            peer_id: encoded.peer_id.parse().map_err(|_| "peering token peer ID value is invalid")?,
            secret: encoded.establishment_secret,
        })
    }
}

/// Checks that an address is `HOST:PORT`.
pub(super) fn check_address(address: &str) -> Result<(), String> {
    let is_name = |host: &str| {
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
    };
    let named = address.rsplit_once(':').filter(|(host, _)| is_name(host)).and_then(|(_, port)| port.parse().ok());
    match address.parse::<std::net::SocketAddr>().map(|address| address.port()).ok().or(named) {
        Some(1..) => Ok(()),
        Some(0) | None => Err(format!("{address:?} is not a valid peering server address: expected HOST:PORT")),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn token() -> PeeringToken {
        PeeringToken {
            roots: BTreeSet::from(["a.b".to_owned()]),
            addresses: BTreeSet::from(["[::1]:8300".to_owned(), "east.example:8300".to_owned()]),
            is_manual: true,
            datacenter: "dc1".into(),
            trust_domain: "east.consul".to_owned(),
            peer_id: Uuid::from_u128(7),
            secret: "hush".into(),
        }
    }

    #[test]
    fn a_token_survives_line_breaks() {
        for token in [token(), PeeringToken { is_manual: false, ..token() }] {
            let text = token.encode();
            assert_eq!(PeeringToken::decode(&format!(" {}\r\n{}\n", &text[..40], &text[40..])), Ok(token));
            assert!(PeeringToken::decode(&text[..60]).unwrap_err().starts_with("failed to decode token"));
        }
    }

    #[test]
    fn each_invalid_field_is_named() {
        let cases = [
            ("CA", json!([]), "CA value is invalid"),
            ("CA", json!(["-----BEGIN CERTIFICATE-----"]), "comes from Consul"),
            ("ManualServerAddresses", Value::Null, "server addresses value is empty"),
            ("ManualServerAddresses", json!(["::1:8300"]), "is not a valid peering server address"),
            ("ManualServerAddresses", json!(["east:0"]), "is not a valid peering server address"),
            ("ServerName", json!(""), "server name value is empty"),
            ("ServerName", json!("server.dc1.consul"), "server name value is invalid"),
            ("PeerID", json!(""), "peer ID value is empty"),
        ];
        for (field, value, expected) in cases {
            let mut fields: Value = serde_json::from_slice(&STANDARD.decode(token().encode()).unwrap()).unwrap();
            fields[field] = value;
            let fault = PeeringToken::decode(&STANDARD.encode(fields.to_string())).unwrap_err();
            assert!(fault.contains(expected) && !fault.contains("hush"), "{field}: {fault}");
        }
    }
}
