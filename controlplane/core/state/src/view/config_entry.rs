//! Queries of config entries.

use std::sync::Arc;

use weft_model::Topic;
use weft_model::catalog::Indexed;
use weft_model::config_entry::{
    ConfigEntry, Document, FetchedKeys, JwtProvider, Kind, MESH_NAME, Mesh, PROXY_DEFAULTS_NAME, ProxyDefaults,
    ServiceDefaults,
};
use weft_model::discovery_chain::Entries;

use super::StateView;
use crate::State;

impl<'a> StateView<'a> {
    /// The documents of all config entries of a kind, sorted by name.
    pub fn documents<T: Document + 'a>(&self) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.note(Topic::ConfigKind(T::KIND));
        self.state.entries_of(T::KIND).filter_map(|(_, entry)| entry.value.document())
    }

    /// One config entry.
    #[must_use]
    pub fn config_entry(&self, kind: Kind, name: &str) -> Option<Indexed<ConfigEntry>> {
        self.note(Topic::ConfigEntry(kind, name.to_owned()));
        self.state.config.get(&(kind, name.to_owned())).cloned()
    }

    /// All config entries of a kind, sorted by name.
    #[must_use]
    pub fn config_entries(&self, kind: Kind) -> Vec<Indexed<ConfigEntry>> {
        self.note(Topic::ConfigKind(kind));
        self.state.entries_of(kind).map(|(_, entry)| entry.clone()).collect()
    }

    /// The `service-defaults` entry of one service.
    #[must_use]
    pub fn service_defaults(&self, name: &str) -> Option<ServiceDefaults> {
        self.document(name).cloned()
    }

    /// The `jwt-provider` entry with this name.
    #[must_use]
    pub fn jwt_provider(&self, name: &str) -> Option<JwtProvider> {
        self.document(name).cloned()
    }

    /// The keys that were fetched for a `jwt-provider` with a remote key set.
    #[must_use]
    pub fn jwt_keys(&self, provider: &str) -> Option<Arc<FetchedKeys>> {
        self.note(Topic::JwtKeys);
        self.state.jwt_keys.get(provider).map(|keys| Arc::clone(&keys.value))
    }

    /// The `proxy-defaults` entry.
    #[must_use]
    pub fn proxy_defaults(&self) -> Option<ProxyDefaults> {
        self.document(PROXY_DEFAULTS_NAME).cloned()
    }

    /// The `mesh` entry.
    #[must_use]
    pub fn mesh(&self) -> Option<Mesh> {
        self.document(MESH_NAME).cloned()
    }

    /// The document of one config entry.
    #[must_use]
    pub fn document<T: Document>(&self, name: &str) -> Option<&'a T> {
        self.note(Topic::ConfigEntry(T::KIND, name.to_owned()));
        self.state.config.get(&(T::KIND, name.to_owned()))?.value.document()
    }
}

impl StateView<'_> {
    /// An entry as discovery chains read it: a router or a splitter is the one that the service's canary makes of it.
    #[must_use]
    pub fn entry_in_effect(&self, kind: Kind, name: &str) -> Option<Indexed<ConfigEntry>> {
        self.note(Topic::ConfigEntry(kind, name.to_owned()));
        self.state.entry_in_effect(kind, name)
    }

    /// All such entries of a kind.
    #[must_use]
    pub fn entries_in_effect(&self, kind: Kind) -> Vec<Indexed<ConfigEntry>> {
        self.note(Topic::ConfigKind(kind));
        self.state.entries_in_effect(kind).collect()
    }
}

/// Discovery chains read config entries through the view, so that readers of a chain wake when an entry changes.
impl Entries for StateView<'_> {
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        self.entry_in_effect(kind, name).map(|entry| entry.value)
    }
}

impl Entries for State {
    fn entry(&self, kind: Kind, name: &str) -> Option<Arc<ConfigEntry>> {
        self.entry_in_effect(kind, name).map(|entry| entry.value)
    }
}
