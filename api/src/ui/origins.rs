//! The agents that a page may use when its own agent is away. Browsers let a page call another origin only if the page's
//! content security policy names it, and if the other agent names the page's origin in its responses (CORS).

use futures::FutureExt as _;
use http::HeaderValue;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ORIGIN, VARY,
};

use crate::service::Router;

/// The scheme, host and port of an agent, as a browser writes them in the header `Origin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

impl Origin {
    /// Reads a URL without a path. A content security policy cannot name an IPv6 address.
    ///
    /// # Errors
    /// The reason why `url` is no origin.
    pub fn parse(url: &str) -> Result<Self, String> {
        let expected = "expected a URL with a DNS name or an IPv4 address and no path, like https://weft-2:8501";
        Self::normalized(&url.to_ascii_lowercase()).ok_or_else(|| format!("{url:?} is invalid: {expected}"))
    }

    fn normalized(url: &str) -> Option<Self> {
        let (scheme, rest) = url.strip_suffix('/').unwrap_or(url).split_once("://")?;
        let (_, usual) = [("http", 80), ("https", 443)].into_iter().find(|(known, _)| *known == scheme)?;
        let (host, port) = match rest.split_once(':') {
            Some((host, port)) => (host, port.parse::<u16>().ok()?),
            None => (rest, usual),
        };
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.');
        let port = if port == usual { String::new() } else { format!(":{port}") };
        (!host.is_empty() && host.chars().all(is_plain)).then(|| Self(format!("{scheme}://{host}{port}")))
    }
}

/// The origins, each after a space.
pub(super) fn list(origins: &[Origin]) -> String {
    origins.iter().flat_map(|origin| [" ", &origin.0]).collect()
}

/// Lets the pages of `origins` read the responses of `api`.
pub(super) fn allow(origins: &[Origin], api: Router) -> Router {
    if origins.is_empty() {
        return api;
    }
    let origins = origins.to_vec();
    Router::new(move |request| {
        let page = request.headers().get(ORIGIN).filter(|page| origins.iter().any(|origin| **page == *origin.0));
        let page = page.cloned();
        let allowing = api.answer(request).map(|mut response| {
            let headers = response.headers_mut();
            headers.append(VARY, HeaderValue::from_static("Origin"));
            if let Some(page) = page {
                headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
                headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, PUT, POST, DELETE"));
                headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("X-Consul-Token, X-Weft-Names"));
                headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
                headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
            }
            response
        });
        allowing.boxed()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_has_the_form_that_browsers_send() {
        for (url, origin) in
            [("HTTPS://Weft-2:443/", "https://weft-2"), ("http://10.0.0.2:8500", "http://10.0.0.2:8500")]
        {
            assert_eq!(Origin::parse(url).unwrap().0, origin);
        }
        for url in [
            "*",
            "a:8500",
            "ftp://a",
            "http://",
            "http://*.a",
            "http://a/ui",
            "http://a:x",
            "http://a; b",
            "http://[::1]",
        ] {
            assert!(Origin::parse(url).is_err(), "{url}");
        }
    }
}
