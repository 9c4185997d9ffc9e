//! Warnings about parts of a file that are valid, but that its author may have meant differently.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Document, Places, lexer};
use crate::decode::fold;

/// The warnings about `document`, which was parsed from `text`. Each begins with its line and column.
#[must_use]
pub fn warnings(text: &str, document: &Document) -> Vec<String> {
    let numbers = lexer::tokens(text).map(|tokens| tokens.leading_zeros).unwrap_or_default();
    let warning = |(place, written)| format!("{place}: {written} is read as a decimal number: remove the leading 0");
    let mut found: Vec<String> = numbers.into_iter().map(warning).collect();
    repeated_keys(&document.value, &document.places, &mut found);
    found
}

/// Reports keys of one block that differ only in case or underscores.
fn repeated_keys(value: &Value, places: &Places, warnings: &mut Vec<String>) {
    match value {
        Value::Array(items) => {
            for (position, item) in items.iter().enumerate() {
                repeated_keys(item, places.items.get(position).unwrap_or(places), warnings);
            }
        }
        Value::Object(fields) => {
            let mut seen = BTreeMap::new();
            for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
                let folded = fold(key);
                let places = places.fields.get(key).unwrap_or(places);

                // The keys of metadata are the user's own, and case-sensitive.
                if !folded.ends_with("meta") {
                    repeated_keys(value, places, warnings);
                }

                if let Some(earlier) = seen.insert(folded, key) {
                    warnings.push(format!(
                        "{}: {earlier:?} is set again as {key:?}, which overrides it: remove one",
                        places.at
                    ));
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
