//! `proxy-defaults`: settings for all proxies, which `service-defaults` can override.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::shared::{self, is_default};
use super::{Entry, LocalityMode, MutualTlsMode, PrioritizeByLocality, envoy_extension};
use crate::catalog::{Expose, MeshGateway, Meta, ProxyMode, TransparentProxy, setting};
use crate::decode::{self, Flavor};
use crate::faults::Faults;
use crate::feature::SEVERAL_PORTS;

/// The only valid name of a `proxy-defaults` entry.
pub const PROXY_DEFAULTS_NAME: &str = "global";

/// The `proxy-defaults` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxyDefaults {
    /// Always `global`.
    pub name: String,
    /// Free-form proxy settings, of which the mesh crate reads those that it supports.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub config: Map<String, Value>,
    #[serde(skip_serializing_if = "is_default")]
    pub mode: ProxyMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transparent_proxy: Option<TransparentProxy>,
    #[serde(rename = "MutualTLSMode", skip_serializing_if = "MutualTlsMode::is_empty")]
    pub mutual_tls_mode: MutualTlsMode,
    pub mesh_gateway: MeshGateway,
    pub expose: Expose,
    /// The access log, as in `proxy-defaults`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_logs: Option<AccessLogs>,
    /// The extensions, each an object with `Name`, `Required` and `Arguments`. They are stored as written.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub envoy_extensions: Vec<Value>,
    /// Has no effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover_policy: Option<Value>,
    /// An object whose `Mode` is `none` or `failover`, as in a `service-resolver`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prioritize_by_locality: Option<Value>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// `AccessLogs`: the access logs of Envoy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AccessLogs {
    /// Turns the access log on.
    pub enabled: bool,
    /// Omits the connections that match no filter chain.
    pub disable_listener_logs: bool,
    /// Where Envoy writes its access logs: `file`, `stderr` or `stdout`. Empty means `stdout`.
    #[serde(rename = "Type")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["", "file", "stderr", "stdout"])))]
    pub sink: String,
    /// The file of the log, for the type `file`.
    pub path: String,
    /// The format of a line as a JSON object, with Envoy's command operators.
    #[serde(rename = "JSONFormat")]
    pub json_format: String,
    /// The format of a line as text, with Envoy's command operators.
    pub text_format: String,
}

impl ProxyDefaults {
    /// Whether proxies prefer the nearest instances of all services.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "reads a field of `PrioritizeByLocality`")]
    pub fn is_local_first(&self) -> bool {
        let settings = self.prioritize_by_locality.as_ref().and_then(Value::as_object);
        settings.and_then(|settings| setting(settings, "Mode")).and_then(Value::as_str)
            == Some(LocalityMode::Failover.as_str())
    }
}

impl Entry for ProxyDefaults {
    fn normalize(&mut self) {
        // Responses have an empty block for none.
        self.transparent_proxy.take_if(|settings| is_default(settings));
        if self.name.is_empty() {
            PROXY_DEFAULTS_NAME.clone_into(&mut self.name);
        }
        if let Some(Value::String(protocol)) = self.config.get_mut("protocol") {
            protocol.make_ascii_lowercase();
        }
    }

    fn level(&self) -> u32 {
        let uses_tproxy = self.transparent_proxy.as_ref().is_some_and(|settings| settings.tproxy);
        if uses_tproxy { SEVERAL_PORTS } else { 0 }
    }

    fn validate(&self, faults: &mut Faults) {
        if self.name != PROXY_DEFAULTS_NAME {
            faults.say_at("Name", format!("invalid name ({:?}), only {PROXY_DEFAULTS_NAME:?} is supported", self.name));
        }
        shared::validate_mutual_tls_mode(&self.mutual_tls_mode, faults);
        shared::validate_mesh_gateway(&self.mesh_gateway, faults);
        shared::validate_expose(&self.expose, faults);
        if let Some(by_locality) = &self.prioritize_by_locality {
            match decode::from_value::<PrioritizeByLocality>(by_locality.clone(), Flavor::ConfigEntry) {
                Ok(by_locality) => by_locality.validate(faults),
                Err(error) => faults.extend_from("PrioritizeByLocality", error.faults()),
            }
        }
        envoy_extension::validate(&self.envoy_extensions, faults);
        if let Some(logs) = &self.access_logs {
            logs.validate(faults);
        }
    }
}

impl AccessLogs {
    fn validate(&self, faults: &mut Faults) {
        match self.sink.as_str() {
            "" | "stdout" | "stderr" if self.path.is_empty() => {}
            "" | "stdout" | "stderr" => {
                faults.say_at("AccessLogs.Path", "path is only valid for file type access logs")
            }
            "file" if self.path.is_empty() => {
                faults.say_at("AccessLogs.Path", "path must be specified when using file type access logs")
            }
            "file" => {}
            other => faults.say_at("AccessLogs.Type", format!("invalid access log type: {other}")),
        }
        if !self.json_format.is_empty() && !self.text_format.is_empty() {
            faults.say_at("AccessLogs.TextFormat", "cannot specify both access log JSONFormat and TextFormat");
        }
        if !self.json_format.is_empty() && serde_json::from_str::<Value>(&self.json_format).is_err() {
            faults.say_at("AccessLogs.JSONFormat", "invalid access log json for JSON format");
        }
    }
}
