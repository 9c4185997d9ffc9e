//! Prints the notices in an agent's response headers to standard error, for example that a setting has no effect. Each
//! notice is printed once.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use http::HeaderMap;

use crate::TokenSource;

/// The response header that contains a notice. A response may have several.
const NOTICE: &str = "x-weft-notice";
const FILTERED: &str = "x-consul-results-filtered-by-acls";

/// The agents' notices that were already printed.
#[derive(Clone, Debug, Default)]
pub(super) struct Notices(Arc<Mutex<BTreeSet<String>>>);

impl Notices {
    /// Prints the notices in a response's `headers` that were not printed yet.
    pub(super) fn print_new(&self, headers: &HeaderMap, token_source: Option<&TokenSource>) {
        let mut printed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for notice in read(headers, token_source) {
            if printed.insert(notice.clone()) {
                eprintln!("Notice: {notice}");
            }
        }
    }
}

pub(super) fn is_filtered(headers: &HeaderMap) -> bool {
    headers.get(FILTERED).is_some_and(|filtered| filtered == "true")
}

fn read(headers: &HeaderMap, token_source: Option<&TokenSource>) -> Vec<String> {
    let said = headers.get_all(NOTICE).into_iter();
    let mut notices: Vec<_> = said.map(|notice| String::from_utf8_lossy(notice.as_bytes()).trim().to_owned()).collect();
    if let Some(token_source) = token_source.filter(|_| is_filtered(headers)) {
        notices.push(match &token_source.token {
            None => "ACLs filtered the results, because no token was sent: give one with --token or WEFT_HTTP_TOKEN"
                .to_owned(),
            Some(_) => format!(
                "ACLs filtered the results, because the token from {} may not read all of them: give another one with \
                 --token",
                token_source.source
            ),
        });
    }
    notices
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn each_header_is_a_notice_and_a_filtered_answer_names_the_flag() {
        let mut headers = HeaderMap::new();
        assert!(read(&headers, Some(&TokenSource::default())).is_empty());
        headers.append(NOTICE, HeaderValue::from_static("envoy_cluster_json: not read"));
        headers.append(NOTICE, HeaderValue::from_static("another"));
        assert_eq!(read(&headers, Some(&TokenSource::default())), ["envoy_cluster_json: not read", "another"]);
        headers.insert(FILTERED, HeaderValue::from_static("true"));
        assert!(read(&headers, Some(&TokenSource::default()))[2].contains("no token was sent: give one with --token"));
        let token_source = TokenSource { token: Some("t".into()), source: "CONSUL_HTTP_TOKEN".to_owned() };
        assert!(read(&headers, Some(&token_source))[2].contains("the token from CONSUL_HTTP_TOKEN may not"));
        headers.insert(FILTERED, HeaderValue::from_static("false"));
        assert_eq!(read(&headers, Some(&token_source)).len(), 2);
    }
}
