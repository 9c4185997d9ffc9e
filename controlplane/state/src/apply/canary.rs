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
                .for_each(|event| event.revision = self.index);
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
        let is_dropped = view.document::<Canary>(name).is_none_or(|canary| canary.progress.is_none());
        let former = StateView::untracked(before).document::<Canary>(name);
        let Some(former) = former.filter(|former| is_dropped && former.phase().is_active()) else { return };
        let Some(mut routing) = former.progress.as_ref().and_then(|progress| progress.routing.clone()) else { return };
        let own = view.document(name).filter(|splitter| routing.has_written(splitter));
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
