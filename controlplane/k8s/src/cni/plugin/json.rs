//! Finds a field in a JSON object. The plugin only passes values on, so it needs no parser.

/// The text of a top-level field's value.
pub(super) fn field<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    let key = format!("\"{name}\"");
    let mut rest = object.trim_start().strip_prefix('{')?;
    loop {
        let end = end_of_member(rest)?;
        if let Some(after_key) = rest[..end].trim_start().strip_prefix(key.as_str()) {
            return after_key.trim_start().strip_prefix(':').map(str::trim);
        }
        rest = rest[end..].strip_prefix(',')?;
    }
}

/// The position of the comma or brace after the first `"key": value` of a text.
fn end_of_member(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = text.bytes().enumerate();
    while let Some((position, byte)) = bytes.next() {
        match byte {
            b'\\' => {
                bytes.next();
            }
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b',' | b'}' if depth == 0 => return Some(position),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::field;

    #[test]
    fn each_field_is_found_as_a_parser_finds_it() {
        let object = json!({"a": {"c": [1, {"b": 2}]}, "ab": "ä\", \"b\": }]\\", "b": [[], {}], "c": null});
        for text in [format!("{object}"), format!(" {object:#}\n")] {
            for (name, value) in object.as_object().unwrap() {
                assert_eq!(serde_json::from_str::<Value>(field(&text, name).unwrap()).unwrap(), *value);
            }
            for (end, _) in text.char_indices() {
                assert_eq!(field(&text[..end], "d"), None);
            }
        }
    }
}
