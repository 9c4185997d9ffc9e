//! Finds the settings of the table that a map has with an invalid value, or in the wrong place.

use serde_json::{Map, Value};

use super::{Row, Scope, of_cluster};

/// A map in which users write settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Sidecar,
    Gateway,
    ProxyDefaults,
    ClusterDefaults,
}

/// A setting that does not take effect as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub key: &'static str,
    /// For example `expected true or false, found "maybe"`.
    pub reason: String,
    /// For an invalid value of a restricting setting: the value that applies where it is already stored. A new write of such a
    /// value is refused. `None`: the setting is ignored.
    pub replacement: Option<Value>,
}

/// The problems of the settings in a map. Keys that are not in the table are left to the caller.
#[must_use]
pub fn check(config: &Map<String, Value>, place: Place) -> Vec<Problem> {
    if config.is_empty() {
        return Vec::new();
    }
    of_cluster().filter_map(|row| problem(row, config, place)).collect()
}

/// What is wrong with one setting in a map: its place, its value, or two spellings of its key that disagree.
fn problem(row: &dyn Row, config: &Map<String, Value>, place: Place) -> Option<Problem> {
    let about = row.about();
    let written = about.values_in(config);
    let first = written.first()?;

    if !place.takes(about.scope) {
        let reason = format!("set it in {}", about.scope.places());
        return Some(Problem { key: about.key, reason, replacement: None });
    }

    let reason = if let Some(invalid) = written.iter().find(|value| row.normalize(value).is_none()) {
        format!("expected {}, found {invalid}", row.expected())
    } else {
        let other = written.iter().find(|value| row.normalize(value) != row.normalize(first))?;
        format!("found {other} under a second spelling of the key, beside {first}")
    };
    Some(Problem { key: about.key, reason, replacement: row.protecting_value() })
}

impl Place {
    /// Whether a setting of this scope has an effect here.
    #[must_use]
    pub const fn takes(self, scope: Scope) -> bool {
        match self {
            Self::Gateway => matches!(scope, Scope::Proxy),
            Self::Sidecar => matches!(scope, Scope::Proxy | Scope::Sidecar),
            Self::ProxyDefaults => matches!(scope, Scope::Proxy | Scope::Sidecar | Scope::ProxyDefaults),
            Self::ClusterDefaults => !matches!(scope, Scope::Chart),
        }
    }
}
