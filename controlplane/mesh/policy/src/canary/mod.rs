//! Decides what a canary does next. Time and statistics are inputs, so each server comes to the same decision.
//!
//! ```text
//! entry, Observation, now ─preflight, judge─> Decision ─Transition─> one transaction with the entry
//! ```

mod error;
mod judge;
mod preflight;
#[cfg(test)]
mod simulation;
mod statistics;
#[cfg(test)]
mod tests;
mod transition;

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_model::config_entry::canary::{Phase, Progress, Routing, Sample, Step, Summary, Version};
use weft_model::config_entry::{Canary, Kind};
use weft_model::intention::DefaultPolicy;
use weft_model::{Datacenter, GoDuration, Timestamp};
use weft_state::StateView;
use weft_state::history::Subject;

pub use error::CanaryError;
use judge::Judge;
pub use preflight::{healthy_instances, versions};
pub use transition::Transition;

/// The positions of the versions in a pair.
const OLD: usize = 0;
const NEW: usize = 1;

/// The calls to both versions in one window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Samples {
    pub old: Sample,
    pub new: Sample,
}

/// The calls of a step. Those of any window can fail the step; only `enforced` can pass it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Windows {
    /// Since the weights were written.
    pub all: Samples,
    /// Of the last 10 to 20 seconds, so that a long good time does not hide a bad one.
    pub recent: Samples,
    /// Of the reports that began after all proxies enforced the weights.
    pub enforced: Samples,
}

/// What all datacenters know about a step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Observation {
    pub windows: Windows,
    /// Whether each server that has answered knows that the step is enforced.
    pub is_counting: bool,
    /// The longest time that the reports of one proxy in [`Windows::enforced`] cover.
    pub covered: Duration,
    /// The healthy instances of the old and the new version in each datacenter.
    pub healthy: BTreeMap<Datacenter, [usize; 2]>,
    /// Why the statistics prove nothing: the step is not enforced, or reports are missing.
    pub gap: Option<String>,
    /// Whether a proxy of another namespace causes the gap. Another team must not roll a canary back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_gap_foreign: bool,
}

/// What the leader does with a canary now.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// With what the canary waits for.
    Wait(String),
    Change(Transition),
}

/// What a person can tell a canary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Pause,
    Resume,
    Promote,
    Abort,
}

/// A canary with all that a decision about it reads.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub view: &'a StateView<'a>,
    /// The default intention policy of the server's configuration.
    pub default: DefaultPolicy,
    pub canary: &'a Canary,
    pub observed: &'a Observation,
    pub now: Timestamp,
}

impl Situation<'_> {
    #[must_use]
    pub fn decide(&self) -> Decision {
        if self.canary.phase().has_ended() {
            return Decision::Wait(String::new());
        }
        if let Some((progress, routing)) = self.started() {
            return self.decide_step(progress, routing);
        }

        match self.start().map_err(|error| error.to_string()) {
            Ok(first) => Decision::Change(first),
            Err(why) if self.canary.progress.is_none() => Decision::Change(self.to(Phase::Pending, why)),
            Err(why) if self.is_overdue() => Decision::Change(self.to(Phase::NotStarted, why)),
            Err(why) => Decision::Wait(why),
        }
    }

    /// The change to the first step.
    ///
    /// # Errors
    /// A check before the first step fails.
    pub fn start(&self) -> Result<Transition, CanaryError> {
        let reason = preflight::check(self)?;
        Ok(Transition { step: self.canary.all_steps().first().copied(), ..self.to(Phase::Running, reason) })
    }

    /// Validates an operator's action and returns the transition for it, without applying it. `None` if there is
    /// nothing to do. Routes are called derived if the discovery chain computes them from the canary entry, instead of
    /// the canary writing a splitter.
    ///
    /// # Errors
    /// The action does not fit the phase, or would send calls to a version that cannot serve them.
    pub fn act(&self, action: Action) -> Result<Option<Transition>, CanaryError> {
        let (wanted, verb) = match action {
            Action::Pause => (Phase::Paused, "paused"),
            Action::Resume => (Phase::Running, "resumed"),
            Action::Promote => (Phase::Promoted, "promoted"),
            Action::Abort if self.started().is_none() => (Phase::NotStarted, "aborted"),
            Action::Abort => (Phase::RolledBack, "aborted"),
        };
        let phase = self.canary.phase();

        // Repeating an action does nothing, unless the weights have been changed since the end, for example by applying
        // a folder that has the splitter. A rollback of derived routes cannot be undone that way.
        if phase == wanted && self.canary.derived().is_some() && phase == Phase::RolledBack {
            return Ok(None);
        }
        let is_undone =
            phase.has_ended() && weight(self.view, self.canary).is_some_and(|now| now != phase.weight(None));
        if phase == wanted && !is_undone {
            return Ok(None);
        }

        // A canary with derived routes can still be rolled back after its end, until they are superseded.
        let can_return =
            wanted == Phase::RolledBack && self.canary.derived().is_some_and(|routing| !routing.is_superseded);
        let is_possible = phase.is_active() || phase == wanted || wanted == Phase::NotStarted || can_return;
        if !is_possible {
            return Err(CanaryError::WrongPhase { phase, verb });
        }

        // The version that gains calls must be able to serve them.
        match (self.started(), action) {
            (Some((_, routing)), Action::Promote | Action::Resume) => {
                self.observed.check_instances(NEW, &routing.new)?
            }
            (Some((_, routing)), Action::Abort) => self.observed.check_instances(OLD, &routing.old)?,
            (None, _) | (_, Action::Pause) => {}
        }

        let mut change = self.to(wanted, format!("{verb} on request"));
        // A restore leaves a canary that was rolled back without a step.
        if action == Action::Resume && change.step.is_none() {
            change.step = self.canary.all_steps().first().copied();
        }
        Ok(Some(change))
    }

    /// The change in place of one that the cluster has refused, for example because of an invariant.
    #[must_use]
    pub fn after_refusal(&self, refused: &Transition, why: &str) -> Option<Transition> {
        match (self.started(), refused.phase) {
            (None, _) => Some(self.to(Phase::NotStarted, format!("the first step is refused: {why}"))),
            (_, Phase::RolledBack) => self.pause(format!("the rollback is refused: {why}")),
            _ => Some(self.to(Phase::RolledBack, format!("the next step is refused: {why}"))),
        }
    }

    /// The statistics of the old and the new version in the step so far.
    #[must_use]
    pub fn stats(&self) -> Option<[Summary; 2]> {
        self.canary.phase().is_active().then(|| Judge::new(self).summaries(&self.observed.windows.all))
    }

    /// Decides whether a started canary pauses, rolls back, waits, or advances to its next step.
    ///
    /// `hold` pauses the canary. `roll_back` also only pauses it if the old version cannot take the calls.
    fn decide_step(&self, progress: &Progress, routing: &Routing) -> Decision {
        // A canary that writes the splitter and router itself does not overwrite somebody else's change to them.
        if !routing.is_derived
            && let Some(why) = self.foreign_change(progress, routing)
        {
            return self.hold(why);
        }

        // A bad version is rolled back even while the canary is paused.
        let judge = Judge::new(self);
        if let Err(error) = self.observed.check_instances(NEW, &routing.new) {
            return self.roll_back(routing, error.to_string());
        }
        if let Some(why) = judge.failure() {
            return self.roll_back(routing, why);
        }
        if progress.phase == Phase::Paused {
            return Decision::Wait("the weights stay until the canary is resumed, promoted or aborted".to_owned());
        }

        // The step has neither failed nor passed: wait for more evidence until the deadline.
        if let Some(why) = judge.doubt() {
            if !self.is_overdue() {
                return Decision::Wait(why);
            }
            let why = format!("the deadline of {} has passed: {why}", GoDuration(self.canary.deadline()));
            // A proxy of another namespace that lags or does not report must not cause a rollback.
            let is_fault_of_other_team = self.observed.gap.is_some() && self.observed.is_gap_foreign;
            return if is_fault_of_other_team { self.hold(why) } else { self.roll_back(routing, why) };
        }

        let next = self.canary.all_steps().into_iter().find(|step| Some(*step) > progress.step);
        Decision::Change(Transition {
            phase: if next.is_some() { Phase::Running } else { Phase::Promoted },
            step: next.or(progress.step),
            reason: format!("step {} has passed", progress.step.unwrap_or(Step::ALL)),
            stats: Some(judge.summaries(&self.observed.windows.enforced)),
        })
    }

    /// Pauses the canary, or keeps it paused.
    fn hold(&self, why: String) -> Decision {
        self.pause(why.clone()).map_or(Decision::Wait(why), Decision::Change)
    }

    /// Rolls the canary back, or pauses it if the old version cannot take the calls.
    fn roll_back(&self, routing: &Routing, why: String) -> Decision {
        match self.observed.check_instances(OLD, &routing.old) {
            Ok(()) => Decision::Change(self.to(Phase::RolledBack, why)),
            Err(error) => self.hold(format!("{} must be rolled back, but {error}", routing.new)),
        }
    }

    /// Says who has changed the routes of the step.
    fn foreign_change(&self, progress: &Progress, routing: &Routing) -> Option<String> {
        let name = &self.canary.name;
        let router = self.view.document(&self.canary.name);
        let kind = if self.view.document(name).is_none_or(|splitter| !routing.has_written(splitter)) {
            Kind::ServiceSplitter
        } else if routing.route(self.canary, router, progress.step).as_ref() != router {
            Kind::ServiceRouter
        } else {
            return None;
        };

        let subject = Subject::Entry(kind, name.clone());
        let revision =
            self.view.state().revisions().find(|revision| revision.subjects().any(|written| *written == subject));
        let revision = revision.map(|revision| format!(" in revision {}", revision.index)).unwrap_or_default();
        Some(format!(
            "somebody has changed the {}{revision}, and the canary does not overwrite that: resume, promote or abort it",
            kind.as_str()
        ))
    }

    /// `None` if the canary is paused for this reason already.
    fn pause(&self, reason: String) -> Option<Transition> {
        let is_new = self.canary.progress.as_ref().is_none_or(|progress| progress.status().reason != reason);
        is_new.then(|| self.to(Phase::Paused, reason))
    }

    /// A change of the phase within the current step.
    fn to(&self, phase: Phase, reason: String) -> Transition {
        let step = self.canary.progress.as_ref().and_then(|progress| progress.step);
        Transition { phase, step, reason, stats: self.stats() }
    }

    fn started(&self) -> Option<(&Progress, &Routing)> {
        let progress = self.canary.progress.as_deref()?;
        Some((progress, progress.routing.as_ref()?))
    }

    fn is_overdue(&self) -> bool {
        self.canary.progress.as_ref().is_some_and(|progress| self.now.since(progress.since) >= self.canary.deadline())
    }
}

/// The weight that the splitter gives the new version now, in hundredths of a percent of both versions' calls. `None` if the
/// canary has not started, or no splitter leads to its versions.
#[must_use]
pub fn weight(view: &StateView<'_>, canary: &Canary) -> Option<u32> {
    canary.progress.as_ref()?.routing.as_ref()?.share(&view.state().splits_in_effect(&canary.name))
}

impl Observation {
    /// The splitter applies in each datacenter, so a version that gets calls must run wherever the other one does.
    ///
    /// # Errors
    /// The version at this position lacks healthy instances.
    pub fn check_instances(&self, position: usize, version: &Version) -> Result<(), CanaryError> {
        match self.healthy.iter().find(|(_, counts)| counts[position] == 0 && **counts != [0, 0]) {
            Some((datacenter, _)) => {
                Err(CanaryError::NoInstanceIn { version: version.clone(), datacenter: datacenter.clone() })
            }
            None => Ok(()),
        }
    }
}

impl AddAssign<&Self> for Samples {
    fn add_assign(&mut self, other: &Self) {
        self.old += &other.old;
        self.new += &other.new;
    }
}

impl AddAssign<&Self> for Windows {
    fn add_assign(&mut self, other: &Self) {
        self.all += &other.all;
        self.recent += &other.recent;
        self.enforced += &other.enforced;
    }
}

impl AddAssign for Observation {
    fn add_assign(&mut self, other: Self) {
        self.windows += &other.windows;
        self.is_counting &= other.is_counting;
        self.covered = self.covered.max(other.covered);
        self.healthy.extend(other.healthy);
        if self.gap.is_none() || (self.is_gap_foreign && other.gap.is_some()) {
            self.gap = other.gap;
            self.is_gap_foreign = other.is_gap_foreign;
        }
    }
}
