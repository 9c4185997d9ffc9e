//! Turns a change of a canary into one transaction, which fails if one of its entries has changed since the decision.

use weft_model::config_entry::canary::{Event, Phase, Promotion, Routing, Status, Step, Summary, Version};
use weft_model::config_entry::{Canary, ConfigEntry, Kind};
use weft_model::feature::DERIVED_CANARIES;
use weft_model::{ConfigOp, TxnOp};

use super::judge::Judge;
use super::{CanaryError, OLD, Situation, versions};

/// The number of events that a canary keeps. The history has older ones.
const EVENTS_MAX: usize = 64;

/// A change of a canary's phase or step.
#[derive(Clone, Debug, PartialEq)]
pub struct Transition {
    pub phase: Phase,
    pub step: Option<Step>,
    pub reason: String,
    pub stats: Option<[Summary; 2]>,
}

impl Transition {
    /// The note of the revision.
    #[must_use]
    pub fn note(&self, canary: &Canary) -> String {
        let stats = self.stats.map(|summaries| format!(" ({})", canary.describe(summaries))).unwrap_or_default();
        format!("{}{stats}", self.status())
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
    /// The transaction that makes a change: the canary's entry with its new progress, and any routes that it has to write.
    ///
    /// # Errors
    /// The splitter does not lead to the versions.
    pub fn operations(&self, change: &Transition) -> Result<Vec<TxnOp>, CanaryError> {
        let mut progress = self.canary.progress.clone().unwrap_or_default();
        let mut ops = Vec::new();
        let mut promotions = self.canary.promotions.clone();

        if self.canary.progress.is_none() {
            progress.started = self.now;
            progress.since = self.now;
        }
        if change.phase == Phase::Running {
            // A step begins. Keep the old version's last statistics, in case it gets too few calls for a comparison.
            progress.since = self.now;
            progress.follows_step = progress.phase == Phase::Running;
            progress.reference = Judge::new(self).reference(&self.observed.windows.enforced).unwrap_or_default();
        }

        // These phases move calls. Derived routes follow from the canary's entry; the others have to be written.
        if matches!(change.phase, Phase::Running | Phase::Promoted | Phase::RolledBack) {
            let routing = progress.routing.get_or_insert_with(|| self.first_routing(&mut promotions));
            if routing.is_derived {
                self.check_derived(routing, &promotions, change)?;
            } else {
                ops = self.routes(routing, change)?;
            }
        }

        progress.old_is_down =
            progress.routing.as_ref().is_some_and(|routing| self.observed.check_instances(OLD, &routing.old).is_err());
        progress.phase = change.phase;
        progress.step = change.step;
        progress.events.push(Event { at: self.now, revision: 0, status: change.status(), figures: change.stats });
        progress.events.drain(..progress.events.len().saturating_sub(EVENTS_MAX));

        let canary = Canary { progress: Some(progress), promotions, ..self.canary.settings() };
        if let Some(router) = canary.router(self.view.document(&canary.name)) {
            check_router(&router.into())?;
        }
        ops.push(self.write(Kind::Canary, Some(canary.into())));
        Ok(ops)
    }

    /// A service without a splitter may send its calls to all instances. They then stay with the old version after a rollback.
    fn first_routing(&self, promotions: &mut Vec<Promotion>) -> Routing {
        let name = &self.canary.name;
        let state = self.view.state();
        let routing =
            Routing::new(versions(self.view, self.canary), self.view.document(name), state.level() >= DERIVED_CANARIES);
        let written = state.written_routes(name);
        if routing.is_derived && written.splitter.is_none() && routing.old.weight(&self.canary.base(written)) == 0 {
            let from = Version::of(name, &written.splits().splits[0]);
            *promotions = Vec::from_iter((from != routing.old).then(|| Promotion { from, to: routing.old.clone() }));
        }
        routing
    }

    fn check_derived(
        &self,
        routing: &mut Routing,
        promotions: &[Promotion],
        change: &Transition,
    ) -> Result<(), CanaryError> {
        let earlier = Canary { promotions: promotions.to_vec(), ..Canary::default() };
        let base = earlier.base(self.view.state().written_routes(&self.canary.name));
        routing.is_superseded = false;
        if routing.share(&base).is_none() && change.phase != Phase::RolledBack {
            Err(CanaryError::EntriesMissVersions {
                name: base.name.clone(),
                old: routing.old.clone(),
                new: routing.new.clone(),
            })
        } else {
            Ok(())
        }
    }

    fn routes(&self, routing: &mut Routing, change: &Transition) -> Result<Vec<TxnOp>, CanaryError> {
        let name = &self.canary.name;
        let splitter = routing.split(name, self.view.document(name), change.phase, change.step);
        if splitter.is_none() && change.phase != Phase::RolledBack {
            return Err(CanaryError::SplitterMissesVersions { old: routing.old.clone(), new: routing.new.clone() });
        }
        let mut ops = Vec::from_iter(splitter.map(|splitter| self.write(Kind::ServiceSplitter, Some(splitter.into()))));

        let current = self.view.document(name);
        let running_step = if change.phase == Phase::Running { change.step } else { None };
        let router = routing.route(self.canary, current, running_step);
        if router.as_ref() != current {
            let router = router.map(ConfigEntry::from);
            if let Some(router) = &router {
                check_router(router)?;
            }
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

fn check_router(router: &ConfigEntry) -> Result<(), CanaryError> {
    let checked = weft_mesh::restrictions::check_size(router).and_then(|()| router.validate());
    checked.map_err(CanaryError::InvalidRouter)
}
