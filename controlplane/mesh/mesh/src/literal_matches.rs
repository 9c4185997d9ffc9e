//! Finds conditions that do not match what their author probably means: a `*` that is no wildcard, and a path that no
//! request has when intentions decide.

use serde_json::Value;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::intention::HttpPermission;
use weft_names::path::{NormalizedPath, PathRules, normalize};

/// The reasons of the notices about routes, rate limits and invariants.
pub(crate) fn of_entry(entry: &ConfigEntry) -> Vec<String> {
    if !matches!(entry.kind(), Kind::ServiceRouter | Kind::HttpRoute | Kind::ServiceDefaults | Kind::Invariant) {
        return Vec::new();
    }
    asterisks(&entry.to_json())
}

/// The reasons of the notices about a permission of an intention.
pub(crate) fn of_permission(http: &HttpPermission, rules: PathRules) -> Vec<String> {
    let mut reasons = asterisks(&weft_codec::json::to_value(http).unwrap_or_default());
    // The last segment of a prefix can go on: `/.` matches `/.git`.
    for (field, path, rest) in [("PathExact", &http.path_exact, ""), ("PathPrefix", &http.path_prefix, "x")] {
        let sample = format!("{path}{rest}");
        let why = match normalize(&sample, rules) {
            _ if path.is_empty() => continue,
            _ if path.contains(['?', '#']) => "paths are compared without query and fragment".to_owned(),
            _ if !path.bytes().all(|byte| byte.is_ascii_graphic()) => {
                "percent-encode spaces and characters outside ASCII".to_owned()
            }
            Ok(NormalizedPath::Path(normal)) if normal != sample => {
                format!("proxies normalize it to {:?} first", normal.strip_suffix(rest).unwrap_or(&normal))
            }
            Ok(_) | Err(_) => continue,
        };
        reasons.push(format!("{field} {path:?} is the path of no request: {why}"));
    }
    reasons
}

fn asterisks(document: &Value) -> Vec<String> {
    let mut reasons: Vec<_> = document.as_array().into_iter().flatten().flat_map(asterisks).collect();
    for (field, value) in document.as_object().into_iter().flatten() {
        let is_path_match = field == "Path" && matches!(value["Match"].as_str(), Some("exact" | "prefix"));
        let text = if is_path_match { &value["Value"] } else { value }.as_str().unwrap_or_default();
        let is_pattern = match field.as_str() {
            "PathExact" | "PathPrefix" | "Path" => text.contains('*'),
            "Prefix" => text.ends_with('*'),
            "Suffix" => text.starts_with('*'),
            // These have no conditions.
            "Meta" | "Set" | "Add" | "Redirect" | "URLRewrite" | "EnvoyExtensions" => continue,
            _ => false,
        };
        if is_pattern {
            reasons.push(format!("the * in {field} {text:?} is no wildcard, and matches only an asterisk"));
        }
        reasons.extend(asterisks(value));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::settings::HttpRules;

    #[test]
    fn only_prefixes_that_miss_their_requests_are_reported() {
        let reasons = |prefix: &str| {
            let http = HttpPermission { path_prefix: prefix.to_owned(), ..HttpPermission::default() };
            of_permission(&http, HttpRules::default().of_paths()).concat()
        };
        for right in ["", "/", "/admin/", "/.", "/a%20b", "/100%"] {
            assert_eq!(reasons(right), "");
        }
        for (wrong, why) in [
            ("/admin/*", "no wildcard"),
            ("/a//b/", "to \"/a/b/\""),
            ("/%7Eann", "to \"/~ann\""),
            ("/a?b=1", "without query"),
            ("/büro", "percent-encode"),
        ] {
            assert!(reasons(wrong).contains(why), "{wrong}");
        }
    }

    #[test]
    fn asterisks_count_only_in_literal_conditions() {
        for (document, count) in [
            (json!({ "Matches": [{ "Path": { "Match": "prefix", "Value": "/a/*" } }] }), 1),
            (json!({ "Matches": [{ "Path": { "Match": "regex", "Value": "/a/.*" } }] }), 0),
            (json!({ "Header": [{ "Suffix": "*.test" }, { "Exact": "*/*" }] }), 1),
            (json!({ "PathRegex": "/.*", "Meta": { "Path": "/*" } }), 0),
        ] {
            assert_eq!(asterisks(&document).len(), count, "{document}");
        }
    }
}
