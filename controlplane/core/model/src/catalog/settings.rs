//! Reads settings from the free-form `Config` maps of proxies, upstreams and config entries. Users write the keys in
//! snake case or camel case, and some write numbers as strings.

use serde_json::{Map, Value};

use crate::decode::spelling_hint;

/// The keys of `Config` maps that are read outside the plan of a proxy, and whose defaults are the same in all releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKey {
    Protocol,
    BindAddress,
    BindPort,
    /// Lets the listeners on 0.0.0.0, and that for redirected connections, accept IPv6 too.
    ListenIpv6,
    ProxyProtocol,
    ServerNames,
    MaxRequestHeadersKb,
}

impl ConfigKey {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Protocol => "protocol",
            Self::BindAddress => "bind_address",
            Self::BindPort => "bind_port",
            Self::ListenIpv6 => "listen_ipv6",
            Self::ProxyProtocol => "proxy_protocol",
            Self::ServerNames => "server_names",
            Self::MaxRequestHeadersKb => "max_request_headers_kb",
        }
    }

    /// The value of this key, in any spelling.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "none of these keys is in the table of settings")]
    pub fn get(self, config: &Map<String, Value>) -> Option<&Value> {
        setting(config, self.as_str())
    }

    /// Whether this key is set to true.
    #[must_use]
    pub fn is_on(self, config: &Map<String, Value>) -> bool {
        self.get(config).and_then(as_flag) == Some(true)
    }

    /// The value of this key as a port.
    #[must_use]
    pub fn port(self, config: &Map<String, Value>) -> Option<u16> {
        as_whole_number(self.get(config)?)?.try_into().ok()
    }
}

/// The value of a key in a `Config` map. Case and underscores are ignored: `MaxFailures` and `max_failures` are the
/// same key.
#[must_use]
pub fn setting<'a>(config: &'a Map<String, Value>, key: &str) -> Option<&'a Value> {
    config.get(key).or_else(|| config.iter().find(|(name, _)| is_same_setting(name, key)).map(|(_, value)| value))
}

/// Whether two keys of `Config` maps are equal without regard to case and underscores.
#[must_use]
pub fn is_same_setting(one: &str, two: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = u8> {
        text.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    letters(one).eq(letters(two))
}

/// The known key that an unknown one is a misspelling of, in snake case or camel case.
#[must_use]
pub fn nearest_setting<'a>(key: &str, known: &[&'a str]) -> Option<&'a str> {
    /// A key that differs more in length from a known one is another setting.
    const LENGTH_DIFFERENCE_MAX: usize = 3;

    let letters = |text: &str| text.replace(['_', '-'], "").to_ascii_lowercase();
    let written = letters(key);
    let candidates: Vec<String> = known.iter().map(|known| letters(known)).collect();

    let hint = spelling_hint(&written, candidates.iter().map(String::as_str))?;
    let position = candidates.iter().position(|candidate| candidate == hint)?;
    (hint.len().abs_diff(written.len()) <= LENGTH_DIFFERENCE_MAX).then(|| known[position])
}

/// Parses true or false, as people and templates write them: `true`, `"True"`, `"yes"`, `"on"` or `1`.
#[must_use]
pub fn as_flag(value: &Value) -> Option<bool> {
    let word = match value {
        Value::Bool(flag) => return Some(*flag),
        Value::String(text) => text.trim().to_ascii_lowercase(),
        Value::Number(_) => as_whole_number(value)?.to_string(),
        Value::Null | Value::Array(_) | Value::Object(_) => return None,
    };

    match word.as_str() {
        "true" | "t" | "yes" | "y" | "on" | "enabled" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "disabled" | "0" => Some(false),
        _ => None,
    }
}

/// Parses a whole number of 0 or more, given as a number or a string.
#[must_use]
pub fn as_whole_number(value: &Value) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_u64().or_else(|| whole(number.as_f64()?)),
        Value::String(text) => text.trim().parse().ok(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Converts a float without a fraction to an integer. Values from HCL can be floats.
fn whole(number: f64) -> Option<u64> {
    let fits = (0.0..9e15).contains(&number) && number.fract() == 0.0;
    fits.then_some(number as u64)
}
