//! `canary`: moves the calls of a service to a new version in steps, and takes them back if the figures are bad.

mod in_effect;
mod progress;
mod routing;
mod sample;

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::shared::{validate_name, validate_no_controls, validate_percent};
use super::{Entry, RouteHeader, Split};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{CANARIES, DERIVED_CANARIES};
use crate::{GoDuration, ServiceName};

pub use in_effect::{CanaryRunning, Promotion, Written};
pub use progress::{Event, Phase, Progress, Status, Step, Summary};
pub use routing::{ROUTE, Routing, Version};
pub use sample::{BOUNDS_MS, Sample};

const STEPS: [f64; 4] = [5.0, 20.0, 50.0, 100.0];
const STEPS_MAX: usize = 50;
const HEADERS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 256;
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

/// The `canary` config entry. Not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CanarySettings"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Canary {
    /// The name of the service.
    pub name: String,
    /// The old version: a subset of the service, or else a service.
    pub from: String,
    /// The new version: a subset of the service, or else a service.
    pub to: String,
    /// Any text, such as the tag of an image. Another text starts the canary again.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub release: String,
    /// The percentage of the requests of which the new version gets a copy in a first step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<f64>,
    /// The requests that the new version gets in a step before the weights.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub header: Vec<RouteHeader>,
    /// The weights of the new version in percent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = STEPS)))]
    pub steps: Vec<f64>,
    /// The shortest time of a step; one minute by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<GoDuration>,
    /// The longest time of a step; by default twice the interval, and at least ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<GoDuration>,
    /// The number of requests to the new version without which no step passes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = Canary::default().min_requests())))]
    pub min_requests: Option<u64>,
    /// The highest error rate of the new version, in percent; by default unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_error_rate: Option<f64>,
    /// How far the error rate may exceed that of the old version, in percentage points; by default 1, unless
    /// `max_error_rate` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_error_increase: Option<f64>,
    /// How far the rate of 4xx responses may exceed that of the old version, in percentage points; by default 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_client_error_increase: Option<f64>,
    /// The highest latency of the new version; by default unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_latency: Option<GoDuration>,
    /// The highest latency of the new version, as a multiple of that of the old one; by default 2, unless `max_latency` is
    /// set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_latency_ratio: Option<f64>,
    /// The percentile to which the bounds of the latency apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = Canary::default().percentile())))]
    pub percentile: Option<f64>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
    /// Only servers write the progress. Responses have its [`Status`] instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub progress: Option<Box<Progress>>,
    /// The results of earlier canaries that the service's own entries do not have yet. Only servers write them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub promotions: Vec<Promotion>,
}

/// A canary as responses show it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct WithStatus {
    #[serde(flatten)]
    settings: Canary,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
}

impl Canary {
    /// All steps in their order.
    #[must_use]
    pub fn all_steps(&self) -> Vec<Step> {
        let weights = if self.steps.is_empty() { &STEPS[..] } else { &self.steps };
        let weights =
            weights.iter().map(|weight| Step::Weight(Split { weight: *weight, ..Split::default() }.hundredths()));
        let first = [self.mirror.map(|_| Step::Mirror), self.header.first().map(|_| Step::Header)];
        first.into_iter().flatten().chain(weights).collect()
    }

    /// The shortest time of a step, from its enforcement on.
    #[must_use]
    pub fn interval(&self) -> Duration {
        self.interval.map_or(MINUTE, |interval| interval.0)
    }

    /// The longest time of a step, and of the wait for the first one.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        self.deadline.map_or_else(|| self.interval().saturating_mul(2).max(10 * MINUTE), |deadline| deadline.0)
    }

    /// The number of requests to the new version without which no step passes.
    #[must_use]
    pub fn min_requests(&self) -> u64 {
        self.min_requests.unwrap_or(100)
    }

    #[must_use]
    pub fn percentile(&self) -> f64 {
        self.percentile.unwrap_or(95.0)
    }

    /// Whether a step cannot pass without calls to the old version.
    #[must_use]
    pub const fn needs_comparison(&self) -> bool {
        self.max_error_rate.is_none()
            || self.max_error_increase.is_some()
            || self.max_client_error_increase.is_some()
            || self.max_latency_ratio.is_some()
    }

    #[must_use]
    pub fn phase(&self) -> Phase {
        self.progress.as_ref().map_or(Phase::Pending, |progress| progress.phase)
    }

    /// The figures of the old and the new version as text, the new one first.
    #[must_use]
    pub fn describe(&self, [old, new]: [Summary; 2]) -> String {
        format!("{}: {}; {}: {}", self.to, new.text(self.percentile()), self.from, old.text(self.percentile()))
    }

    /// The services that `From` and `To` name unless they are subsets.
    #[must_use]
    pub fn possible_services(&self) -> [ServiceName; 2] {
        let own = ServiceName::from(self.name.as_str());
        [&self.from, &self.to].map(|name| ServiceName::new(own.namespace(), name))
    }

    /// The canary as its author has written it.
    #[must_use]
    pub fn settings(&self) -> Self {
        Self { progress: None, promotions: Vec::new(), ..self.clone() }
    }

    /// Whether all settings but `Meta` are equal.
    #[must_use]
    pub fn has_settings_of(&self, other: &Self) -> bool {
        Self { meta: other.meta.clone(), ..self.settings() } == other.settings()
    }

    /// Whether a write of this canary keeps the progress of the stored one. Otherwise the canary starts again.
    #[must_use]
    pub fn continues(&self, stored: &Self) -> bool {
        let is_same_release = (&self.from, &self.to, &self.release) == (&stored.from, &stored.to, &stored.release);
        match stored.phase() {
            Phase::Pending | Phase::RolledBack | Phase::NotStarted => self.has_settings_of(stored),
            Phase::Running | Phase::Paused => {
                is_same_release && self.header == stored.header && self.mirror == stored.mirror
            }
            Phase::Promoted => is_same_release,
        }
    }

    pub(super) fn with_status(&self) -> WithStatus {
        WithStatus { settings: self.settings(), status: self.progress.as_ref().map(|progress| progress.status()) }
    }

    fn validate_steps(&self, faults: &mut Faults) {
        for (field, length, most) in
            [("Steps", self.steps.len(), STEPS_MAX), ("Header", self.header.len(), HEADERS_MAX)]
        {
            if length > most {
                return faults.add(field, format!("can have at most {most} items, has {length}"));
            }
        }
        for (position, weight) in self.steps.iter().enumerate() {
            within(&format!("Steps[{position}]"), Some(*weight), &(0.01..=100.0), faults);
        }
        if let Some(pair) = self.steps.windows(2).find(|pair| pair[0] >= pair[1]) {
            faults.add("Steps", format!("must increase, but {} follows {}", pair[1], pair[0]));
        }
        within("Mirror", self.mirror, &(0.01..=100.0), faults);
        for (position, header) in self.header.iter().enumerate() {
            header.validate(&format!("Header[{position}]"), faults);
        }
        if self.needs_comparison() && self.all_steps() == [Step::ALL] {
            faults.add("Steps", "leave the old version no calls to compare with: add a weight below 100, or set only MaxErrorRate and MaxLatency as bounds");
        }
    }

    fn validate_bounds(&self, faults: &mut Faults) {
        let second = Duration::from_secs(1);
        for (field, time, range) in [
            ("Interval", self.interval, second..=DAY),
            ("Deadline", self.deadline, second..=7 * DAY),
            ("MaxLatency", self.max_latency, second / 1000..=30 * second),
        ] {
            within(field, time, &(GoDuration(*range.start())..=GoDuration(*range.end())), faults);
        }
        if self.deadline() <= self.interval() {
            faults.add("Deadline", format!("must be longer than Interval, which is {}", GoDuration(self.interval())));
        }
        within("MinRequests", self.min_requests, &(1..=1_000_000_000), faults);
        validate_percent("MaxErrorRate", self.max_error_rate, faults);
        validate_percent("MaxErrorIncrease", self.max_error_increase, faults);
        validate_percent("MaxClientErrorIncrease", self.max_client_error_increase, faults);
        within("MaxLatencyRatio", self.max_latency_ratio, &(1.0..=1000.0), faults);
        within("Percentile", self.percentile, &(50.0..=99.9), faults);
    }
}

impl Entry for Canary {
    fn normalize(&mut self) {
        self.progress = None;
        self.promotions = Vec::new();
        self.steps.iter_mut().for_each(|weight| *weight = (*weight * 100.0).round() / 100.0);
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        for (field, text) in [("From", &self.from), ("To", &self.to), ("Release", &self.release)] {
            validate_no_controls(field, text, faults);
            if text.len() > TEXT_BYTES_MAX {
                faults.add(field, format!("is too long (limit: {TEXT_BYTES_MAX} bytes, has {})", text.len()));
            }
            if field != "Release" && (text.is_empty() || text.contains(['*', '/'])) {
                faults.add(field, "must be the name of a subset, or of a service in the same namespace");
            }
        }
        if self.from == self.to && !self.to.is_empty() {
            faults.add("To", "must differ from From");
        }
        self.validate_steps(faults);
        self.validate_bounds(faults);
    }

    fn level(&self) -> u32 {
        if self.promotions.is_empty() && self.derived().is_none() { CANARIES } else { DERIVED_CANARIES }
    }
}

fn within<T: PartialOrd + std::fmt::Display>(
    field: &str,
    value: Option<T>,
    range: &RangeInclusive<T>,
    faults: &mut Faults,
) {
    if let Some(value) = value.filter(|value| !range.contains(value)) {
        faults.add(field, format!("must be between {} and {}, not {value}", range.start(), range.end()));
    }
}
