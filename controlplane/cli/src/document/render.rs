//! Writes a document as text that [`entries`](super::entries) reads as the same value.

use serde_json::{Map, Value};

use crate::output;

/// The syntax of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Syntax {
    #[default]
    Hcl,
    Json,
    Yaml,
}

impl Syntax {
    pub(crate) const fn extension(self) -> &'static str {
        match self {
            Self::Hcl => "hcl",
            Self::Json => "json",
            Self::Yaml => "yaml",
        }
    }

    pub(crate) fn render(self, document: &Value) -> String {
        let text = match (self, document.as_object()) {
            (Self::Hcl, Some(fields)) => hcl_fields(fields).join("\n"),
            (Self::Yaml, _) => yaml(document).join("\n"),
            (Self::Json | Self::Hcl, _) => output::json_text(document, "  "),
        };
        text + "\n"
    }
}

fn hcl_fields(fields: &Map<String, Value>) -> Vec<String> {
    fields.iter().map(|(name, value)| format!("{} = {}", word(name), hcl(value))).collect()
}

fn hcl(value: &Value) -> String {
    let block = |lines: Vec<String>| lines.join("\n").replace('\n', "\n  ");
    match value {
        Value::Object(fields) if !fields.is_empty() => format!("{{\n  {}\n}}", block(hcl_fields(fields))),
        Value::Array(items) if items.iter().any(Value::is_object) => {
            format!("[\n  {}\n]", block(items.iter().map(|item| hcl(item) + ",").collect()))
        }
        Value::Array(items) => format!("[{}]", output::joined(items.iter().map(hcl), ", ")),
        Value::String(text) => quoted(text),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

/// The lines of a value in block style.
fn yaml(value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) if is_yaml_block(value) => {
            fields.iter().flat_map(|(name, value)| yaml_field(name, value)).collect()
        }
        Value::Array(items) if is_yaml_block(value) => {
            items.iter().flat_map(|item| indented_yaml("- ", item)).collect()
        }
        Value::String(text) => vec![word(text)],
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => vec![value.to_string()],
    }
}

/// Whether a value needs lines of its own: a list or an object that is not empty.
fn is_yaml_block(value: &Value) -> bool {
    value.as_array().is_some_and(|items| !items.is_empty())
        || value.as_object().is_some_and(|fields| !fields.is_empty())
}

fn yaml_field(name: &str, value: &Value) -> Vec<String> {
    if !is_yaml_block(value) {
        return vec![format!("{}: {}", word(name), yaml(value).concat())];
    }

    let mut lines = vec![format!("{}:", word(name))];
    lines.extend(indented_yaml("  ", value));
    lines
}

/// The lines of a value, with `first_prefix` before the first one and two spaces before the others.
fn indented_yaml(first_prefix: &str, value: &Value) -> Vec<String> {
    let mut lines = yaml(value);
    for (position, line) in lines.iter_mut().enumerate() {
        line.insert_str(0, if position == 0 { first_prefix } else { "  " });
    }
    lines
}

/// A text without quotes, if HCL and all versions of YAML read it as text.
fn word(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        && !["true", "false", "null", "yes", "no", "on", "off", "y", "n"].contains(&text.to_lowercase().as_str());
    if is_plain { text.to_owned() } else { quoted(text) }
}

/// A string of JSON without the characters that YAML forbids, and without `${`, after which HCL reads no escapes.
fn quoted(text: &str) -> String {
    let escaped = |c: char| {
        if c.is_control() || ['\u{feff}', '\u{fffe}', '\u{ffff}'].contains(&c) {
            format!("\\u{:04x}", u32::from(c))
        } else {
            c.to_string()
        }
    };
    Value::from(text).to_string().replace("${", "\\u0024{").chars().map(escaped).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::document::entries;

    const TEXT: &str = r#"([-a1 .:#*&$"'{}\\\n\t\x00\x7f\u{85}\u{2028}\u{feff}é😀]|\$\{|null|Kind){0,5}"#;

    fn value() -> impl Strategy<Value = Value> {
        let others = prop::sample::select(vec![json!(null), json!(true), json!(-1), json!(33.33), json!(u64::MAX)]);
        prop_oneof![TEXT.prop_map(Value::from), others].prop_recursive(3, 16, 3, |inner| {
            let fields = prop::collection::btree_map(TEXT, inner.clone(), 0..3).prop_map(|fields| json!(fields));
            prop_oneof![prop::collection::vec(inner, 0..3).prop_map(Value::from), fields]
        })
    }

    proptest! {
        #[test]
        fn the_reader_gets_the_written_value(value in value()) {
            let document = json!({ "Kind": "mesh", "Config": value });
            for syntax in [Syntax::Hcl, Syntax::Json, Syntax::Yaml] {
                let read = entries::parse(&format!("x.{}", syntax.extension()), &syntax.render(&document)).unwrap();
                prop_assert_eq!(read.iter().map(|entry| &entry.value).collect::<Vec<_>>(), [&document]);
            }
        }
    }
}
