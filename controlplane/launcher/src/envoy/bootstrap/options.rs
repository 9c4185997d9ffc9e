//! The `envoy_*` keys of a proxy's config that change its bootstrap.

use std::net::SocketAddr;

use serde_json::{Map, Value, json};
use weft_client::Address;
use weft_client::env::Env;
use weft_model::catalog::ConfigKey;

use super::endpoint;
use super::static_listener::{ADMIN_PAGES, AdminPage, ExposedPage};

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
    pub(super) fn read(config: &Map<String, Value>, env: &Env) -> Result<Self, String> {
        let keys = Keys { config, env };
        if let Some(key) = REFUSED.iter().find(|key| config.contains_key(**key)) {
            return Err(format!(
                "{key} is not supported: use envoy_extra_static_clusters_json, envoy_extra_static_listeners_json, \
                 envoy_extra_stats_sinks_json or envoy_tracing_json to add to the bootstrap"
            ));
        }
        let mut stats_sinks =
            SINKS.iter().filter_map(|sink| keys.sink(sink).transpose()).collect::<Result<Vec<_>, _>>()?;
        stats_sinks.extend(keys.fragments("envoy_extra_stats_sinks_json")?);
        let own_interval = keys.text("envoy_stats_flush_interval")?;
        let report_interval_ms = weft_mesh::report_interval::in_config(config).filter(|_| own_interval.is_none());
        Ok(Self {
            exposed_pages: ADMIN_PAGES
                .iter()
                .filter_map(|page| keys.exposed_page(page).transpose())
                .collect::<Result<_, _>>()?,
            stats_sinks,
            keeps_all_stats: keys.keeps_all_stats()?,
            stats_tags: keys.tags()?,
            stats_config: keys.json("envoy_stats_config_json")?,
            stats_flush_interval: own_interval
                .or(report_interval_ms.map(|ms| format!("{}.{:03}s", ms / 1000, ms % 1000))),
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

struct Keys<'a> {
    config: &'a Map<String, Value>,
    env: &'a Env,
}

impl Keys<'_> {
    fn text(&self, key: &str) -> Result<Option<String>, String> {
        match self.config.get(key) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            Some(other) => Err(format!("{key}: expected a string, found {other}")),
        }
    }

    fn json(&self, key: &str) -> Result<Option<Value>, String> {
        let text = self.text(key)?;
        text.map(|text| serde_json::from_str(&text).map_err(|error| format!("{key}: {error}"))).transpose()
    }

    /// Parses the value of an `envoy_*` key that holds comma-separated JSON objects, with or without the brackets of a
    /// list.
    fn fragments(&self, key: &str) -> Result<Vec<Value>, String> {
        let Some(text) = self.text(key)? else { return Ok(Vec::new()) };
        let list = if text.trim_start().starts_with('[') { text } else { format!("[{text}]") };
        serde_json::from_str(&list).map_err(|error| format!("{key}: {error}"))
    }

    fn keeps_all_stats(&self) -> Result<bool, String> {
        match self.text("weft_stats")?.as_deref() {
            None | Some("essential") => Ok(false),
            Some("all") => Ok(true),
            Some(other) => Err(format!("weft_stats: expected \"essential\" or \"all\", found {other:?}")),
        }
    }

    fn tags(&self) -> Result<Vec<(String, String)>, String> {
        const KEY: &str = "envoy_stats_tags";
        let list = self.config.get(KEY).map(|list| list.as_array().ok_or(format!("{KEY}: expected a list of strings")));
        let tags = list.transpose()?.into_iter().flatten();
        tags.map(|tag| {
            let pair = tag.as_str().and_then(|tag| tag.split_once('='));
            let (name, value) = pair.ok_or_else(|| format!("{KEY}: expected \"name=value\", found {tag}"))?;
            Ok((name.to_owned(), value.to_owned()))
        })
        .collect()
    }

    fn exposed_page(&self, page: &'static AdminPage) -> Result<Option<ExposedPage>, String> {
        let key = page.key;
        let Some(text) = self.text(key)? else { return Ok(None) };
        let text = self.expand_variables(key, &text)?;
        let bind: SocketAddr = text.parse().map_err(|_| format!("{key}: expected IP:PORT, found {text:?}"))?;
        let takes_proxy_header = page.is_health_check() && ConfigKey::ProxyProtocol.is_on(self.config);
        Ok(Some(ExposedPage { page, bind, takes_proxy_header }))
    }

    fn sink(&self, sink: &Sink) -> Result<Option<Value>, String> {
        let &Sink { key, name, message, takes_unix } = sink;
        let Some(url) = self.text(key)? else { return Ok(None) };
        let url = self.expand_variables(key, &url)?;
        let address = match url.split_once("://") {
            Some(("udp", address)) => {
                parse_udp_address(address).ok_or_else(|| format!("{key}: expected udp://IP:PORT, found {url:?}"))?
            }
            Some(("unix", path)) if takes_unix => Address::Unix(path.into()),
            _ => return Err(format!("{key}: expected udp://IP:PORT, found {url:?}")),
        };
        Ok(Some(json!({
            "name": name,
            "typed_config": {
                "@type": format!("type.googleapis.com/{message}"),
                "address": endpoint::address(&address),
            },
        })))
    }

    /// In the value of an `envoy_*` key, replaces `$NAME` and `${NAME}` with environment variables.
    fn expand_variables(&self, key: &str, text: &str) -> Result<String, String> {
        let mut pieces = text.split('$');
        let mut filled = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = match piece.strip_prefix('{').and_then(|braced| braced.split_once('}')) {
                Some(parts) => parts,
                None => piece.split_at(piece.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(piece.len())),
            };
            let value = self.env.plain(name).ok_or_else(|| format!("{key}: ${name} is not set in the environment"))?;
            filled = format!("{filled}{value}{rest}");
        }
        Ok(filled)
    }
}

fn parse_udp_address(address: &str) -> Option<Address> {
    let address: SocketAddr = address.trim_end_matches('/').parse().ok()?;
    Some(Address::plain(address))
}
