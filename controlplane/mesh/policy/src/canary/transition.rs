//! Turns a change of a canary into one transaction, which fails if one of its entries has changed since the decision.

use weft_model::config_entry::canary::{Event, Phase, Routing, Status, Step, Summary};
use weft_model::config_entry::{Canary, ConfigEntry, Kind};
use weft_model::{ConfigOp, TxnOp};

use super::judge::Judge;
use super::{OLD, Situation, versions};

/// The number of events that a canary keeps. The history has older ones.
const EVENTS_MAX: usize = 64;

/// A change of a canary's phase or step.
#[derive(Clone, Debug, PartialEq)]
pub struct Transition {
    pub phase: Phase,
    pub step: Option<Step>,
    pub reason: String,
    pub figures: Option<[Summary; 2]>,
}

impl Transition {
    /// The note of the revision.
    #[must_use]
    pub fn note(&self, canary: &Canary) -> String {
        let figures = self.figures.map(|both| format!(" ({})", canary.describe(both))).unwrap_or_default();
        format!("{}{figures}", self.status())
    }

    fn status(&self) -> Status {
        Status {
            phase: self.phase,
            step: self.step.map(|step| step.to_string()).unwrap_or_default(),
            weight: f64::from(self.phase.weight(self.step)) / 100.0,
            reason: self.reason.clone(),
        }
    }
}

impl Situation<'_> {
    /// The operations that make a change.
    ///
    /// # Errors
    /// The splitter does not lead to the versions.
    pub fn operations(&self, change: &Transition) -> Result<Vec<TxnOp>, String> {
        let (mut progress, mut ops) = (self.canary.progress.clone().unwrap_or_default(), Vec::new());
        if self.canary.progress.is_none() {
            (progress.started, progress.since) = (self.now, self.now);
        }
        if change.phase == Phase::Running {
            (progress.since, progress.follows_step) = (self.now, progress.phase == Phase::Running);
            progress.reference = Judge::new(self).reference(&self.observed.windows.enforced).unwrap_or_default();
        }
        if matches!(change.phase, Phase::Running | Phase::Promoted | Phase::RolledBack) {
            let first = || Routing::new(versions(self.view, self.canary), self.view.document(&self.canary.name));
            ops = self.routes(progress.routing.get_or_insert_with(first), change)?;
        }
        progress.old_is_down =
            progress.routing.as_ref().is_some_and(|it| self.observed.check_instances(OLD, &it.old).is_err());
        (progress.phase, progress.step) = (change.phase, change.step);
        progress.events.push(Event { at: self.now, revision: 0, status: change.status(), figures: change.figures });
        progress.events.drain(..progress.events.len().saturating_sub(EVENTS_MAX));
        ops.push(self.write(Kind::Canary, Some(Canary { progress: Some(progress), ..self.canary.settings() }.into())));
        Ok(ops)
    }

    fn routes(&self, routing: &mut Routing, change: &Transition) -> Result<Vec<TxnOp>, String> {
        let name = &self.canary.name;
        let splitter = routing.split(name, self.view.document(name), change.phase, change.step);
        if splitter.is_none() && change.phase != Phase::RolledBack {
            return Err(format!("the service-splitter sends no calls to {} or {}", routing.old, routing.new));
        }
        let mut ops = Vec::from_iter(splitter.map(|splitter| self.write(Kind::ServiceSplitter, Some(splitter.into()))));
        let current = self.view.document(name);
        let router = routing.route(self.canary, current, change.step.filter(|_| change.phase == Phase::Running));
        if router.as_ref() != current {
            let router = router.map(ConfigEntry::from);
            router
                .iter()
                .try_for_each(|router| weft_mesh::restrictions::check_size(router).and_then(|()| router.validate()))
                .map_err(|faults| format!("the service-router would be invalid: {faults}"))?;
            ops.push(self.write(Kind::ServiceRouter, router));
        }
        Ok(ops)
    }

    fn write(&self, kind: Kind, entry: Option<ConfigEntry>) -> TxnOp {
        let name = self.canary.name.clone();
        let cas = Some(self.view.config_entry(kind, &name).map_or(0, |stored| stored.modify_index));
        TxnOp::Config(
            entry.map_or(ConfigOp::Delete { kind, name, cas }, |entry| ConfigOp::Set { entry: Box::new(entry), cas }),
        )
    }
}
