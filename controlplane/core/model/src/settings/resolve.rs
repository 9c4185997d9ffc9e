//! Decides the value of a setting from what users have written and from the defaults.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{About, Release, Setting, SettingValue};

/// Where the value of a setting comes from, in descending precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SettingSource"))]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The `Config` of one proxy.
    Proxy,
    ProxyDefaults,
    /// The setting's [own field](super::Field).
    Field,
    Chart,
    ClusterDefaults,
    ConsulDefaults,
    /// The default of the release that created the cluster.
    Release,
}

/// The value of a setting that is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolved<T> {
    pub value: T,
    pub source: Source,
}

/// Everything that can decide the value of one setting.
#[derive(Clone, Debug)]
pub struct Inputs {
    release: Release,
    has_consul_defaults: bool,
    /// Sorted by source.
    written: Vec<(Source, Value)>,
}

impl Inputs {
    /// The inputs of a cluster in which nothing is written.
    #[must_use]
    pub const fn new(release: Release) -> Self {
        Self { release, has_consul_defaults: false, written: Vec::new() }
    }

    pub const fn use_consul_defaults(&mut self) {
        self.has_consul_defaults = true;
    }

    pub fn add(&mut self, source: Source, value: Value) {
        let position = self.written.partition_point(|(other, _)| *other <= source);
        self.written.insert(position, (source, value));
    }

    /// Adds what a map has for a setting.
    pub fn add_from(&mut self, source: Source, config: &Map<String, Value>, setting: &About) {
        for value in setting.values_in(config) {
            self.add(source, value.clone());
        }
    }

    /// Drops the values that override the cluster's default.
    #[must_use]
    pub fn only_defaults(mut self) -> Self {
        self.written.retain(|(source, _)| *source >= Source::ClusterDefaults);
        self
    }
}

impl<T: SettingValue> Setting<T> {
    /// The value in force, and where it comes from.
    pub fn resolve(&self, inputs: &Inputs) -> Resolved<T> {
        for layer in inputs.written.chunk_by(|(source, _), (next_source, _)| source == next_source) {
            let spellings: Vec<&Value> = layer.iter().map(|(_, value)| value).collect();
            if let Some(value) = self.choose(&spellings) {
                return Resolved { value, source: layer[0].0 };
            }
        }

        if inputs.has_consul_defaults
            && let Some(value) = self.consul_default
        {
            return Resolved { value, source: Source::ConsulDefaults };
        }

        Resolved { value: self.default_in(inputs.release), source: Source::Release }
    }

    /// The value that one `Config` map sets, for code that has no cluster at hand.
    pub fn written_in(&self, config: &Map<String, Value>) -> Option<T> {
        self.choose(&self.about.values_in(config))
    }

    /// The value that a map sets, which may have the key in several spellings.
    fn choose(&self, spellings: &[&Value]) -> Option<T> {
        let first = T::parse(spellings.first()?);
        let Some(protection) = &self.protection else {
            return first;
        };

        // New writes are checked, but earlier versions stored anything. An unclear value must not turn a protection off.
        let is_clear = first.is_some() && spellings.iter().all(|value| T::parse(value) == first);
        if is_clear { first } else { Some(protection.on) }
    }
}
