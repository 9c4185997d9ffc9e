//! Reads the `Config` of an auth method. Its keys are case-insensitive.

use serde_json::{Map, Value};

/// The `Config` of one auth method, without unknown keys.
pub(super) struct MethodConfig<'a>(&'a Map<String, Value>);

/// Checks that no key has different values under two spellings, of which only the first would count.
pub(super) fn check_spellings(config: &Map<String, Value>) -> Result<(), String> {
    for (key, value) in config {
        if let Some((other, _)) = config.iter().find(|(other, its)| other.eq_ignore_ascii_case(key) && *its != value) {
            return Err(format!("Config.{key} and Config.{other} are the same setting with different values"));
        }
    }
    Ok(())
}

impl<'a> MethodConfig<'a> {
    pub(super) fn new(config: &'a Map<String, Value>, known: &[&str]) -> Result<Self, String> {
        let is_unknown = |key: &&String| !known.iter().any(|known| known.eq_ignore_ascii_case(key));
        let unknown: Vec<_> = config.keys().filter(is_unknown).map(String::as_str).collect();
        if unknown.is_empty() {
            return Ok(Self(config));
        }
        let unknown = unknown.join(", ");
        Err(format!("error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: {unknown}"))
    }

    fn get(&self, key: &str) -> Option<&'a Value> {
        let found = self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(key)).map(|(_, value)| value);
        found.filter(|value| !value.is_null())
    }

    /// Whether a switch has another value than "off".
    pub(super) fn is_on(&self, key: &str) -> bool {
        let is_off = |text: &str| matches!(text.to_ascii_lowercase().as_str(), "" | "0" | "f" | "false");
        self.get(key).is_some_and(|value| value != false && value != 0 && !value.as_str().is_some_and(is_off))
    }

    pub(super) fn text(&self, key: &str) -> Result<String, String> {
        match self.get(key) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.clone()),
            Some(_) => Err(format!("error decoding config: '{key}' expected a string")),
        }
    }

    pub(super) fn texts(&self, key: &str) -> Result<Vec<String>, String> {
        let fault = || format!("error decoding config: '{key}' expected a list of strings");
        match self.get(key) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) => {
                items.iter().map(|item| item.as_str().map(str::to_owned).ok_or_else(fault)).collect()
            }
            Some(Value::String(none)) if none.is_empty() => Ok(Vec::new()),
            // As in Consul, a single string is accepted as a list of one.
            Some(Value::String(one)) => Ok(vec![one.clone()]),
            Some(_) => Err(fault()),
        }
    }

    pub(super) fn pairs(&self, key: &str) -> Result<Vec<(String, String)>, String> {
        let fault = || format!("error decoding config: '{key}' expected a map of strings");
        match self.get(key) {
            None => Ok(Vec::new()),
            Some(Value::Object(fields)) => fields
                .iter()
                .map(|(name, value)| Ok((name.clone(), value.as_str().ok_or_else(fault)?.to_owned())))
                .collect(),
            Some(_) => Err(fault()),
        }
    }

    /// A leeway for the times in a JWT, in whole seconds. A missing value or 0 means `usual`; a negative value, such as
    /// `-1`, `"-1"`, `"-1ns"` or `"-1s"`, means none. Numbers are nanoseconds, as in Go.
    pub(super) fn leeway(&self, key: &str, usual: i64) -> Result<i64, String> {
        const NANOS_PER_SECOND: i64 = 1_000_000_000;

        let invalid = || format!("error decoding config: '{key}' expected a duration like \"30s\", or -1 for none");
        let nanos = match self.get(key) {
            None => return Ok(usual),
            Some(Value::Number(nanos)) => nanos.as_i64().ok_or_else(invalid)?,
            Some(Value::String(text)) => match text.trim().strip_prefix('-') {
                Some(rest) if rest.bytes().all(|byte| byte.is_ascii_digit()) && !rest.is_empty() => -1,
                Some(rest) => weft_model::GoDuration::parse(rest).map(|_| -1).map_err(|_| invalid())?,
                None if matches!(text.trim(), "" | "0") => 0,
                None => {
                    let duration = weft_model::GoDuration::parse(text.trim()).map_err(|_| invalid())?;
                    i64::try_from(duration.0.as_nanos()).map_err(|_| invalid())?
                }
            },
            Some(_) => return Err(invalid()),
        };

        if nanos == 0 {
            return Ok(usual);
        }
        Ok(nanos.max(0) / NANOS_PER_SECOND)
    }
}
