//! Regular expressions with non-ASCII characters, which proxies do not match.

use serde_json::Value;
use weft_model::config_entry::{ConfigEntry, Kind, ServiceIntentions};

use super::Code;

/// The findings about the conditions of routes, intentions and rate limits.
pub(super) fn of_entry(entry: &ConfigEntry) -> Vec<(Code, String)> {
    if !matches!(entry.kind(), Kind::ServiceRouter | Kind::HttpRoute | Kind::ServiceIntentions | Kind::ServiceDefaults)
    {
        return Vec::new();
    }

    if let Some(intentions) = entry.document::<ServiceIntentions>()
        && intentions.sources.iter().all(|source| source.permissions.is_empty())
    {
        return Vec::new();
    }

    let document = entry.to_json();
    let message = |text: &str| format!("{text:?} has non-ASCII characters, but regular expressions match only ASCII");
    non_ascii(&document).into_iter().map(|text| (Code::IgnoredSetting, message(text))).collect()
}

fn non_ascii(document: &Value) -> Vec<&str> {
    let mut found: Vec<_> = document.as_array().into_iter().flatten().flat_map(non_ascii).collect();
    for (field, value) in document.as_object().into_iter().flatten() {
        let is_expression = match field.as_str() {
            "Regex" | "PathRegex" => true,
            "Value" => document["Match"] == "regex",
            // Users choose the keys of these maps.
            "Meta" | "LegacyMeta" | "Set" | "Add" | "EnvoyExtensions" => continue,
            _ => false,
        };
        found.extend(value.as_str().filter(|text| is_expression && !text.is_ascii()));
        found.extend(non_ascii(value));
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_expressions_with_non_ascii_characters_are_found() {
        for (document, expected) in [
            (json!({ "Header": [{ "Regex": "José" }, { "Regex": "Jose" }, { "Exact": "Zoë" }] }), "José"),
            (json!([{ "Match": "regex", "Value": "a|é" }, { "Match": "exact", "Value": "é" }]), "a|é"),
            (json!({ "PathRegex": "/büro", "Meta": { "Regex": "é" } }), "/büro"),
        ] {
            assert_eq!(non_ascii(&document), [expected]);
        }
    }
}
