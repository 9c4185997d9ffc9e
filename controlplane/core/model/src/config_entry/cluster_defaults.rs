//! `cluster-defaults`: replaces the defaults that a cluster has from the release that created it.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Entry;
use crate::catalog::{Meta, nearest_setting};
use crate::faults::Faults;
use crate::settings::{self, Place, Scope};

/// The only valid name of a `cluster-defaults` entry.
pub const CLUSTER_DEFAULTS_NAME: &str = "global";

/// The `cluster-defaults` config entry. Not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ClusterDefaults {
    /// Always `global`.
    pub name: String,
    /// Values for rows of the [table of settings](crate::settings), by their keys.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub settings: Map<String, Value>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

impl Entry for ClusterDefaults {
    fn normalize(&mut self) {
        if self.name.is_empty() {
            CLUSTER_DEFAULTS_NAME.clone_into(&mut self.name);
        }
    }

    fn level(&self) -> u32 {
        let rows = self.settings.keys().filter_map(|key| settings::find(key));
        rows.map(|row| row.about().level()).max().unwrap_or(0)
    }

    fn validate(&self, faults: &mut Faults) {
        if self.name != CLUSTER_DEFAULTS_NAME {
            faults
                .say_at("Name", format!("invalid name ({:?}), only {CLUSTER_DEFAULTS_NAME:?} is supported", self.name));
        }

        for key in self.settings.keys() {
            if let Some(reason) = key_fault(key) {
                faults.add(format!("Settings.{key}"), reason);
            }
        }

        for problem in settings::check(&self.settings, Place::ClusterDefaults) {
            faults.add(format!("Settings.{}", problem.key), format!("is invalid: {}", problem.reason));
        }
    }
}

/// Why the entry cannot have a key.
fn key_fault(key: &str) -> Option<String> {
    if let Some(row) = settings::find(key) {
        let scope = row.about().scope;
        return (scope == Scope::Chart).then(|| format!("belongs in {}", scope.places()));
    }

    let known: Vec<&str> = settings::of_cluster().map(|row| row.about().key).collect();
    Some(match nearest_setting(key, &known) {
        Some(meant) => format!("is unknown; did you mean {meant:?}?"),
        None => "is unknown; \"weft operator defaults --all\" lists the settings".to_owned(),
    })
}
