//! The chart values of a Kubernetes installation. Its controller publishes them in the KV store, so that the servers can
//! report on all settings of the mesh.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{About, Inputs, Release, Source};

/// Each controller may write the keys below this prefix and the name of its cluster.
pub const KEY_PREFIX: &str = "weft-k8s/";

/// The KV key with the [`Installation`] of a Kubernetes cluster.
#[must_use]
pub fn key(cluster: &str) -> String {
    format!("{KEY_PREFIX}{cluster}/settings")
}

/// What decides the settings of the scope [`Chart`](super::Scope::Chart).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Installation {
    created_with: Release,
    /// The values that are not `null`. The chart writes the keys below `connectInject` without that prefix.
    values: Map<String, Value>,
}

impl Installation {
    #[must_use]
    pub const fn new(created_with: Release, values: Map<String, Value>) -> Self {
        Self { created_with, values }
    }

    /// The same values in an installation that this release has created.
    #[must_use]
    pub fn with_release(&self, created_with: Release) -> Self {
        Self { created_with, values: self.values.clone() }
    }

    /// Only for showing and recording the release. Behaviour depends on a row of the table instead.
    #[must_use]
    pub const fn created_with(&self) -> Release {
        self.created_with
    }

    #[must_use]
    pub fn inputs(&self, setting: &About) -> Inputs {
        let key = setting.key.strip_prefix("connectInject.").unwrap_or(setting.key);

        let mut inputs = Inputs::new(self.created_with);
        if let Some(value) = self.values.get(key) {
            inputs.add(Source::Chart, value.clone());
        }
        inputs
    }
}
