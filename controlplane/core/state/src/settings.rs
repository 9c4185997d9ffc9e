//! Gathers the inputs of the [table of settings](weft_model::settings) from the state. No other module knows the age of a cluster.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use weft_model::config_entry::{
    CLUSTER_DEFAULTS_NAME, ClusterDefaults, MESH_NAME, Mesh, PROXY_DEFAULTS_NAME, ProxyDefaults,
};
use weft_model::feature;
use weft_model::settings::installation::{self, Installation};
use weft_model::settings::{
    About, Field, Inputs, Place, REVOCABLE_LEAVES, Release, Resolved, Row, Scope, Setting, SettingValue, Source,
};

use crate::{State, StateView};

/// The feature level at which a cluster was created; 0 before version 0.2. A restored snapshot brings that of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct FirstLevel(u32);

/// What earlier releases may have left in a cluster. Unlike a default, no setting can undo it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Legacy {
    /// Names in which a slash is a plain character, and listeners that know only the namespace `default`.
    NamesWithoutNamespaces,
    /// Leaf certificates of which the state has no record.
    UnrecordedLeaves,
    /// ACL rules with full names that were written while such rules had no effect.
    InertFullNameRules,
}

impl FirstLevel {
    #[expect(clippy::disallowed_methods, reason = "the one place that turns a level into an age")]
    fn release(self) -> Release {
        Release::of_level(self.0)
    }
}

impl State {
    /// Only for showing the release to users. Behaviour depends on a row of the table of settings instead.
    #[must_use]
    pub fn created_with(&self) -> Release {
        self.first_level.release()
    }

    /// Whether the cluster is old enough to have this kind of data.
    #[must_use]
    pub fn may_have(&self, legacy: Legacy) -> bool {
        let first_without = match legacy {
            Legacy::NamesWithoutNamespaces => Release::V0_2,
            Legacy::UnrecordedLeaves | Legacy::InertFullNameRules => Release::V0_3,
        };
        self.first_level.release() < first_without
    }

    /// Records the age of a new cluster, which gets its feature level before its CA.
    pub(crate) fn record_creation(&mut self, level: u32) {
        if self.level == 0 && self.ca.is_none() && level >= Release::V0_2.level() {
            self.first_level = FirstLevel(level);
        }
    }
}

impl StateView<'_> {
    /// The value of a setting for the whole mesh.
    pub fn resolve<T: SettingValue>(&self, setting: &Setting<T>) -> Resolved<T> {
        setting.resolve(&self.inputs(setting))
    }

    /// The value of a setting for the proxy with this `Config`.
    pub fn resolve_for<T: SettingValue>(&self, setting: &Setting<T>, config: &Map<String, Value>) -> Resolved<T> {
        let mut inputs = self.inputs(setting);
        if Place::Sidecar.takes(setting.about.scope) {
            inputs.add_from(Source::Proxy, config, &setting.about);
        }
        setting.resolve(&inputs)
    }

    /// What the state has for a setting. Reads only the entries that can set it, so that other writes wake no reader.
    #[must_use]
    pub fn inputs(&self, row: &dyn Row) -> Inputs {
        let about = row.about();
        let mut inputs = Inputs::new(self.state().first_level.release());

        if Place::ProxyDefaults.takes(about.scope) {
            self.add_proxy_defaults(about, &mut inputs);
        }
        if let Scope::Field(field) = about.scope
            && let Some(value) = self.field_value(field)
        {
            inputs.add(Source::Field, value);
        }
        if let Some(defaults) = self.document::<ClusterDefaults>(CLUSTER_DEFAULTS_NAME) {
            inputs.add_from(Source::ClusterDefaults, &defaults.settings, about);
        }
        if row.consul_default_json().is_some()
            && self.document::<Mesh>(MESH_NAME).is_some_and(|mesh| mesh.consul_defaults)
        {
            inputs.use_consul_defaults();
        }

        inputs
    }

    fn add_proxy_defaults(&self, setting: &About, inputs: &mut Inputs) {
        let Some(ProxyDefaults { config, .. }) = self.document(PROXY_DEFAULTS_NAME) else {
            return;
        };

        // Apply depends on this setting. While a server of version 0.3 may apply the same log, all must read it as that does.
        let level = self.state().level;
        if setting.key == REVOCABLE_LEAVES.about.key && level < feature::SETTINGS {
            if let Some(value) = config.get(setting.key) {
                let is_on = level >= feature::REVOCABLE_LEAVES && (value == true || value == "true");
                inputs.add(Source::ProxyDefaults, is_on.into());
            }
            return;
        }

        inputs.add_from(Source::ProxyDefaults, config, setting);
    }

    fn field_value(&self, field: Field) -> Option<Value> {
        match field {
            Field::AllowLongResponses => self.document::<Mesh>(MESH_NAME)?.allows_long_responses().map(Value::from),
            Field::CsrMaxPerSecond => self.ca()?.value.config.config.get("CSRMaxPerSecond").cloned(),
            // Each server has this in its own configuration.
            Field::EnterpriseCompatibility => None,
        }
    }

    /// The names of the Kubernetes clusters, each with its chart values. Those are `None` until its controller has published
    /// them, which the controllers of earlier versions never do.
    #[must_use]
    pub fn installations(&self) -> Vec<(String, Option<Installation>)> {
        let read = |folder: &str| {
            let cluster = folder.strip_prefix(installation::KEY_PREFIX)?.strip_suffix('/')?;
            let stored = self.kv(&installation::key(cluster));
            let installation = stored.and_then(|stored| weft_codec::json::from_slice(&stored.value.value).ok());
            Some((cluster.to_owned(), installation))
        };

        self.kv_keys(installation::KEY_PREFIX, "/").iter().filter_map(|folder| read(folder)).collect()
    }
}
