//! How far a canary has come. The progress is stored in its config entry, so each change is a revision, and a new leader
//! or primary datacenter has it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Routing, Sample};
use crate::Timestamp;
use crate::config_entry::percent;

/// The state of a canary that the leader has seen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    pub phase: Phase,
    /// The current step, or the last one; `None` before the first.
    pub step: Option<Step>,
    /// The beginning of the canary, and of the step.
    pub started: Timestamp,
    pub since: Timestamp,
    /// Whether the step began when the one before it passed.
    pub follows_step: bool,
    /// `None` before the first step.
    pub routing: Option<Routing>,
    /// Whether the old version lacked healthy instances at the last change, so that a rollback would fail calls.
    pub old_is_down: bool,
    /// The calls to the old version in the last step in which it had enough for a comparison.
    pub reference: Sample,
    /// The last changes, oldest first.
    pub events: Vec<Event>,
}

/// What a canary does, or how it has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CanaryPhase"))]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The checks before the first step have not passed yet.
    #[default]
    Pending,
    Running,
    Paused,
    Promoted,
    RolledBack,
    /// The canary has ended before its first step.
    NotStarted,
}

/// The calls that the new version gets, in the order of the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    Mirror,
    Header,
    /// In hundredths of a percent.
    Weight(u32),
}

/// A change of a canary's progress.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The time and the log index of the change. Apply fills both in if the index is 0.
    pub at: Timestamp,
    pub revision: u64,
    pub status: Status,
    /// The calls to the old and the new version that have led to the change.
    pub figures: Option<[Summary; 2]>,
}

/// The part of the progress that a read of the config entry shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Status {
    pub phase: Phase,
    /// `mirror`, `header` or a weight such as `20%`; empty before the first step.
    pub step: String,
    /// The percentage of the calls that the canary has given to the new version.
    #[serde(serialize_with = "percent")]
    pub weight: f64,
    /// Why the canary is in this phase.
    pub reason: String,
}

/// The figures of one version in a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "CanaryFigures"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Summary {
    /// The number of requests.
    pub requests: u64,
    /// The number of failed requests.
    pub errors: u64,
    /// The number of responses with a 4xx status.
    pub client_errors: u64,
    /// At the canary's percentile, in milliseconds.
    pub latency: Option<f64>,
}

impl Progress {
    /// Prepares a former progress for the rollback of a revision. The leader must judge its weights, but not repeat the
    /// step that a person has undone.
    pub fn pause_for_rollback(&mut self) {
        if self.phase.is_active() {
            self.enter(Phase::Paused, "a revision was rolled back");
        }
    }

    /// Changes the phase without a judgement.
    pub fn enter(&mut self, phase: Phase, reason: &str) {
        let step = self.step.map(|step| step.to_string()).unwrap_or_default();
        let status =
            Status { phase, step, weight: f64::from(phase.weight(self.step)) / 100.0, reason: reason.to_owned() };
        self.phase = phase;
        self.events.push(Event { at: self.since, revision: 0, status, figures: None });
    }

    #[must_use]
    pub fn status(&self) -> Status {
        self.events.last().map(|event| event.status.clone()).unwrap_or_default()
    }
}

impl Phase {
    #[must_use]
    pub const fn has_ended(self) -> bool {
        matches!(self, Self::Promoted | Self::RolledBack | Self::NotStarted)
    }

    /// Whether the canary has begun a step, and has not ended.
    #[must_use]
    pub const fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }

    /// The weight of the new version in a step, in hundredths of a percent.
    #[must_use]
    pub const fn weight(self, step: Option<Step>) -> u32 {
        match (self, step) {
            (Self::Promoted, _) => WHOLE,
            (Self::Running | Self::Paused, Some(Step::Weight(weight))) => weight,
            _ => 0,
        }
    }
}

/// 100 percent, in hundredths of a percent.
pub(super) const WHOLE: u32 = 10_000;

impl Step {
    /// The step in which the new version gets all calls.
    pub const ALL: Self = Self::Weight(WHOLE);
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Promoted => "promoted",
            Self::RolledBack => "rolled back",
            Self::NotStarted => "not started",
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mirror => f.write_str("mirror"),
            Self::Header => f.write_str("header"),
            Self::Weight(weight) => write!(f, "{}%", f64::from(*weight) / 100.0),
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.phase {
            Phase::Running => write!(f, "step {}: {}", self.step, self.reason),
            Phase::Pending | Phase::Paused | Phase::Promoted | Phase::RolledBack | Phase::NotStarted => {
                write!(f, "{}: {}", self.phase, self.reason)
            }
        }
    }
}

impl Summary {
    /// `120 requests, 0.8% errors, p95 4.2ms`
    pub(super) fn text(&self, percentile: f64) -> String {
        if self.requests == 0 {
            return "no requests".to_owned();
        }
        let latency = self.latency.map(|millis| format!(", p{percentile} {millis:.1}ms")).unwrap_or_default();
        format!("{} requests, {:.1}% errors{latency}", self.requests, 100.0 * self.errors as f64 / self.requests as f64)
    }
}
