//! Converts values of a wrong type that have only one meaning: `"9000"` to a number, or `2` to a string.

use serde_json::Value;

/// Converts a string to a whole number. A string with a leading 0 is not converted, because it may be meant as octal.
#[must_use]
pub fn whole_number(value: &Value) -> Option<Value> {
    let text = value.as_str()?.trim();
    let digits = text.strip_prefix('-').unwrap_or(text);
    let plain = digits == "0" || (digits.bytes().all(|digit| digit.is_ascii_digit()) && !digits.starts_with('0'));
    if !plain {
        return None;
    }
    text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<u64>().map(Value::from)).ok()
}

/// Converts a string to a number.
pub(super) fn number(value: &Value) -> Option<Value> {
    let text = value.as_str()?.trim();
    let plain = text.bytes().all(|letter| letter.is_ascii_digit() || b"-.".contains(&letter));
    if !plain {
        return None;
    }
    text.parse::<f64>().ok().map(Value::from)
}

/// Converts a string or number to a boolean, as Consul does.
#[must_use]
pub fn boolean(value: &Value) -> Option<Value> {
    if let Some(number) = value.as_u64() {
        return (number < 2).then(|| Value::from(number == 1));
    }
    match value.as_str()?.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(Value::from(true)),
        "false" | "f" | "0" => Some(Value::from(false)),
        _ => None,
    }
}

/// Converts a whole number to a string. Other numbers are not converted, because their original text is unknown: 1.10
/// is parsed as 1.1.
#[must_use]
pub fn text(value: &Value) -> Option<Value> {
    (value.is_i64() || value.is_u64()).then(|| Value::from(value.to_string()))
}

/// Removes white space around a name.
pub(super) fn name(value: &Value) -> Option<Value> {
    let written = value.as_str()?;
    let name = written.trim();
    (name.len() < written.len()).then(|| Value::from(name))
}

/// Converts a single value to a list, and an empty string to an empty list.
pub(super) fn list(value: &Value) -> Option<Value> {
    match value {
        Value::String(text) if text.is_empty() => Some(Value::Array(Vec::new())),
        Value::String(_) | Value::Number(_) | Value::Bool(_) => Some(Value::Array(vec![value.clone()])),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_unambiguous_values_are_converted() {
        for (written, meant) in [
            (json!("9000"), Some(json!(9000))),
            (json!(" -1 "), Some(json!(-1))),
            (json!("0"), Some(json!(0))),
            (json!("18446744073709551615"), Some(json!(u64::MAX))),
            (json!("010"), None),
            (json!("+1"), None),
            (json!("1e3"), None),
            (json!(""), None),
            (json!("-"), None),
            (json!(true), None),
        ] {
            assert_eq!(whole_number(&written), meant, "{written}");
        }
        let booleans =
            [json!("True"), json!("0"), json!(1), json!("yes"), json!(2), json!("")].map(|value| boolean(&value));
        assert_eq!(booleans, [Some(json!(true)), Some(json!(false)), Some(json!(true)), None, None, None]);
        assert_eq!([json!(2), json!(1.1), json!(true)].map(|value| text(&value)), [Some(json!("2")), None, None]);
        assert_eq!([json!("1.5"), json!("inf"), json!("")].map(|value| number(&value)), [Some(json!(1.5)), None, None]);
    }
}
