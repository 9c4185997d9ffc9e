//! The routers and splitters that canaries derive. Apply touches their topics as if they were stored.

use std::sync::Arc;

use weft_model::catalog::Indexed;
use weft_model::config_entry::canary::Written;
use weft_model::config_entry::{Canary, ConfigEntry, Kind};

use crate::{State, StateView};

impl State {
    /// The entries of a service on top of which its canary works.
    #[must_use]
    pub fn written_routes<'a>(&'a self, name: &'a str) -> Written<'a> {
        let view = StateView::untracked(self);
        Written { name, splitter: view.document(name), resolver: view.document(name) }
    }

    /// The splitter in effect, or one that sends all calls where the resolver does.
    #[must_use]
    pub fn splits_in_effect(&self, name: &str) -> weft_model::config_entry::ServiceSplitter {
        let written = self.written_routes(name);
        let canary = StateView::untracked(self).document::<Canary>(name);
        canary.and_then(|canary| canary.splitter(written)).unwrap_or_else(|| written.splits())
    }

    pub(crate) fn derived_entry(&self, kind: Kind, name: &str) -> Option<Indexed<ConfigEntry>> {
        if !matches!(kind, Kind::ServiceRouter | Kind::ServiceSplitter) {
            return None;
        }
        let stored = self.config.get(&(Kind::Canary, name.to_owned()))?;
        let canary = stored.value.document::<Canary>()?;
        let entry = if kind == Kind::ServiceRouter {
            canary.router(StateView::untracked(self).document(name))?.into()
        } else {
            canary.splitter(self.written_routes(name))?.into()
        };
        let modify_index = self.touched_at(&weft_model::Topic::ConfigEntry(kind, name.to_owned()));
        Some(Indexed { value: Arc::new(entry), create_index: stored.create_index, modify_index })
    }

    pub(crate) fn entry_in_effect(&self, kind: Kind, name: &str) -> Option<Indexed<ConfigEntry>> {
        self.derived_entry(kind, name).or_else(|| self.config.get(&(kind, name.to_owned())).cloned())
    }

    pub(crate) fn entries_in_effect(&self, kind: Kind) -> impl Iterator<Item = Indexed<ConfigEntry>> {
        let stored =
            self.entries_of(kind).map(move |(name, it)| self.derived_entry(kind, name).unwrap_or_else(|| it.clone()));
        let unwritten =
            self.entries_of(Kind::Canary).filter(move |(name, _)| !self.config.contains_key(&(kind, (*name).clone())));
        stored.chain(unwritten.filter_map(move |(name, _)| self.derived_entry(kind, name)))
    }
}
