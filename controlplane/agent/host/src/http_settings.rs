//! The settings of the HTTP listeners: Consul's `http_config` block, limits, and the web UI.

use std::path::PathBuf;
use std::time::Duration;

use http::HeaderMap;
use weft_model::Session;
use weft_names::Network;

/// The request limits of an agent's REST API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The wait time of blocking queries without `wait`: `default_query_time`.
    pub wait_default: Duration,
    /// The longest wait time of blocking queries: `max_query_time`.
    pub wait_max: Duration,
    /// The staleness allowed for catalog and health reads that choose no consistency mode: `discovery_max_stale`.
    pub discovery_max_stale: Option<Duration>,
    /// The shortest TTL of a session: `session_ttl_min`.
    pub session_ttl_min: Duration,
    /// The largest value of a key: `limits.kv_max_value_size`.
    pub value_max_bytes: usize,
    /// The largest body of a transaction: `limits.txn_max_req_len`.
    pub transaction_max_bytes: usize,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self {
            wait_default: Duration::from_secs(300),
            wait_max: Duration::from_secs(600),
            discovery_max_stale: None,
            session_ttl_min: Session::TTL_MIN,
            value_max_bytes: 512 * 1024,
            // The default limit of a transaction has room for one value of the largest size, encoded in base64, with
            // the JSON around it.
            transaction_max_bytes: 1024 * 1024,
        }
    }
}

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

/// The settings of an agent's web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ui {
    /// The path of the UI, with a slash at both ends.
    content_path: String,
    /// A directory with files to serve instead of those in the binary.
    pub dir: Option<PathBuf>,
    /// The agents whose pages may use each other's API.
    pub agents: Vec<Origin>,
}

/// A setting of the web UI that is invalid, with its value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UiError {
    #[error("{0:?} is invalid: expected a path of letters, digits, - and _, like /ui/")]
    InvalidPath(String),
    #[error("{0:?} is invalid: the HTTP API is under /v1/")]
    ReservedPath(String),
    #[error(
        "{0:?} is invalid: expected a URL with a DNS name or an IPv4 address and no path, like https://weft-2:8501"
    )]
    InvalidOrigin(String),
}

impl Ui {
    /// The default path of the UI. The links in `index.html` begin with it.
    pub const CONTENT_PATH: &str = "/ui/";

    /// Creates the settings. The slashes at the ends of `content_path` are optional.
    ///
    /// # Errors
    /// The reason why the UI cannot be served at `content_path`.
    pub fn new(content_path: &str, dir: Option<PathBuf>, agents: Vec<Origin>) -> Result<Self, UiError> {
        let names = content_path.trim_matches('/');
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
        if !names.split('/').all(|name| !name.is_empty() && name.chars().all(is_plain)) {
            return Err(UiError::InvalidPath(content_path.to_owned()));
        }
        if names.split('/').next() == Some("v1") {
            return Err(UiError::ReservedPath(content_path.to_owned()));
        }
        Ok(Self { content_path: format!("/{names}/"), dir, agents })
    }

    /// The path of the UI, with a slash at both ends.
    #[must_use]
    pub fn content_path(&self) -> &str {
        &self.content_path
    }
}

/// The scheme, host and port of an agent, as a browser writes them in the header `Origin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

impl Origin {
    /// Reads a URL without a path. A content security policy cannot name an IPv6 address.
    ///
    /// # Errors
    /// The reason why `url` is no origin.
    pub fn parse(url: &str) -> Result<Self, UiError> {
        Self::normalized(&url.to_ascii_lowercase()).ok_or_else(|| UiError::InvalidOrigin(url.to_owned()))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Parses `SCHEME://HOST[:PORT]`, and drops a trailing slash and the scheme's default port.
    fn normalized(url: &str) -> Option<Self> {
        let (scheme, rest) = url.strip_suffix('/').unwrap_or(url).split_once("://")?;
        let default_port = match scheme {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };
        let (host, port) = match rest.split_once(':') {
            Some((host, port)) => (host, port.parse::<u16>().ok()?),
            None => (rest, default_port),
        };

        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '.');
        if host.is_empty() || !host.chars().all(is_plain) {
            return None;
        }

        let port_suffix = if port == default_port { String::new() } else { format!(":{port}") };
        Some(Self(format!("{scheme}://{host}{port_suffix}")))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_has_the_form_that_browsers_send() {
        for (url, origin) in
            [("HTTPS://Weft-2:443/", "https://weft-2"), ("http://10.0.0.2:8500", "http://10.0.0.2:8500")]
        {
            assert_eq!(Origin::parse(url).unwrap().as_str(), origin);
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
