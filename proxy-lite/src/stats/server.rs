//! The statistics of the proxy's process.

use std::time::Duration;

use super::metrics::{Metrics, Value};

/// The state of the proxy's process, for a snapshot of the statistics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Server {
    pub(crate) state: State,
    pub(crate) uptime: Duration,
    pub(crate) threads: usize,
    /// The number of days until the first of the proxy's certificates and trusted roots expires.
    pub(crate) certificate_days: Option<u64>,
}

/// The state of the proxy, with Envoy's numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    /// Every listener that the control plane has sent accepts connections.
    Live = 0,
    /// The proxy is marked as unhealthy or drains its listeners, so new clients should use another instance.
    Draining = 1,
    /// A listener is missing or was rejected.
    #[default]
    PreInitializing = 2,
}

impl State {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Live => "LIVE",
            Self::Draining => "DRAINING",
            Self::PreInitializing => "PRE_INITIALIZING",
        }
    }
}

impl Server {
    pub(super) fn export(&self, metrics: &mut Metrics) {
        let memory = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mut server = metrics.scope("server", "");
        let mut gauge = |name, value| server.add(name, Value::Gauge(value));
        // Envoy reports `live` until it drains, also while it waits for its configuration.
        gauge("live", u64::from(self.state != State::Draining));
        gauge("state", self.state as u64);
        gauge("uptime", self.uptime.as_secs());
        gauge("concurrency", self.threads as u64);
        gauge("version", version(env!("CARGO_PKG_VERSION")));
        if let Some(days) = self.certificate_days {
            gauge("days_until_first_cert_expiring", days);
        }
        for (name, field) in [("memory_allocated", "RssAnon:"), ("memory_physical_size", "VmRSS:")] {
            if let Some(bytes) = bytes(&memory, field) {
                gauge(name, bytes);
            }
        }

        for usage in weft_metrics::limits::of_process() {
            server.add(&format!("limit_percent.{}", usage.limit.row().name), Value::Gauge(usage.percent()));
        }
    }
}

/// `1.2.3` as 1002003.
fn version(version: &str) -> u64 {
    version.split(['.', '-']).take(3).fold(0, |sum, part| sum * 1000 + part.parse::<u64>().unwrap_or(0))
}

/// The value of a line in `/proc/self/status`, in bytes.
fn bytes(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_memory_become_numbers() {
        assert_eq!(version("1.2.3-rc1"), 1_002_003);
        assert_eq!(bytes("VmRSS:\t    1234 kB\nRssAnon:\t     100 kB\n", "RssAnon:"), Some(102_400));
        assert_eq!(bytes("", "VmRSS:"), None);
    }
}
