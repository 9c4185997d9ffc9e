//! The limits of a listener, for all plans.
//!
//! The caller's proxy has these limits too. If a service allows more than the proxies' default, the listeners that lead to it
//! have to allow as much. A lower limit is enforced by the service's own sidecar.

use serde_json::{Map, Value};

use super::ListenerForm;
use crate::Notice;
use crate::opaque::Opaque;

/// Envoy's defaults.
const HEADERS_KB: u32 = 60;
pub(super) const TCP_IDLE_MS: u64 = 3_600_000;

/// The limits of a listener. `None` is the default of the proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerLimits {
    pub request_headers_kb: Option<u32>,
    /// How long a TCP connection, or a request to a sidecar's application, may be idle. 0: no limit.
    pub idle_ms: Option<u64>,
}

impl ListenerLimits {
    /// The keys of a `Config` map with these limits.
    pub(super) const KEYS: [&str; 2] = ["max_request_headers_kb", "local_idle_timeout_ms"];

    /// The limits of a public listener.
    pub(super) fn of_service(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Self {
        Self { idle_ms: config.number(Self::KEYS[1], notices), ..Self::of_gateway(config, notices) }
    }

    /// The limits of a gateway's listeners. Envoy accepts only 1 to 8192 KiB of headers.
    pub(super) fn of_gateway(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Self {
        let size = config.number(Self::KEYS[0], notices).and_then(|kb| u32::try_from(kb).ok());
        Self { request_headers_kb: size.filter(|kb| (1..=8192).contains(kb)), idle_ms: None }
    }

    /// The limits in a `Config` map that exceed the defaults. The public listener reports invalid values.
    pub(super) fn raised(config: &Map<String, Value>) -> Self {
        Self::default().max_with(Self::of_service(&Opaque::new("", [config]), &mut Vec::new()))
    }

    /// The limits with the lowest one of several sizes of headers.
    pub(super) fn with_lowest(self, sizes_kb: impl IntoIterator<Item = Option<u32>>) -> Self {
        Self { request_headers_kb: sizes_kb.into_iter().flatten().min(), ..self }
    }

    /// The higher one of each limit, if it exceeds the default.
    #[must_use]
    pub fn max_with(self, other: Self) -> Self {
        let idle = self.idle_ms.into_iter().chain(other.idle_ms).max_by_key(|ms| (*ms == 0, *ms));
        Self {
            request_headers_kb: self.request_headers_kb.max(other.request_headers_kb).filter(|kb| *kb > HEADERS_KB),
            idle_ms: idle.filter(|ms| *ms == 0 || *ms > TCP_IDLE_MS),
        }
    }

    /// The limits that listeners of this form get. The built-in proxy keeps idle connections anyway.
    pub(super) fn in_form(self, form: ListenerForm) -> Self {
        match form {
            ListenerForm::Tolerant
            | ListenerForm::Handshaking
            | ListenerForm::Lean
            | ListenerForm::Marking
            | ListenerForm::Advised
            | ListenerForm::AdvisedWithSpans => self,
            ListenerForm::BuiltInProxy => Self { idle_ms: None, ..self },
            ListenerForm::AsNeeded | ListenerForm::Uniform | ListenerForm::Reporting | ListenerForm::Proxyless => {
                Self::default()
            }
        }
    }
}
