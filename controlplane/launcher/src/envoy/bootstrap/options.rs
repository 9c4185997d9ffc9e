//! The `envoy_*` keys of a proxy's config that change its bootstrap.

use std::net::SocketAddr;

use serde_json::{Map, Value, json};
use weft_client::Address;
use weft_client::env::Env;
use weft_model::catalog::ConfigKey;

use super::endpoint;
use super::static_listener::{ADMIN_PAGES, ExposedPage};

/// A key of a proxy's config that cannot be used in Envoy's bootstrap.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(
        "{key} is not supported: use envoy_extra_static_clusters_json, envoy_extra_static_listeners_json, \
         envoy_extra_stats_sinks_json or envoy_tracing_json to add to the bootstrap"
    )]
    Unsupported { key: &'static str },
    #[error("{key}: expected {expected}, found {found}")]
    UnexpectedValue { key: &'static str, expected: &'static str, found: Value },
    #[error("{key}: expected {expected}, found {found:?}")]
    UnexpectedText { key: &'static str, expected: &'static str, found: String },
    #[error("{key}: expected a list of strings")]
    NotAList { key: &'static str },
    #[error("{key}: {error}")]
    InvalidJson { key: &'static str, error: serde_json::Error },
    #[error("{key}: ${name} is not set in the environment")]
    UnsetVariable { key: &'static str, name: String },
}

/// The parsed and validated `envoy_*` keys of a proxy's config.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Options {
    pub(super) exposed_pages: Vec<ExposedPage>,
    pub(super) stats_sinks: Vec<Value>,
    /// Whether Envoy keeps all its statistics, with all of Consul's tags.
    pub(super) keeps_all_stats: bool,
    pub(super) stats_tags: Vec<(String, String)>,
    /// Replaces the default `stats_config` of Envoy's bootstrap.
    pub(super) stats_config: Option<Value>,
    pub(super) stats_flush_interval: Option<String>,
    /// The same in milliseconds, if it comes from `report_interval_ms`.
    pub(super) report_interval_ms: Option<u64>,
    pub(super) tracing: Option<Value>,
    pub(super) clusters: Vec<Value>,
    pub(super) listeners: Vec<Value>,
}

/// A kind of Envoy statistics sink, such as statsd.
struct Sink {
    /// The key of the proxy's config that holds the statistics sink's address.
    key: &'static str,
    /// Envoy's name of this kind of statistics sink.
    name: &'static str,
    message: &'static str,
    /// Whether the statistics sink's address may be a Unix socket.
    takes_unix: bool,
}

const SINKS: &[Sink] = &[
    Sink {
        key: "envoy_statsd_url",
        name: "envoy.stat_sinks.statsd",
        message: "envoy.config.metrics.v3.StatsdSink",
        takes_unix: false,
    },
    Sink {
        key: "envoy_dogstatsd_url",
        name: "envoy.stat_sinks.dog_statsd",
        message: "envoy.config.metrics.v3.DogStatsdSink",
        takes_unix: true,
    },
];

/// Consul's `envoy_*` keys that replace the whole Envoy bootstrap. weft refuses them, because ignoring them silently
/// would mislead.
const REFUSED: &[&str] = &["envoy_bootstrap_json_tpl"];

impl Options {
    /// Parses the `envoy_*` keys of a proxy's config; `$NAME` in addresses is replaced with the variable in `env`.
    ///
    /// # Errors
    /// Names the first key that is invalid or not supported.
    pub(super) fn read(config: &Map<String, Value>, env: &Env) -> Result<Self, ConfigError> {
        if let Some(key) = REFUSED.iter().find(|key| config.contains_key(**key)) {
            return Err(ConfigError::Unsupported { key });
        }

        let keys = Keys { config, env };
        let stats_sinks = keys.sinks()?;

        // Envoy has one flush interval for all sinks. Unless the user sets it directly, it follows weft's report interval.
        let mut stats_flush_interval = keys.text("envoy_stats_flush_interval")?;
        let mut report_interval_ms = None;
        if stats_flush_interval.is_none()
            && let Some(ms) = weft_mesh::report_interval::in_config(config)
        {
            stats_flush_interval = Some(format!("{}.{:03}s", ms / 1000, ms % 1000));
            report_interval_ms = Some(ms);
        }

        Ok(Self {
            exposed_pages: keys.exposed_pages()?,
            stats_sinks,
            keeps_all_stats: keys.keeps_all_stats()?,
            stats_tags: keys.tags()?,
            stats_config: keys.json("envoy_stats_config_json")?,
            stats_flush_interval,
            report_interval_ms,
            tracing: keys.json("envoy_tracing_json")?,
            clusters: keys.fragments("envoy_extra_static_clusters_json")?,
            listeners: keys.fragments("envoy_extra_static_listeners_json")?,
        })
    }
}

/// Whether the config has a sink of statistics, or an interval for the sinks.
pub(super) fn sets_flushes(config: &Map<String, Value>) -> bool {
    let mut keys =
        SINKS.iter().map(|sink| sink.key).chain(["envoy_extra_stats_sinks_json", "envoy_stats_flush_interval"]);
    keys.any(|key| config.get(key).is_some_and(|value| !value.is_null() && value != ""))
}

/// Reads single keys of a proxy's config.
struct Keys<'a> {
    config: &'a Map<String, Value>,
    env: &'a Env,
}

impl Keys<'_> {
    /// Reads a string. `null` and the empty string count as absent.
    fn text(&self, key: &'static str) -> Result<Option<String>, ConfigError> {
        match self.config.get(key) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) if text.is_empty() => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(other) => Err(ConfigError::UnexpectedValue { key, expected: "a string", found: other.clone() }),
        }
    }

    /// Reads a string that contains JSON.
    fn json(&self, key: &'static str) -> Result<Option<Value>, ConfigError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        let value = serde_json::from_str(&text).map_err(|error| ConfigError::InvalidJson { key, error })?;
        Ok(Some(value))
    }

    /// Parses the value of an `envoy_*` key that holds comma-separated JSON objects, with or without the brackets of a
    /// list.
    fn fragments(&self, key: &'static str) -> Result<Vec<Value>, ConfigError> {
        let Some(text) = self.text(key)? else { return Ok(Vec::new()) };
        let list = if text.trim_start().starts_with('[') { text } else { format!("[{text}]") };
        serde_json::from_str(&list).map_err(|error| ConfigError::InvalidJson { key, error })
    }

    fn keeps_all_stats(&self) -> Result<bool, ConfigError> {
        let key = "weft_stats";
        match self.text(key)?.as_deref() {
            None | Some("essential") => Ok(false),
            Some("all") => Ok(true),
            Some(other) => {
                Err(ConfigError::UnexpectedText { key, expected: r#""essential" or "all""#, found: other.to_owned() })
            }
        }
    }

    /// The names and values of the user's statistics tags.
    fn tags(&self) -> Result<Vec<(String, String)>, ConfigError> {
        let key = "envoy_stats_tags";
        let Some(list) = self.config.get(key) else { return Ok(Vec::new()) };
        let list = list.as_array().ok_or(ConfigError::NotAList { key })?;

        let mut tags = Vec::new();
        for tag in list {
            let Some((name, value)) = tag.as_str().and_then(|tag| tag.split_once('=')) else {
                return Err(ConfigError::UnexpectedValue { key, expected: r#""name=value""#, found: tag.clone() });
            };
            tags.push((name.to_owned(), value.to_owned()));
        }
        Ok(tags)
    }

    /// The admin pages for which the config has a listen address.
    fn exposed_pages(&self) -> Result<Vec<ExposedPage>, ConfigError> {
        let mut exposed = Vec::new();
        for page in ADMIN_PAGES {
            let Some(address) = self.expanded_text(page.key)? else { continue };
            let Ok(bind) = address.parse() else {
                return Err(ConfigError::UnexpectedText { key: page.key, expected: "IP:PORT", found: address });
            };

            let takes_proxy_header = page.is_health_check() && ConfigKey::ProxyProtocol.is_on(self.config);
            exposed.push(ExposedPage { page, bind, takes_proxy_header });
        }
        Ok(exposed)
    }

    /// Envoy's JSON for the user's statistics sinks: first those given by a URL, then those given as JSON.
    fn sinks(&self) -> Result<Vec<Value>, ConfigError> {
        let mut sinks = Vec::new();
        for sink in SINKS {
            let Some(url) = self.expanded_text(sink.key)? else { continue };
            let Some(address) = sink.parse_url(&url) else {
                return Err(ConfigError::UnexpectedText { key: sink.key, expected: "udp://IP:PORT", found: url });
            };

            sinks.push(json!({
                "name": sink.name,
                "typed_config": {
                    "@type": format!("type.googleapis.com/{}", sink.message),
                    "address": endpoint::address(&address),
                },
            }));
        }

        sinks.extend(self.fragments("envoy_extra_stats_sinks_json")?);
        Ok(sinks)
    }

    /// Reads a string, and replaces `$NAME` and `${NAME}` in it with environment variables.
    fn expanded_text(&self, key: &'static str) -> Result<Option<String>, ConfigError> {
        let Some(text) = self.text(key)? else { return Ok(None) };

        let mut pieces = text.split('$');
        let mut expanded = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = split_variable_name(piece);
            let value =
                self.env.plain(name).ok_or_else(|| ConfigError::UnsetVariable { key, name: name.to_owned() })?;
            expanded.push_str(value);
            expanded.push_str(rest);
        }
        Ok(Some(expanded))
    }
}

/// Splits the text after a `$` into the name of the variable and the rest.
fn split_variable_name(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{')
        && let Some(name_and_rest) = braced.split_once('}')
    {
        return name_and_rest;
    }
    let name_end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    text.split_at(name_end)
}

impl Sink {
    fn parse_url(&self, url: &str) -> Option<Address> {
        match url.split_once("://")? {
            ("udp", address) => {
                let address: SocketAddr = address.trim_end_matches('/').parse().ok()?;
                Some(Address::plain(address))
            }
            ("unix", path) if self.takes_unix => Some(Address::Unix(path.into())),
            _ => None,
        }
    }
}
