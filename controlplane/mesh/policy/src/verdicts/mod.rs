//! What counts as failing, degraded and unused. The answers of the API carry these verdicts, and clients show them.

pub mod protocol;
pub mod sick;
pub mod unused;

use serde::{Deserialize, Serialize};
use weft_model::health::CheckStatus;

use crate::observed::TrafficStats;

/// From this share of errors on, calls are failing. `deploy/grafana/queries.toml` repeats it for Prometheus.
const FAILING: f64 = 0.05;
/// From this share of errors on, calls are degraded.
const DEGRADED: f64 = 0.01;

/// The state of calls or of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Health {
    Healthy,
    Degraded,
    Failing,
    #[serde(other)]
    Unknown,
}

impl Health {
    /// The state of calls with this share of errors, which is `None` without calls.
    #[must_use]
    pub fn of_calls(error_rate: Option<f64>) -> Self {
        match error_rate {
            None => Self::Unknown,
            Some(FAILING..) => Self::Failing,
            Some(DEGRADED..) => Self::Degraded,
            Some(_) => Self::Healthy,
        }
    }

    /// The state of the calls to a service. Each port is judged alone, because the requests to one and the connections to
    /// another have no common error rate. A named port that fails while another one works only degrades the service.
    #[must_use]
    pub fn of_traffic(stats: &TrafficStats) -> Self {
        let of_port = |port: &TrafficStats| Self::of_calls(port.error_rate);
        // An older server counts no ports. Small differences come from the rounding at the start of the window.
        let errors_of_ports = stats.ports.values().map(|port| port.errors).fold(0, u64::saturating_add);
        if stats.ports.is_empty() || errors_of_ports < stats.errors - stats.errors / 10 {
            return of_port(stats);
        }

        let states = Vec::from_iter(stats.ports.values().map(of_port));
        if stats.ports.get("").map(of_port) == Some(Self::Failing) || states.iter().all(|state| *state == Self::Failing)
        {
            Self::Failing
        } else if states.contains(&Self::Failing) || states.contains(&Self::Degraded) {
            Self::Degraded
        } else {
            of_port(stats)
        }
    }

    /// The state of instances whose checks have this status together.
    pub fn of_checks(status: Option<CheckStatus>) -> Self {
        match status {
            None => Self::Unknown,
            Some(CheckStatus::Critical) => Self::Failing,
            Some(CheckStatus::Warning) => Self::Degraded,
            Some(CheckStatus::Passing) => Self::Healthy,
        }
    }

    /// The same state for a service whose requests nobody sees: it cannot be healthy.
    #[must_use]
    pub fn without_evidence(self) -> Self {
        if self == Self::Healthy { Self::Unknown } else { self }
    }

    /// The state of a service: that of its checks, unless the calls to it are worse.
    #[must_use]
    pub fn of_service(checks: Self, calls: Self) -> Self {
        [Self::Failing, Self::Degraded].into_iter().find(|bad| [checks, calls].contains(bad)).unwrap_or(checks)
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Degraded, Failing, Healthy, Unknown};
    use super::*;

    #[test]
    fn calls_are_degraded_from_one_percent_of_errors_and_failing_from_five() {
        let states = [0.0, 0.0099, 0.01, 0.0499, 0.05, 1.0].map(|rate| Health::of_calls(Some(rate)));
        assert_eq!(states, [Healthy, Healthy, Degraded, Degraded, Failing, Failing]);
        assert_eq!(Health::of_calls(None), Unknown);
    }

    #[test]
    fn a_service_is_as_bad_as_its_checks_or_its_calls() {
        let of = |status| {
            [Unknown, Healthy, Degraded, Failing].map(|calls| Health::of_service(Health::of_checks(status), calls))
        };
        assert_eq!(of(Some(CheckStatus::Passing)), [Healthy, Healthy, Degraded, Failing]);
        assert_eq!(of(Some(CheckStatus::Warning)), [Degraded, Degraded, Degraded, Failing]);
        assert_eq!(of(Some(CheckStatus::Critical)), [Failing; 4]);
        assert_eq!(of(None), [Unknown, Unknown, Degraded, Failing]);
    }

    #[test]
    fn grafana_has_the_same_threshold() {
        let queries = include_str!("../../../../../deploy/grafana/queries.toml");
        let is_threshold =
            |line: &&str| line.contains("error_rate") && (line.contains("red = ") || line.starts_with("when = "));
        let value = |line: &str| line.trim_end_matches([' ', '}', ',', '"']).rsplit(' ').next()?.parse::<f64>().ok();
        assert_eq!(queries.lines().filter(is_threshold).map(value).collect::<Vec<_>>(), [Some(FAILING); 3]);
        assert!(queries.contains(&format!("{:.0} % of the calls", FAILING * 100.0)));
    }
}
