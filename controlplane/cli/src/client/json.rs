//! Reads the JSON of responses into the types with which the API has written it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::ClientError;

/// A response as a type of the API, and as it was sent: with the fields that this version does not know.
#[derive(Debug, Default)]
pub(crate) struct Json<T> {
    pub(crate) typed: T,
    pub(crate) raw: Value,
}

/// Parses the body of a response. `null`, which is also Go's empty list, gives the default value.
pub(crate) fn parse<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, ClientError> {
    weft_codec::json::from_slice(body)
        .map(Option::unwrap_or_default)
        .map_err(|error| ClientError::NotJson(error.to_string()))
}

/// Like [`parse`], for a response or a part of one that is JSON already.
pub(crate) fn parse_value<T: DeserializeOwned + Default>(value: &Value) -> Result<T, ClientError> {
    parse(value.to_string().as_bytes())
}

impl<T: DeserializeOwned + Default> Json<T> {
    pub(crate) fn of(raw: Value) -> Result<Self, ClientError> {
        Ok(Self { typed: parse_value(&raw)?, raw })
    }
}

impl<T: Serialize> Json<T> {
    /// Changes the typed value, and writes the fields that differ afterwards into the raw one.
    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut T)) {
        let before = weft_codec::json::value(&self.typed);
        change(&mut self.typed);
        if let (Value::Object(after), Value::Object(raw)) = (weft_codec::json::value(&self.typed), &mut self.raw) {
            raw.extend(after.into_iter().filter(|(field, value)| before[field] != *value));
        }
    }
}

/// Keeps the same rows of a list in its typed and in its raw form.
pub(crate) fn retain_rows<T>(typed: &mut Vec<T>, raw: &mut Value, mut keeps: impl FnMut(&T) -> bool) {
    let kept: Vec<_> = typed.iter().map(&mut keeps).collect();
    let (mut of_typed, mut of_raw) = (kept.iter(), kept.iter());
    typed.retain(|_| of_typed.next() == Some(&true));
    if let Some(rows) = raw.as_array_mut() {
        rows.retain(|_| of_raw.next() == Some(&true));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weft_api::wire::acl::TokenRow;
    use weft_api::wire::changes::ChangeReport;
    use weft_policy::observed::proxies::AllProxies;
    use weft_policy::observed::proxies::SyncState;

    use super::*;

    #[test]
    fn null_and_missing_fields_are_empty() {
        assert!(parse::<Vec<TokenRow>>(b"null").unwrap().is_empty());
        let token: TokenRow = parse(br#"{"AccessorID": "a", "Policies": null, "Hash": null}"#).unwrap();
        assert_eq!((token.accessor_id.as_str(), token.policies.len(), token.secret_id), ("a", 0, None));
    }

    #[test]
    fn an_unknown_or_missing_variant_equals_no_known_one() {
        let all: AllProxies =
            parse(br#"{"Proxies": [{"State": "draining", "Later": 1}, {}, {"State": "in-step"}]}"#).unwrap();
        let states: Vec<_> =
            all.proxies.iter().map(|one| (one.state.to_string(), one.state.is(SyncState::InStep))).collect();
        assert_eq!(states, [("draining".to_owned(), false), (String::new(), false), ("in-step".to_owned(), true)]);
    }

    #[test]
    fn an_edit_keeps_unknown_fields_and_adds_no_missing_ones() {
        let mut report = Json::<ChangeReport>::of(json!({"Later": 1, "Complete": true})).unwrap();
        assert!(report.typed.datacenters.is_none());
        report.edit(|report| report.complete = false);
        assert_eq!(report.raw, json!({"Later": 1, "Complete": false}));
    }
}
