//! Consul's `http_config` block: checks on the path and source address of a request, before it is routed, and extra
//! response headers.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use futures::FutureExt as _;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method};

use crate::error::ApiError;
use crate::query::{Plus, unescape};
use crate::serve::Caller;
use crate::service::Router;

/// Restrictions on an agent's HTTP API, and extra response headers.
#[derive(Clone, Debug, Default)]
pub struct HttpConfig {
    /// The path prefixes that the agent refuses to serve: `block_endpoints`.
    pub blocked: Vec<String>,
    /// The networks from which writes are allowed: `allow_write_http_from`. If there are none, all are allowed.
    pub writers: Vec<Network>,
    /// Headers added to every response. They replace existing headers of the same name.
    pub headers: HeaderMap,
}

/// A CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    /// Parses `ADDRESS/BITS`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let (address, bits): (IpAddr, u32) = (address.parse().ok()?, bits.parse().ok()?);
        (bits <= if address.is_ipv4() { 32 } else { 128 }).then_some(Self { address, bits })
    }

    /// Whether the network contains an address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).checked_shr(32 - self.bits).unwrap_or(0) == 0
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).checked_shr(128 - self.bits).unwrap_or(0) == 0
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
        }
    }
}

impl HttpConfig {
    /// Applies the restrictions and response headers of `http_config` to all requests of a router.
    pub fn before(self, router: Router) -> Router {
        if self.blocked.is_empty() && self.writers.is_empty() && self.headers.is_empty() {
            return router;
        }
        let front = Arc::new(self);
        Router::new(move |request| {
            let answer = match front.refusal(&request) {
                Some(text) => std::future::ready(ApiError::forbidden(text).into()).boxed(),
                None => router.answer(request),
            };
            let front = Arc::clone(&front);
            answer.map(move |answer| front.mark(answer)).boxed()
        })
    }

    fn refusal(&self, request: &Request) -> Option<&'static str> {
        // Compare the decoded path, so that escapes cannot bypass a blocked path prefix. An undecodable path is refused
        // later.
        let path = unescape(request.uri().path(), Plus::IsItself).unwrap_or_default();
        if self.blocked.iter().any(|blocked| path.starts_with(blocked.as_str())) {
            return Some("Endpoint is blocked by agent configuration");
        }
        let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
        let caller = request.extensions().get::<Caller>().map(|caller| caller.0);
        let is_writer = |caller: IpAddr| self.writers.iter().any(|network| network.contains(caller));
        let may_write = self.writers.is_empty() || caller.is_some_and(is_writer);
        (!reads && !may_write).then_some("Access is restricted")
    }

    fn mark(&self, mut answer: Response) -> Response {
        // The configured headers must not change the content type of a successful response.
        let says_type = answer.status().is_success();
        let headers = answer.headers_mut();
        for (name, value) in self.headers.iter().filter(|(name, _)| !says_type || *name != CONTENT_TYPE) {
            headers.insert(name, value.clone());
        }
        answer
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        let cases = [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.1.2.3/32", "10.1.2.3", true),
            ("10.1.2.3/32", "10.1.2.2", false),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:1::9", true),
            ("2001:db8::/32", "2001:db9::", false),
            ("::/0", "::1", true),
        ];
        for (network, address, within) in cases {
            let network = Network::parse(network).unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), within, "{network:?} {address}");
        }
        for text in ["10.0.0.0", "10.0.0.0/33", "::/129", "a/8", "10.0.0.0/-1", ""] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }

    #[test]
    fn blocked_paths_are_checked_before_allowed_writers() {
        let front = HttpConfig {
            blocked: vec!["/v1/kv".into()],
            writers: vec![Network::parse("10.0.0.0/8").unwrap()],
            ..HttpConfig::default()
        };
        let said = |method: &str, path: &str, caller: Option<&str>| {
            let mut request = http::Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            if let Some(caller) = caller {
                request.extensions_mut().insert(Caller(caller.parse().unwrap()));
            }
            front.refusal(&request)
        };
        let (blocked, restricted) = ("Endpoint is blocked by agent configuration", "Access is restricted");
        assert_eq!(said("GET", "/v1/kv/a", None), Some(blocked));
        for path in ["/v1/%6bv/a", "/v1/kv%2Fa", "/v1/kv/%2F%2Fa", "/v1/kv//a"] {
            assert_eq!(said("GET", path, None), Some(blocked), "{path}");
        }
        assert_eq!(said("PUT", "/v1/kv/a", Some("10.0.0.1")), Some(blocked));
        assert_eq!(said("PUT", "/v1/session/create", Some("10.0.0.1")), None);
        for method in ["PUT", "POST", "DELETE", "PATCH"] {
            assert_eq!(said(method, "/v1/session/create", Some("11.0.0.1")), Some(restricted), "{method}");
        }
        assert_eq!(said("PUT", "/v1/session/create", None), Some(restricted));
        assert_eq!(said("OPTIONS", "/v1/session/create", Some("11.0.0.1")), None);
        assert_eq!(said("GET", "/v1/session/list", None), None);
    }
}
