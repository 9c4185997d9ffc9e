//! The keys of `Config` maps that limit calls. The catalog stores these maps as they are, so a key or its value may be
//! mistyped.

use serde_json::{Map, Value};
use weft_model::catalog::{as_whole_number, is_same_setting, nearest_setting, setting};
use weft_model::config_entry::Protocol;
use weft_model::faults::Faults;

use super::fields::{self, ALL_CONFIG, GATEWAY_CONFIG, SIDECAR_CONFIG, UPSTREAM_CONFIG};

/// The limits in one kind of `Config` map.
pub(crate) struct Limits {
    /// The sections of the table of fields with all keys that such a map may have.
    sections: &'static [&'static str],
    keys: &'static [(&'static str, Shape)],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Number,
    /// A number that limits only HTTP requests.
    HttpNumber,
    /// A resource of Envoy, which may contain any filter or limit.
    Json,
    /// A block of numbers.
    Block,
}

const OF_PROXIES: &[&str] = &[SIDECAR_CONFIG, GATEWAY_CONFIG, ALL_CONFIG];
const CONNECTIONS: (&str, Shape) = ("max_inbound_connections", Shape::Number);
const HEADERS: (&str, Shape) = ("max_request_headers_kb", Shape::HttpNumber);
const IDLE: (&str, Shape) = ("local_idle_timeout_ms", Shape::Number);
const REQUEST: (&str, Shape) = ("local_request_timeout_ms", Shape::HttpNumber);

pub(crate) const SIDECAR: Limits = Limits {
    sections: OF_PROXIES,
    keys: &[
        CONNECTIONS,
        HEADERS,
        IDLE,
        REQUEST,
        ("envoy_public_listener_json", Shape::Json),
        ("envoy_local_cluster_json", Shape::Json),
    ],
};
/// The limits of a service behind a terminating gateway.
pub(crate) const LINKED: Limits = Limits { sections: OF_PROXIES, keys: &[CONNECTIONS, HEADERS, IDLE, REQUEST] };
pub(crate) const GATEWAY: Limits = Limits { sections: OF_PROXIES, keys: &[CONNECTIONS, HEADERS] };
/// The limit that gateways also take from `proxy-defaults`.
pub(crate) const GATEWAY_HEADERS: Limits = Limits { sections: OF_PROXIES, keys: &[HEADERS] };
pub(crate) const UPSTREAM: Limits = Limits {
    sections: &[UPSTREAM_CONFIG],
    keys: &[("limits", Shape::Block), ("envoy_listener_json", Shape::Json), ("envoy_cluster_json", Shape::Json)],
};

impl Limits {
    /// Checks the limits for a listener with this protocol. The error names the first that proxies cannot enforce.
    pub(crate) fn check(&self, config: &Map<String, Value>, protocol: Protocol) -> Result<(), String> {
        self.faults(config, protocol).0.first().map_or(Ok(()), |fault| Err(format!("Config {fault}")))
    }

    /// The limits that are invalid, misspelt or in the wrong block.
    #[expect(clippy::disallowed_methods, reason = "no limit is in the table of settings")]
    pub(super) fn faults(&self, config: &Map<String, Value>, protocol: Protocol) -> Faults {
        let mut faults = Faults::default();
        // Most maps are empty, or have only the protocol from a config entry.
        if config.keys().all(|key| key == "protocol") {
            return faults;
        }
        let known = fields::keys(self.sections, "");
        let unknown = set(config).filter(|(key, _)| !known.iter().any(|known| is_same_setting(known, key)));
        let unknown: Vec<_> = unknown.map(|(key, _)| (key.as_str(), nearest_setting(key, &known))).collect();
        for &(limit, shape) in self.keys.iter().filter(|(_, shape)| protocol.is_http() || *shape != Shape::HttpNumber) {
            match setting(config, limit).filter(|value| is_set(value)) {
                Some(value) => self.check_value(limit, shape, value, &mut faults),
                None => {
                    for &(key, _) in unknown.iter().filter(|(_, meant)| *meant == Some(limit)) {
                        faults.add(key, format!("is unknown; did you mean {limit:?}?"));
                    }
                }
            }
            if shape == Shape::Block {
                let inner = fields::keys(self.sections, limit);
                for &(key, _) in unknown.iter().filter(|(key, _)| inner.iter().any(|inner| is_same_setting(inner, key)))
                {
                    faults.add(key, format!("belongs into the block {limit:?}"));
                }
            }
        }
        faults
    }

    fn check_value(&self, path: &str, shape: Shape, value: &Value, faults: &mut Faults) {
        let expected = |wanted: &str| Some(format!("must be {wanted}, not {value}"));
        let fault = match (shape, value) {
            (Shape::Number | Shape::HttpNumber, _) => {
                // A negative number and a duration of 0 ask for no limit.
                let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok());
                let is_valid = as_whole_number(value).is_some()
                    || number.is_some_and(|number| number < 0.0)
                    || value == "0s"
                    || value == "0ms";
                expected("a whole number").filter(|_| !is_valid)
            }
            (Shape::Json, Value::String(json)) => json_fault(json),
            (Shape::Json, _) => Some("must be a string that contains JSON".to_owned()),
            (Shape::Block, Value::Object(block)) => {
                let known = fields::keys(self.sections, path);
                for (key, value) in set(block) {
                    if known.iter().any(|known| is_same_setting(known, key)) {
                        self.check_value(&format!("{path}.{key}"), Shape::Number, value, faults);
                    } else {
                        faults.add(format!("{path}.{key}"), format!("is unknown; the limits are {}", known.join(", ")));
                    }
                }
                None
            }
            // HCL parsers write a block as a list with one object.
            (Shape::Block, Value::Array(items)) if items.len() <= 1 && items.iter().all(Value::is_object) => {
                items.iter().for_each(|block| self.check_value(path, shape, block, faults));
                None
            }
            (Shape::Block, _) => expected("a block"),
        };
        fault.into_iter().for_each(|reason| faults.add(path, reason));
    }
}

/// Why a text that is not empty cannot be a resource of Envoy.
pub(super) fn json_fault(json: &str) -> Option<String> {
    let error = serde_json::from_str::<Map<String, Value>>(json).err().filter(|_| !json.is_empty())?;
    Some(format!("must be a JSON object: {error}"))
}

fn set(config: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    config.iter().filter(|(_, value)| is_set(value))
}

fn is_set(value: &Value) -> bool {
    !value.is_null() && value != ""
}
