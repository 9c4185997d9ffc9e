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
    /// The entry as a write of this datacenter stores it.
    pub(super) fn with_progress(&self, entry: &ConfigEntry) -> ConfigEntry {
        let Some(mut canary) = entry.document::<Canary>().cloned() else { return entry.clone() };
        if let Some(progress) = &mut canary.progress {
            progress
                .events
                .iter_mut()
                .filter(|event| event.revision == 0)
                .for_each(|event| (event.at, event.revision) = (self.at, self.index));
        } else if let Some(stored) = StateView::untracked(&self.state).document(&canary.name) {
            if canary.continues(stored) {
                (canary.progress, canary.promotions) = (stored.progress.clone(), stored.promotions.clone());
            } else if canary.promotions.is_empty() {
                canary.promotions = stored.all_promotions();
            }
        }
        canary.into()
    }

    /// Runs after all operations of a write that has named this entry.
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
        let fitted = canary.after_write(was, written).map_err(ApplyError::refused)?;
        self.put_config(fitted.into());
        Ok(())
    }

    /// Deletes a canary that may have moved calls for good. They return only if a folder or a resource says where they belong.
    fn end_promotions(&mut self, before: &State, deleted: &Canary) -> Result<(), ApplyError> {
        let name = &deleted.name;
        let is_declared = [MARK, KUBERNETES_OWNER].iter().any(|key| deleted.meta.contains_key(*key));
        let rest = Canary { promotions: deleted.all_promotions(), ..deleted.settings() };
        let written = self.state.written_routes(name);
        let rest = rest.after_write(before.written_routes(name), written).map_err(ApplyError::refused)?;
        let Some((why, splitter)) = rest.unwritten(written).zip(rest.splitter(written)).filter(|_| !is_declared) else {
            return Ok(());
        };
        if StateView::untracked(&self.state).resolve(&KEEP_PROMOTED_CANARIES).value {
            return Err(ApplyError::Refused(format!("{why}, and then delete the canary")));
        }
        // Scripts for earlier versions rely on the splitter that stays.
        self.put_config(splitter.into());
        Ok(())
    }

    /// Keeps the canaries of a snapshot from going on by themselves: a person may have aborted them since.
    pub(super) fn hold_restored_canaries(&mut self, former: &State, is_own: bool) {
        let all = StateView::untracked(&self.state).documents::<Canary>();
        for mut canary in Vec::from_iter(all.filter(|canary| !canary.phase().has_ended()).cloned()) {
            let later = former.splits_in_effect(&canary.name);
            let progress: &mut Progress = canary.progress.get_or_insert_default();
            let was_rolled_back =
                is_own && progress.routing.as_ref().is_some_and(|it| it.share(&later).is_none_or(|share| share == 0));
            // The figures from before the restore must not count.
            (progress.since, progress.follows_step) = (self.at, false);
            if progress.routing.is_none() {
                progress.enter(Phase::NotStarted, "a snapshot was restored: start it with \"weft canary start\"");
            } else if was_rolled_back {
                progress.step = None;
                progress.enter(Phase::Paused, "a snapshot was restored while its new version had no calls");
            } else {
                progress.enter(Phase::Paused, "a snapshot was restored");
            }
            if was_rolled_back && let Some(routing) = progress.routing.as_mut().filter(|it| !it.is_derived) {
                let name = canary.name.clone();
                let view = StateView::untracked(&self.state);
                let splitter = routing.split(&name, view.document(&name), Phase::Paused, None);
                let routing = routing.clone();
                self.write_routes(&name, splitter, routing.route(&canary, view.document(&name), None));
            }
            self.put_config(self.with_progress(&canary.into()));
        }
    }

    /// Takes back a canary that writes its routes, if it is deleted or replaced while it runs: nothing would judge its weights any
    /// more. A splitter that somebody has changed stays.
    fn take_back_written_routes(&mut self, before: &State, name: &str) {
        let view = StateView::untracked(&self.state);
        let Some(former) = StateView::untracked(before).document::<Canary>(name) else { return };
        let started = view.document::<Canary>(name).and_then(|canary| Some(canary.progress.as_ref()?.started));
        let dropped = former.progress.as_ref().filter(|it| it.phase.is_active() && Some(it.started) != started);
        let Some((progress, mut routing)) =
            dropped.and_then(|it| Some((it, it.routing.clone().filter(|it| !it.is_derived)?)))
        else {
            return;
        };
        let own = view.document(name).filter(|splitter| routing.has_written(splitter) && !progress.old_is_down);
        let splitter = own.and_then(|own| routing.split(name, Some(own), Phase::RolledBack, None));
        self.write_routes(name, splitter, routing.route(former, view.document(name), None));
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
