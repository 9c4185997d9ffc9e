//! The places of a request at which Envoy looks for JWTs.

use percent_encoding::percent_decode_str;

use crate::matcher::{RequestAttributes, cookie};

/// The place of a token in a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Location {
    /// The name is in lower case.
    Header {
        name: String,
        prefix: String,
    },
    QueryParameter(String),
    Cookie(String),
}

impl Location {
    pub(super) const fn is_cookie(&self) -> bool {
        matches!(self, Self::Cookie(..))
    }

    /// The name of the header, if the place is one.
    pub(super) fn header(&self) -> Option<&str> {
        if let Self::Header { name, .. } = self { Some(name) } else { None }
    }

    /// The texts at this place of a request: each line of a header, and the first query parameter or cookie.
    pub(super) fn tokens(&self, request: &dyn RequestAttributes) -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut tokens = Vec::new();
        match self {
            // Envoy joins the lines of this header.
            Self::Header { name, prefix } if name == "authorization" => {
                tokens.extend(request.header(name).and_then(|value| after(prefix, &text(&value))));
            }
            Self::Header { name, prefix } => {
                request.each_value(name, &mut |value| tokens.extend(after(prefix, &text(value))))
            }
            Self::QueryParameter(name) => {
                let target = text(&request.header(":path").unwrap_or_default());
                if let Some((_, query)) = target.split_once('?') {
                    tokens.extend(query.split('&').find_map(|parameter| value_of(name, parameter)));
                }
            }
            Self::Cookie(name) => tokens.extend(cookie(request, name).map(|value| text(&value))),
        }
        tokens
    }
}

/// The token in the value of a header. The prefix may be anywhere in the value.
fn after(prefix: &str, value: &str) -> Option<String> {
    let (_, rest) = value.split_once(prefix)?;
    let is_skipped = |c: char| !prefix.is_empty() && !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.');
    Some(rest.trim_start_matches(is_skipped).to_owned())
}

/// The decoded value of a query parameter, if the parameter has this name.
fn value_of(name: &str, parameter: &str) -> Option<String> {
    let (own, value) = parameter.split_once('=').unwrap_or((parameter, ""));
    (decoded(own) == name).then(|| decoded(value))
}

/// Undoes percent-encoding.
fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// A request target without the query parameters among these locations; `None`: there is no such location. The other
/// parameters keep their order and their bytes.
pub(super) fn without_parameters(target: &str, locations: &[Location]) -> Option<String> {
    let names =
        locations.iter().filter_map(|place| if let Location::QueryParameter(name) = place { Some(name) } else { None });
    names.clone().next()?;
    let (path, query) = target.split_once('?')?;
    let stays = |parameter: &&str| names.clone().all(|name| value_of(name, parameter).is_none());
    let rest: Vec<_> = query.split('&').filter(stays).collect();
    Some(if rest.is_empty() { path.to_owned() } else { format!("{path}?{}", rest.join("&")) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parameter_with_the_token_is_removed() {
        let without = |target| without_parameters(target, &[Location::QueryParameter("token".to_owned())]);
        assert_eq!(without("/a?token=1").as_deref(), Some("/a"));
        assert_eq!(without("/a?z=%26+&%74oken=1&tokens&token=2&b=%").as_deref(), Some("/a?z=%26+&tokens&b=%"));
        assert_eq!(without_parameters("/a?token=1", &[Location::Cookie("token".to_owned())]), None);
    }
}
