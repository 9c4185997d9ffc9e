//! Settings of the HTTP API: the `http_config` block, and the limits on the duration and size of requests.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use weft_host::admission::{AdmissionSettings, Mode};
use weft_host::http_settings::{HttpConfig, RequestLimits, Ui};
use weft_model::{Faults, Session};
use weft_names::Network;

use super::read;
use super::ui::{self, UiDraft};
use super::unix_sockets::{Owner, Socket};

/// The highest `kv_max_value_size`, in bytes. It is limited because several KV values share one message between
/// servers.
const VALUE_MAX: usize = 16 << 20;

/// The configured values of the HTTP keys; `None`: the key is not set.
#[derive(Debug, Default)]
pub(super) struct HttpDraft {
    pub(super) wait_default: Option<Duration>,
    pub(super) wait_max: Option<Duration>,
    pub(super) discovery_max_stale: Option<Duration>,
    pub(super) session_ttl_min: Option<Duration>,
    pub(super) value_max: Option<usize>,
    pub(super) transaction_max: Option<usize>,
    pub(super) admission: AdmissionSettings,
    pub(super) head_max: Option<usize>,
    pub(super) blocked: Vec<String>,
    pub(super) writers: Vec<Network>,
    pub(super) headers: HeaderMap,
    pub(super) reveals_certificate_keys: bool,
    pub(super) socket: Option<PathBuf>,
    pub(super) owner: Owner,
    pub(super) ui: UiDraft,
}

/// The settings of the HTTP API.
#[derive(Clone, Debug, Default)]
pub struct Http {
    pub limits: RequestLimits,
    pub admission: AdmissionSettings,
    pub front: HttpConfig,
    /// Whether reads of `inline-certificate` entries return the private key.
    pub reveals_certificate_keys: bool,
    /// The largest request header; `None`: the HTTP server's default.
    pub head_max_bytes: Option<usize>,
    /// A Unix socket on which the API is also served.
    pub socket: Option<Socket>,
    /// `None`: the web UI is off.
    pub ui: Option<Ui>,
}

/// Resolves the settings of the HTTP API. A limit of zero stands for the default.
pub(super) fn settings(draft: HttpDraft, dev: bool, faults: &mut Faults) -> Http {
    let defaults = RequestLimits::default();
    let value_max_bytes = draft.value_max.filter(|bytes| *bytes > 0).unwrap_or(defaults.value_max_bytes);
    if value_max_bytes > VALUE_MAX {
        faults.say(format!("limits.kv_max_value_size: {value_max_bytes} is too large: at most {VALUE_MAX} bytes"));
    }

    let transaction = draft.transaction_max.filter(|bytes| *bytes > 0);
    // By default a KV transaction has room for a value of the largest size, in base64 and with the surrounding JSON.
    let default_transaction_max = defaults.transaction_max_bytes.max(value_max_bytes.saturating_mul(2));
    let transaction_max_bytes = transaction.unwrap_or(default_transaction_max).max(value_max_bytes);
    if transaction_max_bytes > 2 * VALUE_MAX {
        faults.say(format!(
            "limits.txn_max_req_len: {transaction_max_bytes} is too large: at most {} bytes",
            2 * VALUE_MAX
        ));
    }

    let session_ttl_min = above_zero(draft.session_ttl_min).unwrap_or(defaults.session_ttl_min);
    if session_ttl_min > Session::TTL_MAX {
        faults.say("session_ttl_min is too long: the longest session TTL is 24h");
    }

    Http {
        limits: RequestLimits {
            wait_default: above_zero(draft.wait_default).unwrap_or(defaults.wait_default),
            wait_max: above_zero(draft.wait_max).unwrap_or(defaults.wait_max),
            discovery_max_stale: above_zero(draft.discovery_max_stale),
            session_ttl_min,
            value_max_bytes,
            transaction_max_bytes,
        },
        admission: draft.admission,
        front: HttpConfig { blocked: draft.blocked, writers: draft.writers, headers: draft.headers },
        reveals_certificate_keys: draft.reveals_certificate_keys,
        head_max_bytes: draft.head_max.filter(|bytes| *bytes > 0),
        socket: draft.socket.map(|path| Socket { path, owner: draft.owner }),
        ui: ui::settings(draft.ui, dev, faults),
    }
}

fn above_zero(time: Option<Duration>) -> Option<Duration> {
    time.filter(|time| !time.is_zero())
}

pub(super) fn rate_mode(value: &Value) -> Result<Mode, String> {
    let name = read::text(value)?;
    if name.is_empty() {
        return Ok(Mode::Disabled);
    }
    let mode = [Mode::Disabled, Mode::Permissive, Mode::Enforcing].into_iter().find(|mode| mode.name() == name);
    mode.ok_or_else(|| format!("expected disabled, permissive or enforcing, found {name:?}"))
}

/// Path prefixes.
pub(super) fn paths(value: &Value) -> Result<Vec<String>, String> {
    let paths: BTreeSet<String> = read::texts(value)?.into_iter().collect();
    match paths.iter().find(|path| !path.starts_with('/')) {
        Some(path) => Err(format!("{path:?} is not a path: it must begin with /")),
        None => Ok(paths.into_iter().collect()),
    }
}

pub(super) fn networks(value: &Value) -> Result<Vec<Network>, String> {
    let expected = "expected CIDR notation, like 10.0.0.0/8";
    let network = |text: String| Network::parse(&text).ok_or_else(|| format!("{text:?} is not a network: {expected}"));
    read::texts(value)?.into_iter().map(network).collect()
}

pub(super) fn headers(value: &Value) -> Result<HeaderMap, String> {
    let pair = |(name, value): (String, String)| {
        let header = HeaderName::try_from(&name).map_err(|_| format!("{name:?} is not a valid header name"))?;
        let value =
            HeaderValue::try_from(value).map_err(|_| format!("{name}: the value is not a valid header value"))?;
        Ok((header, value))
    };
    read::pairs(value)?.into_iter().map(pair).collect()
}
