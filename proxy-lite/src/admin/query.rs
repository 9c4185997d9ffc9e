//! The query string of a request to the admin interface.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// The parameters of a query string with their values, which may be empty.
pub(super) struct Query<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Query<'a> {
    pub(super) fn parse(query: &'a str) -> Self {
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_ref())
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_ref())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn first(&self) -> Option<(&str, &str)> {
        self.0.first().map(|(name, value)| (name.as_ref(), value.as_ref()))
    }
}

/// Decodes the percent-encoding of a query string. An invalid escape stays as it is, and so does a plus sign, which
/// regular expressions need.
fn decode(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded() {
        let query = Query::parse("graceful&filter=%5Ea+b%&x=1=2");
        assert_eq!((query.get("filter"), query.get("x")), (Some("^a+b%"), Some("1=2")));
        assert!(query.has("graceful") && !query.has("format"));
    }
}
