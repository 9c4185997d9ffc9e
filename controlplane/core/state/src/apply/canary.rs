//! Keeps the progress of a canary when its settings are written, and fits it to the other entries of its service.

use weft_model::command::ApplyError;
use weft_model::config_entry::canary::{Phase, Progress};
use weft_model::config_entry::{Canary, ConfigEntry, Kind, ServiceRouter, ServiceSplitter};
use weft_model::settings::KEEP_PROMOTED_CANARIES;
use weft_model::txn::{KUBERNETES_OWNER, MARK};

use super::Txn;
use crate::{State, StateView};

pub(super) fn concerns_canary(kind: Kind) -> bool {
    matches!(kind, Kind::Canary | Kind::ServiceSplitter | Kind::ServiceResolver)
}

impl Txn {
    /// The entry as this datacenter stores it. A canary that is written without progress inherits it from the stored
    /// one; other kinds of entries are unchanged.
    pub(super) fn with_progress(&self, entry: &ConfigEntry) -> ConfigEntry {
        let Some(mut canary) = entry.document::<Canary>().cloned() else { return entry.clone() };

        if let Some(progress) = &mut canary.progress {
            // New events get the time and the index of this log entry.
            for event in progress.events.iter_mut().filter(|event| event.revision == 0) {
                event.at = self.at;
                event.revision = self.index;
            }
        } else if let Some(stored) = StateView::untracked(&self.state).document(&canary.name) {
            if canary.continues(stored) {
                canary.progress = stored.progress.clone();
                canary.promotions = stored.promotions.clone();
            } else if canary.promotions.is_empty() {
                canary.promotions = stored.all_promotions();
            }
        }
        canary.into()
    }

    /// Adjusts a service's canary after a write of one of the service's entries, or refuses that write. Runs after all
    /// operations of the write.
    pub(super) fn fit_canary(&mut self, before: &State, kind: Kind, name: &str) -> Result<(), ApplyError> {
        if !concerns_canary(kind) {
            return Ok(());
        }
        self.take_back_written_routes(before, name);

        let former = StateView::untracked(before).document::<Canary>(name);
        let written = self.state.written_routes(name);
        let Some(canary) = StateView::untracked(&self.state).document::<Canary>(name) else {
            return former.map_or(Ok(()), |former| self.end_promotions(before, former));
        };

        // Servers write the progress together with the entries that it belongs to, as in a rollback.
        let is_by_servers = canary.progress.is_some() && former.is_none_or(|former| former.progress != canary.progress);
        let was = if is_by_servers { written } else { before.written_routes(name) };
        let fitted = canary.after_write(was, written, self.state.level()).map_err(ApplyError::refused)?;
        self.put_config(fitted.into());
        Ok(())
    }

    /// Handles the deletion of a canary whose promotions have moved traffic. The traffic returns to the written routes
    /// only if an applied folder or a Kubernetes resource declares the canary.
    fn end_promotions(&mut self, before: &State, deleted: &Canary) -> Result<(), ApplyError> {
        let name = &deleted.name;
        let is_declared = [MARK, KUBERNETES_OWNER].iter().any(|key| deleted.meta.contains_key(*key));
        let rest = Canary { promotions: deleted.all_promotions(), ..deleted.settings() };
        let written = self.state.written_routes(name);
        let rest =
            rest.after_write(before.written_routes(name), written, self.state.level()).map_err(ApplyError::refused)?;
        if is_declared {
            return Ok(());
        }

        let Some(why) = rest.unwritten(written) else { return Ok(()) };
        let Some(splitter) = rest.splitter(written) else { return Ok(()) };
        if StateView::untracked(&self.state).resolve(&KEEP_PROMOTED_CANARIES).value {
            return Err(ApplyError::Refused(format!("{why}, and then delete the canary")));
        }
        // Scripts for earlier versions rely on the splitter that stays.
        self.put_config(splitter.into());
        Ok(())
    }

    /// Stops the unfinished canaries of a restored snapshot, because an operator may have aborted them since. `is_own`
    /// says whether the snapshot comes from this cluster.
    pub(super) fn hold_restored_canaries(&mut self, former: &State, is_own: bool) {
        let canaries = StateView::untracked(&self.state).documents::<Canary>();
        let unfinished: Vec<_> = canaries.filter(|canary| !canary.phase().has_ended()).cloned().collect();

        for canary in unfinished {
            let former_splits = former.splits_in_effect(&canary.name);
            let routing = canary.progress.as_ref().and_then(|progress| progress.routing.as_ref());
            let was_rolled_back =
                is_own && routing.is_some_and(|routing| routing.share(&former_splits).unwrap_or(0) == 0);
            self.hold_canary(canary, was_rolled_back);
        }
    }

    /// Pauses a restored canary, or marks it as not started if it has taken no step yet. If it `was_rolled_back` after
    /// the snapshot, its new version gets no traffic.
    fn hold_canary(&mut self, mut canary: Canary, was_rolled_back: bool) {
        // Statistics from before the restore must not count.
        let progress: &mut Progress = canary.progress.get_or_insert_default();
        progress.since = self.at;
        progress.follows_step = false;

        if progress.routing.is_none() {
            progress.enter(Phase::NotStarted, "a snapshot was restored: start it with \"weft canary start\"");
        } else if was_rolled_back {
            progress.step = None;
            progress.enter(Phase::Paused, "a snapshot was restored while its new version had no calls");
        } else {
            progress.enter(Phase::Paused, "a snapshot was restored");
        }

        // With `is_derived`, discovery chains compute the routes from the canary's progress. Otherwise the routes are
        // stored as splitter and router entries, which have to be rewritten.
        if was_rolled_back
            && let Some(routing) = &mut progress.routing
            && !routing.is_derived
        {
            let name = &canary.name;
            let view = StateView::untracked(&self.state);
            let splitter = routing.split(name, view.document(name), Phase::Paused, None);
            let router = routing.clone().route(&canary, view.document(name), None);
            self.write_routes(name, splitter, router);
        }

        self.put_config(self.with_progress(&canary.into()));
    }

    /// Rolls back the stored routes of a canary that is deleted or replaced while it runs, because nothing would watch
    /// its new version any more. A splitter that a user has changed in the meantime stays.
    fn take_back_written_routes(&mut self, before: &State, name: &str) {
        let Some(former) = StateView::untracked(before).document::<Canary>(name) else { return };
        let Some(progress) = &former.progress else { return };
        let Some(routing) = &progress.routing else { return };

        let view = StateView::untracked(&self.state);
        let current = view.document::<Canary>(name).and_then(|canary| canary.progress.as_ref());
        let is_same_run = current.is_some_and(|current| current.started == progress.started);
        if is_same_run || !progress.phase.is_active() || routing.is_derived {
            return;
        }

        let mut routing = routing.clone();
        let splitter = match view.document::<ServiceSplitter>(name) {
            Some(stored) if routing.has_written(stored) && !progress.old_is_down => {
                routing.split(name, Some(stored), Phase::RolledBack, None)
            }
            Some(_) | None => None,
        };
        let router = routing.route(former, view.document(name), None);
        self.write_routes(name, splitter, router);
    }

    fn write_routes(&mut self, name: &str, splitter: Option<ServiceSplitter>, router: Option<ServiceRouter>) {
        match router {
            Some(router) => self.put_config(router.into()),
            None => self.remove_config(Kind::ServiceRouter, name),
        }
        if let Some(splitter) = splitter {
            self.put_config(splitter.into());
        }
    }
}
