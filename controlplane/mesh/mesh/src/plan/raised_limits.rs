//! Limits that the caller's proxy has too. If a service allows more than the proxies' default, the listeners that lead to
//! it have to allow as much. A lower limit is enforced by the service's own sidecar.

use serde_json::{Map, Value};

use super::{ListenerForm, inbound};
use crate::opaque::Opaque;

/// Envoy's defaults.
const HEADERS_KB: u32 = 60;
pub(super) const TCP_IDLE_MS: u64 = 3_600_000;

/// The limits of an upstream's listener that exceed the defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RaisedLimits {
    pub request_headers_kb: Option<u32>,
    /// How long a TCP connection may be idle. 0: no limit.
    pub tcp_idle_ms: Option<u64>,
}

impl RaisedLimits {
    /// The keys of a `Config` map that [`RaisedLimits::of`] reads.
    pub(super) const KEYS: [&str; 2] = ["max_request_headers_kb", "local_idle_timeout_ms"];

    /// The limits in the `Config` map of a proxy. The public listener reports invalid values.
    pub(super) fn of(config: &Map<String, Value>) -> Self {
        let (config, ignored) = (Opaque::new("", [config]), &mut Vec::new());
        let request_headers_kb = inbound::max_request_headers_kb(&config, ignored);
        Self::default()
            .max_with(Self { request_headers_kb, tcp_idle_ms: config.number("local_idle_timeout_ms", ignored) })
    }

    /// The higher one of each limit.
    #[must_use]
    pub fn max_with(self, other: Self) -> Self {
        let idle = self.tcp_idle_ms.into_iter().chain(other.tcp_idle_ms).max_by_key(|ms| (*ms == 0, *ms));
        Self {
            request_headers_kb: self.request_headers_kb.max(other.request_headers_kb).filter(|kb| *kb > HEADERS_KB),
            tcp_idle_ms: idle.filter(|ms| *ms == 0 || *ms > TCP_IDLE_MS),
        }
    }

    /// The limits that listeners of this form get. weft's own proxy keeps idle connections anyway.
    pub(super) fn in_form(self, form: ListenerForm) -> Self {
        match form {
            ListenerForm::Tolerant | ListenerForm::Handshaking => self,
            ListenerForm::OwnProxy => Self { tcp_idle_ms: None, ..self },
            ListenerForm::AsNeeded | ListenerForm::Uniform | ListenerForm::Reporting | ListenerForm::Proxyless => {
                Self::default()
            }
        }
    }
}
