//! Reads settings from the free-form `Config` maps of proxies, upstreams and config entries. Users write the keys in
//! snake case or camel case, and some write numbers as strings.

use serde_json::{Map, Value};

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
