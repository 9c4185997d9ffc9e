//! Compares two JSON documents field by field.

use serde_json::Value;

/// One line for each field that differs: `-` with its value in `before`, `+` with its value in `after`.
pub(super) fn lines(before: &Value, after: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    compare("", before, after, &mut lines);
    lines
}

fn compare(path: &str, before: &Value, after: &Value, lines: &mut Vec<String>) {
    match (before, after) {
        _ if before == after => {}
        (Value::Object(old), Value::Object(new)) => {
            for name in old.keys().chain(new.keys().filter(|name| !old.contains_key(*name))) {
                compare(&format!("{path}.{name}"), &before[name], &after[name], lines);
            }
        }

        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (position, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{position}]"), old, new, lines);
            }
        }

        // One more element moves all later ones, so lists of different lengths are compared as sets.
        (Value::Array(old), Value::Array(new)) => {
            for (sign, own, other) in [('-', old, new), ('+', new, old)] {
                let only = own.iter().enumerate().filter(|(_, element)| !other.contains(element));
                lines.extend(only.map(|(position, element)| format!("{sign} {path}[{position}]: {element}")));
            }
        }

        _ => {
            let sides = [('-', before), ('+', after)].into_iter().filter(|(_, value)| !value.is_null());
            let path = if path.is_empty() { "." } else { path };
            lines.extend(sides.map(|(sign, value)| format!("{sign} {path}: {value}")));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_changed_fields_and_elements_are_shown() {
        let before = json!({"name": "a", "chains": [{"port": 1}], "hosts": ["x", "z"], "old": true});
        let after = json!({"name": "a", "chains": [{"port": 2}], "hosts": ["x", "y", "z"], "new": {"b": 1}});
        let wanted =
            ["- .chains[0].port: 1", "+ .chains[0].port: 2", "+ .hosts[1]: \"y\"", "- .old: true", "+ .new: {\"b\":1}"];
        assert_eq!(lines(&before, &after), wanted);
    }
}
