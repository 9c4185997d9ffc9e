//! Keeps the watched secrets in step with the resources of the proxy.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::watched_secret::{INLINE, WatchedSecret};
use crate::config::Resources;
use crate::decode::Fault;
use crate::tls::Leaf;

/// The watched secrets by name, each with its certificate if that is inline.
#[derive(Default)]
pub(crate) struct WatchedFiles(BTreeMap<String, (WatchedSecret, Option<Arc<Leaf>>)>);

impl WatchedFiles {
    /// Reads the files that are new or have changed. Returns whether the content or the fault of a secret has changed.
    pub(crate) fn load(&mut self, resources: &mut Resources) -> bool {
        // Stop watching the secrets that were removed or replaced.
        self.0.retain(|name, (secret, leaf)| {
            let has_same_files = secret.files.as_ref().map(Arc::as_ptr) == resources.files.get(name).map(Arc::as_ptr);
            let has_same_leaf = match leaf {
                Some(leaf) => resources.leaves.get(name).is_some_and(|current| Arc::ptr_eq(current, leaf)),
                None => true,
            };
            has_same_files && has_same_leaf
        });

        for (name, files) in &resources.files {
            self.0.entry(name.clone()).or_insert_with(|| (WatchedSecret::of_files(name, Arc::clone(files)), None));
        }
        for (name, leaf) in resources.leaves.iter().filter(|(name, _)| name.starts_with(INLINE)) {
            self.0
                .entry(name.clone())
                .or_insert_with(|| (WatchedSecret::of_inline(name, leaf), Some(Arc::clone(leaf))));
        }

        let former = self.faults();
        let mut has_changed = false;
        for (name, (secret, _)) in &mut self.0 {
            if let Some(content) = secret.read() {
                resources.set_secret(name.clone(), content);
                has_changed = true;
            }
        }
        has_changed || self.faults() != former
    }

    /// Why secrets cannot be used, by name.
    pub(crate) fn faults(&self) -> BTreeMap<String, Fault> {
        self.0.iter().filter_map(|(name, (secret, _))| Some((name.clone(), secret.fault()?.to_owned()))).collect()
    }
}

/// The faults of secrets that the control plane knows from one xDS stream. It learns them from rejections (NACK), so a proxy
/// subscribes again to get a response that it can reject or acknowledge.
#[derive(Default)]
pub struct ReportedFaults(BTreeMap<String, String>);

impl ReportedFaults {
    /// Takes the current faults, and returns the secrets to subscribe to again. One rejection may have named several
    /// secrets, so a change of one fault renews all.
    pub fn update(&mut self, current: BTreeMap<String, String>) -> Vec<String> {
        if current == self.0 {
            return Vec::new();
        }
        let mut all = std::mem::replace(&mut self.0, current);
        all.extend(self.0.clone());
        all.into_keys().collect()
    }
}
