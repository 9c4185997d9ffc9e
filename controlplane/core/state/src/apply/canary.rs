//! Keeps the progress of a canary when its settings are written, and takes back one that is deleted or replaced while it
//! runs: nothing would judge its weights any more.

use weft_model::config_entry::canary::Phase;
use weft_model::config_entry::{Canary, ConfigEntry, Kind};

use super::Txn;
use crate::{State, StateView};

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
        } else if let Some(stored) = StateView::untracked(&self.state).document(&canary.name)
            && canary.continues(stored)
        {
            canary.progress.clone_from(&stored.progress);
        }
        canary.into()
    }

    /// Runs after all operations of a write that has named this entry. A splitter that somebody has changed stays.
    pub(super) fn take_back_dropped_canary(&mut self, before: &State, kind: Kind, name: &str) {
        if kind != Kind::Canary {
            return;
        }
        let view = StateView::untracked(&self.state);
        let Some(former) = StateView::untracked(before).document::<Canary>(name) else { return };
        let started = view.document::<Canary>(name).and_then(|canary| Some(canary.progress.as_ref()?.started));
        let dropped = former.progress.as_ref().filter(|it| it.phase.is_active() && Some(it.started) != started);
        let Some((progress, mut routing)) = dropped.and_then(|it| Some((it, it.routing.clone()?))) else { return };
        let own = view.document(name).filter(|splitter| routing.has_written(splitter) && !progress.old_is_down);
        let splitter = own.and_then(|own| routing.split(name, Some(own), Phase::RolledBack, None));
        match routing.route(former, view.document(name), None) {
            Some(router) => self.put_config(router.into()),
            None => self.remove_config(Kind::ServiceRouter, name),
        }
        if let Some(splitter) = splitter {
            self.put_config(splitter.into());
        }
    }
}
