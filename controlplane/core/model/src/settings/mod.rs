//! The settings whose defaults differ between releases.
//!
//! A cluster keeps the defaults of the release that created it, so that an upgrade changes no behaviour. Each such setting is
//! one row of [`TABLE`], and [`Setting::resolve`] is the only code that decides its value:
//!
//! ```text
//! registration > proxy-defaults, or the setting's own field > cluster-defaults > ConsulDefaults > the release's default
//! ```

mod check;
pub mod installation;
mod release;
mod resolve;
mod table;
mod values;

use serde_json::{Map, Value};

pub use check::{Place, Problem, check};
pub use release::Release;
pub use resolve::{Inputs, Resolved, Source};
pub use table::*;
pub use values::{
    CallerAddress, Days, Destinations, DirectCalls, Networks, PerSecond, ProxyProgram, ReportInterval, SettingValue,
};

use crate::catalog::is_same_setting;

/// A row of the table, with values of type `T`.
pub struct Setting<T: 'static> {
    pub about: About,
    /// The default of the first release.
    first_default: T,
    /// The releases that have changed the default, oldest first.
    later_defaults: &'static [(Release, T)],
    /// The default while the `mesh` entry has `ConsulDefaults`, if that changes it.
    consul_default: Option<T>,
    protection: Option<Protection<T>>,
}

/// The columns of a row that do not depend on the type of its values.
pub struct About {
    pub key: &'static str,
    pub scope: Scope,
    /// One sentence that says what the setting does.
    pub summary: &'static str,
    /// The page of the manual's reference with the details.
    pub page: &'static str,
    pub adoption: Adoption,
}

/// Where a setting is written. The `cluster-defaults` entry takes all but those of the chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The `Config` of a sidecar's registration, or of `proxy-defaults`.
    Sidecar,
    /// The same, and the `Config` of a gateway.
    Proxy,
    /// The `Config` of `proxy-defaults`. A registration must not be able to override these.
    ProxyDefaults,
    /// A field with another name.
    Field(Field),
    /// Only the `cluster-defaults` entry.
    Cluster,
    /// The values of the Helm chart.
    Chart,
}

/// The fields outside `Config` maps that set a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    AllowLongResponses,
    CsrMaxPerSecond,
    EnterpriseCompatibility,
}

/// Whether `weft operator defaults adopt` gives an upgraded cluster today's default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adoption {
    /// It does, and nothing has to be prepared.
    Safe,
    /// It does, and its plan has this warning.
    Caution(&'static str),
    /// It does not, for this reason.
    Never(&'static str),
}

/// The values with which a restricting setting is on and off.
struct Protection<T> {
    /// This value also replaces an invalid one that is already stored.
    on: T,
    off: T,
    /// What can happen while the protection is off.
    risk: &'static str,
}

impl<T: SettingValue> Setting<T> {
    fn default_in(&self, release: Release) -> T {
        let last_change = self.later_defaults.iter().rfind(|(since, _)| *since <= release);
        last_change.map_or(self.first_default, |(_, default)| *default)
    }

    /// The key and the JSON with which a `Config` map sets this value.
    pub fn entry(&self, value: T) -> (String, Value) {
        (self.about.key.to_owned(), value.to_json())
    }
}

/// A row of any type, with its values as JSON, for code that goes through the whole table.
pub trait Row: Sync {
    fn about(&self) -> &About;
    /// The valid values, for errors and the manual.
    fn expected(&self) -> String;
    /// The usual spelling of a written value; `None` if it is invalid.
    fn normalize(&self, written: &Value) -> Option<Value>;
    fn default_json(&self, release: Release) -> Value;
    fn consul_default_json(&self) -> Option<Value>;
    fn resolve_json(&self, inputs: &Inputs) -> Resolved<Value>;
    /// The value that turns the protection on; `None` if the setting restricts nothing.
    fn protecting_value(&self) -> Option<Value>;
    /// What can happen with this value; `None` unless it turns a protection off.
    fn risk_of(&self, value: &Value) -> Option<&'static str>;
}

impl<T: SettingValue> Row for Setting<T> {
    fn about(&self) -> &About {
        &self.about
    }

    fn expected(&self) -> String {
        T::expected()
    }

    fn normalize(&self, written: &Value) -> Option<Value> {
        T::parse(written).map(T::to_json)
    }

    fn default_json(&self, release: Release) -> Value {
        self.default_in(release).to_json()
    }

    fn consul_default_json(&self) -> Option<Value> {
        self.consul_default.map(T::to_json)
    }

    fn resolve_json(&self, inputs: &Inputs) -> Resolved<Value> {
        let Resolved { value, source } = self.resolve(inputs);
        Resolved { value: value.to_json(), source }
    }

    fn protecting_value(&self) -> Option<Value> {
        self.protection.as_ref().map(|protection| protection.on.to_json())
    }

    fn risk_of(&self, value: &Value) -> Option<&'static str> {
        let protection = self.protection.as_ref()?;
        (T::parse(value)? == protection.off).then_some(protection.risk)
    }
}

impl About {
    /// The feature level from which all servers accept this setting in `cluster-defaults`.
    #[must_use]
    pub fn level(&self) -> u32 {
        let added = table::ADDED_ROWS.iter().find(|(key, _)| *key == self.key);
        added.map_or(crate::feature::SETTINGS, |(_, level)| *level)
    }

    /// The values of this setting in a map, under any spelling of its key. `null` and `""` count as not set.
    fn values_in<'a>(&self, config: &'a Map<String, Value>) -> Vec<&'a Value> {
        let usual = config.get(self.key);
        let others = config.iter().filter(|(key, _)| *key != self.key && is_same_setting(key, self.key));

        let values = usual.into_iter().chain(others.map(|(_, value)| value));
        values.filter(|value| !value.is_null() && *value != "").collect()
    }
}

impl Scope {
    /// Where users write such a setting.
    #[must_use]
    pub const fn places(self) -> &'static str {
        match self {
            Self::Sidecar => "the Config of a sidecar or of proxy-defaults",
            Self::Proxy => "the Config of a proxy or of proxy-defaults",
            Self::ProxyDefaults => "the Config of proxy-defaults",
            Self::Field(Field::AllowLongResponses) => "HTTP.AllowLongResponses of the mesh entry",
            Self::Field(Field::CsrMaxPerSecond) => "CSRMaxPerSecond of the CA configuration",
            Self::Field(Field::EnterpriseCompatibility) => "consul_enterprise_compatibility on the servers",
            Self::Cluster => "the Settings of cluster-defaults",
            Self::Chart => "the values of the Helm chart",
        }
    }
}

/// The row with this key, in any spelling.
#[must_use]
pub fn find(key: &str) -> Option<&'static dyn Row> {
    TABLE.iter().copied().find(|row| is_same_setting(row.about().key, key))
}

/// The rows that the servers resolve.
pub fn of_cluster() -> impl Iterator<Item = &'static dyn Row> {
    TABLE.iter().copied().filter(|row| row.about().scope != Scope::Chart)
}

/// The rows that the Kubernetes controller resolves.
pub fn of_chart() -> impl Iterator<Item = &'static dyn Row> {
    TABLE.iter().copied().filter(|row| row.about().scope == Scope::Chart)
}
