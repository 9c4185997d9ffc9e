//! The `Accept` request header. It chooses the form of errors, and the format of two of Consul's endpoints.

use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue};
use weft_model::Problem;

/// The values of the `Accept` header; parsed only by the endpoints that need them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accept(Vec<HeaderValue>);

impl Accept {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self(headers.get_all(ACCEPT).iter().cloned().collect())
    }

    /// Each media type in the `Accept` header with its parameters, in the client's order.
    fn media(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(media_types)
    }

    /// Whether `wanted` is the first media type in the `Accept` header: browsers and some clients also list plain text,
    /// after JSON.
    pub(crate) fn prefers(&self, wanted: &str) -> bool {
        self.media().next().is_some_and(|(kind, _)| kind.eq_ignore_ascii_case(wanted))
    }

    /// Whether the `Accept` header contains a Prometheus format. Plain text counts only with a `version` parameter.
    pub(crate) fn takes_metrics(&self) -> bool {
        let has_version = |parameters: &str| parameters.split(';').any(|part| part.trim().starts_with("version="));
        self.media().any(|(kind, parameters)| {
            kind.eq_ignore_ascii_case("application/openmetrics-text")
                || (kind.eq_ignore_ascii_case("text/plain") && has_version(parameters))
        })
    }
}

/// Whether a request names the type of problems. A wildcard does not count, because Consul's clients send one.
pub(crate) fn takes_problems(headers: &HeaderMap) -> bool {
    let is_refusal =
        |parameter: &str| parameter.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0_f32));
    headers.get_all(ACCEPT).iter().flat_map(media_types).any(|(kind, parameters)| {
        kind.eq_ignore_ascii_case(Problem::CONTENT_TYPE) && !parameters.split(';').any(is_refusal)
    })
}

fn media_types(line: &HeaderValue) -> impl Iterator<Item = (&str, &str)> {
    line.to_str().unwrap_or_default().split(',').map(|media| {
        let (kind, parameters) = media.split_once(';').unwrap_or((media, ""));
        (kind.trim(), parameters)
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn accept(text: &str) -> Accept {
        Accept::of(&[(ACCEPT, text.parse().unwrap())].into_iter().collect())
    }

    #[test]
    fn the_accept_headers_of_prometheus_select_its_format() {
        for (sent, expected) in [
            // The `Accept` headers of Prometheus 3, of 2.5 to 2.55, and of older versions.
            (
                "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,application/openmetrics-text;\
                 version=0.0.1;q=0.4,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.3,text/plain;version=0.0.4;\
                 q=0.2,*/*;q=0.1",
                true,
            ),
            ("application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", true),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", true),
            ("text/plain   ;   version=0.4.0", true),
            ("*/*, Application/OpenMetrics-Text ;", true),
            ("", false),
            (",;,=", false),
            ("*/*", false),
            ("application/json, text/plain, */*", false),
        ] {
            assert_eq!(accept(sent).takes_metrics(), expected, "{sent}");
        }
    }

    #[test]
    fn the_first_media_type_is_preferred() {
        for (sent, expected) in [
            ("text/plain", true),
            ("Text/Plain; charset=utf-8, */*", true),
            ("application/json, text/plain, */*", false),
            ("*/*", false),
            ("", false),
        ] {
            assert_eq!(accept(sent).prefers("text/plain"), expected, "{sent}");
        }
    }
}
