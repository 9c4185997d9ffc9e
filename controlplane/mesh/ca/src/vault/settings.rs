//! The configuration keys that only the Vault provider has.

use serde_json::{Map, Value};
use weft_model::secret::Secret;

use super::login::Login;
use crate::config::ConfigFaults;
use crate::config::keys::{boolean, text};

pub(crate) const KEYS: [&str; 14] = [
    "Address",
    "AuthMethod",
    "CAFile",
    "CAPath",
    "CertFile",
    "IntermediatePKINamespace",
    "IntermediatePKIPath",
    "KeyFile",
    "Namespace",
    "RootPKINamespace",
    "RootPKIPath",
    "TLSServerName",
    "TLSSkipVerify",
    "Token",
];

/// How the servers get a certificate from Vault. A text that is not configured is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VaultSettings {
    pub endpoint: Endpoint,
    pub credentials: Credentials,
    /// The namespace of the credentials.
    pub namespace: String,
    /// The PKI mount whose CA signs, without slashes at its ends. A secondary datacenter needs none.
    pub root_path: String,
    pub root_namespace: String,
    /// The files of the client certificate and its key.
    pub client_certificate: Option<(String, String)>,
}

/// The settings that decide who receives the credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// An `http` or `https` URL without a slash at its end.
    pub address: String,
    /// `CAFile`, or else `CAPath`.
    pub ca: String,
    pub server_name: String,
    pub skip_verify: bool,
}

/// How the servers authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Token(Secret),
    Login(Login),
}

/// Reads a configuration whose keys have their canonical spelling. The result is valid only if no fault was added.
pub(crate) fn read(config: &Map<String, Value>, faults: &mut ConfigFaults) -> VaultSettings {
    let mut reader = Reader { config, faults };
    let first_of = |first: String, second: String| if first.is_empty() { second } else { first };
    // Consul keeps its signing key in this mount. weft leaves it alone, so that both can run during a move.
    reader.text("IntermediatePKIPath");
    reader.text("IntermediatePKINamespace");
    let namespace = reader.path("Namespace");
    VaultSettings {
        endpoint: Endpoint {
            address: reader.address(),
            ca: first_of(reader.text("CAFile"), reader.text("CAPath")),
            server_name: reader.text("TLSServerName"),
            skip_verify: reader.value("TLSSkipVerify", boolean).unwrap_or_default(),
        },
        credentials: reader.credentials(),
        root_path: reader.path("RootPKIPath"),
        // A lone slash names the root namespace.
        root_namespace: match reader.given("RootPKINamespace") {
            Some(_) => reader.path("RootPKINamespace"),
            None => namespace.clone(),
        },
        namespace,
        client_certificate: reader.client_certificate(),
    }
}

struct Reader<'a> {
    config: &'a Map<String, Value>,
    faults: &'a mut ConfigFaults,
}

impl Reader<'_> {
    fn address(&mut self) -> String {
        let address = self.text("Address").trim_end_matches('/').to_owned();
        let rest = ["http://", "https://"].iter().find_map(|scheme| address.strip_prefix(scheme));
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._~:/[]".contains(letter);
        if !rest.is_some_and(|rest| !rest.starts_with(['/', ':']) && rest.chars().all(is_plain)) {
            // The value is not repeated, because it may contain a password.
            self.faults.refused.say("Address: expected a URL without user or query, such as https://vault:8200");
        }
        address
    }

    fn credentials(&mut self) -> Credentials {
        match (self.given("Token").is_some(), self.given("AuthMethod").is_some()) {
            (true, true) => self.faults.refused.say("Token: cannot be combined with AuthMethod"),
            (false, false) => self.faults.refused.say("Token: is required unless AuthMethod is set"),
            _ => {}
        }
        let token = self.text("Token");
        if !token.trim().bytes().all(|byte| byte.is_ascii_graphic()) {
            self.faults.refused.say("Token: expected printable ASCII characters");
        }
        let login = self.value("AuthMethod", |_, value| Login::read(value));
        login.map_or_else(|| Credentials::Token(token.trim().into()), Credentials::Login)
    }

    fn client_certificate(&mut self) -> Option<(String, String)> {
        let certificate = self.value("CertFile", text);
        let key = self.value("KeyFile", text);
        if certificate.is_some() != key.is_some() {
            self.faults.refused.say("CertFile and KeyFile must be set together");
        }
        certificate.zip(key)
    }

    fn path(&mut self, key: &str) -> String {
        self.value(key, path).unwrap_or_default()
    }

    fn text(&mut self, key: &str) -> String {
        self.value(key, text).unwrap_or_default()
    }

    fn value<T>(&mut self, key: &str, parse: fn(&str, &Value) -> Result<T, String>) -> Option<T> {
        parse(key, self.given(key)?).map_err(|fault| self.faults.unreadable.push(fault)).ok()
    }

    fn given(&self, key: &str) -> Option<&Value> {
        self.config.get(key).filter(|value| has_content(value))
    }
}

pub(crate) fn has_content(value: &Value) -> bool {
    !value.is_null() && value != ""
}

/// A path in Vault without the slashes at its ends. It becomes part of URLs and headers.
pub(super) fn path(key: &str, value: &Value) -> Result<String, String> {
    let path = text(key, value)?.trim_matches('/').to_owned();
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._~@:+=".contains(letter);
    let is_segment = |segment: &str| !matches!(segment, "" | "." | "..") && segment.chars().all(is_plain);
    if path.is_empty() || path.split('/').all(is_segment) {
        return Ok(path);
    }
    Err(format!("{key}: expected names of letters, digits and -._~@:+= between slashes, found {path:?}"))
}
