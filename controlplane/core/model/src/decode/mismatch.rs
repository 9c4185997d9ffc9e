//! Decoding errors, with texts for API clients, as in Go's decoders, and texts for the authors of files.

use serde_json::Value;

use super::place::Step;

/// The most characters of a value that an error shows.
const SHOWN_MAX: usize = 40;

/// A decoding error with the path of the faulty value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mismatch {
    /// The path of the faulty value. Empty if it is unknown.
    pub(super) steps: Vec<Step>,
    /// The path of the faulty value as a string: `checks[0].http`.
    pub(super) path: String,
    pub(super) cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An unknown key in the document, with the most similar known one.
    Unknown { spelling_hint: Option<&'static str> },
    /// A value of a wrong type. `wanted` is the name of the expected type in Go.
    Type { wanted: &'static str, found: Found },
    /// An error from the Rust type into which the value is decoded, such as an invalid duration.
    Refused(String),
    /// A complete text of a decoding error, to which no path is added.
    Verbatim(String),
}

/// A value of a wrong type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// The JSON type of the faulty value.
    pub(super) kind: &'static str,
    /// The faulty value, shortened. Lists, blocks, and strings where a list or block was expected are described only by
    /// their type, because they may contain secrets.
    pub(super) shown: String,
}

impl Found {
    pub(super) fn new(kind: &'static str, value: &Value, wanted: &str) -> Self {
        let shown = match value {
            Value::String(_) if matches!(plain(wanted), "a list" | "a block") => "a string".to_owned(),
            Value::Array(_) => "a list".to_owned(),
            Value::Object(_) => "a block".to_owned(),
            Value::Null => "nothing".to_owned(),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                let written = value.to_string();
                match written.char_indices().nth(SHOWN_MAX) {
                    Some((end, _)) => format!("{}…", &written[..end]),
                    None => written,
                }
            }
        };
        Self { kind, shown }
    }
}

impl Mismatch {
    /// The decoding error's text for API clients, as in Consul.
    pub(super) fn in_go(&self) -> String {
        let path = &self.path;
        match &self.cause {
            Cause::Unknown { .. } => format!("invalid config key {}", self.unknown_in_go()),
            Cause::Type { wanted, found } if path.is_empty() => {
                format!("json: cannot unmarshal {} into Go value of type {wanted}", found.kind)
            }
            Cause::Type { wanted, found } => {
                format!("json: cannot unmarshal {} into Go struct field {path} of type {wanted}", found.kind)
            }
            Cause::Refused(text) if path.is_empty() => text.clone(),
            Cause::Refused(text) => format!("{path}: {text}"),
            Cause::Verbatim(text) => text.clone(),
        }
    }

    /// The unknown key in quotes, with a spelling hint.
    pub(super) fn unknown_in_go(&self) -> String {
        match self.cause {
            Cause::Unknown { spelling_hint: Some(name) } => format!("{:?} (did you mean {name:?}?)", self.path),
            Cause::Unknown { spelling_hint: None } | Cause::Type { .. } | Cause::Refused(_) | Cause::Verbatim(_) => {
                format!("{:?}", self.path)
            }
        }
    }

    /// The decoding error's text for the author of a file, without the path.
    pub(super) fn in_plain_words(&self) -> String {
        match &self.cause {
            Cause::Unknown { spelling_hint } => {
                unknown(spelling_hint.map(|name| spelled_like(&self.path, name)).as_deref())
            }
            Cause::Type { wanted, found } => format!("expected {}, found {}", plain(wanted), found.shown),
            Cause::Refused(text) => match text.strip_prefix("time: ") {
                Some(fault) => format!("{fault}: write it like \"10s\" or \"200ms\""),
                None => text.clone(),
            },
            Cause::Verbatim(text) => text.clone(),
        }
    }
}

/// The error text for an unknown key, with a spelling hint.
#[must_use]
pub fn unknown(spelling_hint: Option<&str>) -> String {
    match spelling_hint {
        Some(name) => format!("is not a known key; did you mean {name:?}?"),
        None => "is not a known key".to_owned(),
    }
}

/// The name of a Go type in errors for the authors of files, such as "a list".
fn plain(wanted: &str) -> &str {
    match wanted {
        "bool" => "true or false",
        "string" => "a string",
        "float64" => "a number",
        "[]" => "a list",
        number if number.starts_with("int") || number.starts_with("uint") => "a whole number",
        _ => "a block",
    }
}

/// Converts a known field name to the style of the document: `enable_tag_override` if the last key of `path` begins
/// with a lower case letter, else `EnableTagOverride`.
fn spelled_like(path: &str, name: &str) -> String {
    let written = path.rsplit('.').next().unwrap_or_default();
    if written.starts_with(char::is_uppercase) {
        return name.to_owned();
    }

    let letters: Vec<char> = name.chars().collect();
    let mut spelled = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let follows = at.checked_sub(1).map(|before| letters[before]);
        let ends_capitals = letters.get(at + 1).is_some_and(|next| next.is_lowercase());
        let begins_word =
            follows.is_some_and(|before| before.is_lowercase() || (before.is_uppercase() && ends_capitals));
        if letter.is_uppercase() && begins_word {
            spelled.push('_');
        }
        spelled.extend(letter.to_lowercase());
    }
    spelled
}

#[cfg(test)]
mod tests {
    use super::spelled_like;

    #[test]
    fn spelling_hints_have_the_style_of_the_document() {
        for (name, small) in [
            ("EnableTagOverride", "enable_tag_override"),
            ("GRPCUseTLS", "grpc_use_tls"),
            ("TLSServerName", "tls_server_name"),
            ("ID", "id"),
        ] {
            assert_eq!(spelled_like("checks[0].x", name), small);
            assert_eq!(spelled_like("Checks[0].X", name), name);
        }
    }
}
