//! A patch reads an instance and registers it again. These locks keep the agent's other requests from writing in between.
//! Any other write, such as a reload, makes the patch start again (`ServiceRegistration::cas`).

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use tokio::sync::RwLock;
use weft_model::ServiceId;
use weft_model::registration::SIDECAR_SUFFIX;

const LOCKS: usize = 32;

#[derive(Clone, Debug, Default)]
pub struct PatchLocks(Arc<[RwLock<()>; LOCKS]>);

impl PatchLocks {
    /// The lock of an instance and its sidecar. A patch holds it alone, whereas other writes share it.
    #[must_use]
    pub fn of(&self, id: &ServiceId) -> &RwLock<()> {
        let mut hasher = DefaultHasher::new();
        id.as_str().trim_end_matches(SIDECAR_SUFFIX).hash(&mut hasher);
        let [lowest, ..] = hasher.finish().to_le_bytes();
        &self.0[usize::from(lowest) % LOCKS]
    }
}
