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

        // Pair each unknown key with the known key that it resembles most.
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

            // Report the keys of a block that were written next to it.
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

    /// Checks that the value at `path` has the shape of its limit.
    fn check_value(&self, path: &str, shape: Shape, value: &Value, faults: &mut Faults) {
        match (shape, value) {
            (Shape::Number | Shape::HttpNumber, _) if is_valid_number(value) => {}
            (Shape::Number | Shape::HttpNumber, _) => faults.add(path, format!("must be a whole number, not {value}")),

            (Shape::Json, Value::String(json)) => {
                if let Some(reason) = json_fault(json) {
                    faults.add(path, reason);
                }
            }
            (Shape::Json, _) => faults.add(path, "must be a string that contains JSON"),

            (Shape::Block, Value::Object(block)) => self.check_block(path, block, faults),
            // HCL parsers write a block as a list with one object.
            (Shape::Block, Value::Array(items)) if items.len() <= 1 && items.iter().all(Value::is_object) => {
                if let Some(Value::Object(block)) = items.first() {
                    self.check_block(path, block, faults);
                }
            }
            (Shape::Block, _) => faults.add(path, format!("must be a block, not {value}")),
        }
    }

    /// Checks that a block has only known keys, and that their values are numbers.
    fn check_block(&self, path: &str, block: &Map<String, Value>, faults: &mut Faults) {
        let known = fields::keys(self.sections, path);
        for (key, value) in set(block) {
            if known.iter().any(|known| is_same_setting(known, key)) {
                self.check_value(&format!("{path}.{key}"), Shape::Number, value, faults);
            } else {
                faults.add(format!("{path}.{key}"), format!("is unknown; the limits are {}", known.join(", ")));
            }
        }
    }
}

/// Whether a limit is a whole number, or is turned off by a negative number or a duration of 0.
fn is_valid_number(value: &Value) -> bool {
    let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok());
    as_whole_number(value).is_some() || number.is_some_and(|number| number < 0.0) || value == "0s" || value == "0ms"
}

/// Why a text that is not empty cannot be a resource of Envoy.
pub(super) fn json_fault(json: &str) -> Option<String> {
    if json.is_empty() {
        return None;
    }
    let error = serde_json::from_str::<Map<String, Value>>(json).err()?;
    Some(format!("must be a JSON object: {error}"))
}

fn set(config: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    config.iter().filter(|(_, value)| is_set(value))
}

fn is_set(value: &Value) -> bool {
    !value.is_null() && value != ""
}
