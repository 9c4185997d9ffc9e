//! Compares the settings in force with those of a new installation, and with those before a change.

use std::fmt;

use serde_json::Value;
use weft_mesh::Notice;
use weft_model::settings::{self, Adoption, Inputs, Release, Resolved, Row, Source};
use weft_state::{State, StateView};

/// A row of the table of settings, with its value for the whole mesh or for one Kubernetes cluster.
pub struct InForce {
    pub row: &'static dyn Row,
    /// The Kubernetes cluster, for a value of the chart.
    pub cluster: Option<String>,
    pub value: Value,
    pub source: Source,
    /// What would apply if nothing overrode the default.
    default: Resolved<Value>,
    created_with: Release,
}

/// The settings that the servers resolve.
#[must_use]
pub fn of_cluster(view: &StateView<'_>) -> Vec<InForce> {
    of_server(view, &|row| view.inputs(row))
}

/// Like [`of_cluster`], for a server that adds its own configuration to the `inputs`.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "shows the release")]
pub fn of_server(view: &StateView<'_>, inputs: &dyn Fn(&dyn Row) -> Inputs) -> Vec<InForce> {
    let created_with = view.state().created_with();
    settings::of_cluster().map(|row| InForce::new(row, inputs(row), created_with)).collect()
}

/// The chart values that Kubernetes controllers have published.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "shows the release")]
pub fn of_installations(view: &StateView<'_>) -> Vec<InForce> {
    let mut in_force = Vec::new();
    for (cluster, installation) in view.installations() {
        let Some(installation) = installation else {
            continue;
        };
        for row in settings::of_chart() {
            let setting = InForce::new(row, installation.inputs(row.about()), installation.created_with());
            in_force.push(InForce { cluster: Some(cluster.clone()), ..setting });
        }
    }
    in_force
}

/// A notice for each protection that a write turns off, which a deletion or a replaced entry can do without naming it.
#[must_use]
pub fn lost_protections(before: &State, after: &State) -> Vec<Notice> {
    let is_federated = !after.other_members().is_empty();
    let mut notices = Vec::new();

    for (old, new) in pairs(before, after) {
        if old.risk().is_some() {
            continue;
        }

        if let Some(risk) = new.risk() {
            notices.push(Notice::new("this change turns a protection off", format!("{new}, so {risk}")));
            continue;
        }

        // The other datacenters share the entries, but fall back to the defaults of their own releases.
        let falls_back = old.source != Source::Release && new.source == Source::Release;
        if is_federated && falls_back && new.row.protecting_value().is_some() {
            let key = new.row.about().key;
            let reason = format!("{key} is no longer set; run `weft operator defaults` in each datacenter");
            notices.push(Notice::new("this change may turn a protection off in other datacenters", reason));
        }
    }
    notices
}

/// Warns of the protections that only config entries turn on, for a datacenter whose entries are about to be replaced.
#[must_use]
pub fn without_entries(view: &StateView<'_>) -> Option<String> {
    let mut settings = of_cluster(view);
    settings.retain(|setting| {
        let of_release = setting.row.default_json(setting.created_with);
        setting.risk().is_none() && setting.row.risk_of(&of_release).is_some()
    });
    if settings.is_empty() {
        return None;
    }

    let keys: Vec<&str> = settings.iter().map(|setting| setting.row.about().key).collect();
    Some(format!(
        "these protections turn off unless the primary sets them too: {}. Run `weft operator defaults adopt` after the join",
        keys.join(", ")
    ))
}

/// Warnings for a snapshot restore: each security setting that is off afterwards, and the other settings that change.
#[must_use]
pub fn after_restore(before: &State, after: &State) -> Vec<String> {
    let mut notes = Vec::new();
    let mut others = Vec::new();
    let mut can_adopt = false;

    for (old, new) in pairs(before, after) {
        let is_changed = old.value != new.value;
        // A setting is adoptable if it still has the default of an earlier release, which can be replaced.
        can_adopt |= new.is_adoptable();

        if let Some(risk) = new.risk() {
            let verb = if is_changed { "is turned" } else { "stays" };
            notes.push(format!("a protection {verb} off: {new}, so {risk}"));
        } else if is_changed {
            others.push(format!("{} = {}", new.row.about().key, new.value));
        }
    }

    if !others.is_empty() {
        notes.push(format!("these settings change: {}", others.join(", ")));
    }
    if can_adopt && !notes.is_empty() {
        notes.push("after the restore, `weft operator defaults adopt` sets today's defaults".to_owned());
    }
    notes
}

fn pairs(before: &State, after: &State) -> impl Iterator<Item = (InForce, InForce)> {
    of_cluster(&StateView::untracked(before)).into_iter().zip(of_cluster(&StateView::untracked(after)))
}

impl InForce {
    fn new(row: &'static dyn Row, inputs: Inputs, created_with: Release) -> Self {
        let Resolved { value, source } = row.resolve_json(&inputs);
        let default = row.resolve_json(&inputs.only_defaults());
        Self { row, cluster: None, value, source, default, created_with }
    }

    /// The value in a new installation.
    #[must_use]
    pub fn current_default(&self) -> Value {
        self.row.default_json(Release::CURRENT)
    }

    /// What can happen because the setting has this value; `None` unless it turns a protection off.
    #[must_use]
    pub fn risk(&self) -> Option<&'static str> {
        self.row.risk_of(&self.value)
    }

    /// Whether adopting replaces the default. It does so even below a written value, so that removing that value later brings
    /// back no old behaviour. The chart has only one place for a value.
    #[must_use]
    pub fn is_adoptable(&self) -> bool {
        let has_old_default = self.default.source == Source::Release && self.default.value != self.current_default();
        let is_left_out = matches!(self.row.about().adoption, Adoption::Never(_));

        has_old_default && !is_left_out && self.source != Source::Chart
    }

    /// Why the setting has its value.
    #[must_use]
    pub fn reason(&self) -> String {
        match self.source {
            Source::Proxy | Source::Field | Source::Chart => format!("set by {}", self.row.about().scope.places()),
            Source::ProxyDefaults => "set in proxy-defaults".to_owned(),
            Source::ClusterDefaults => "set in cluster-defaults".to_owned(),
            Source::ConsulDefaults => "set by ConsulDefaults of the mesh entry".to_owned(),
            Source::Release => format!("the default of weft {}", self.created_with),
        }
    }
}

/// Writes `revocable_leaves is false (the default of weft 0.2)`.
impl fmt::Display for InForce {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {} ({})", self.row.about().key, self.value, self.reason())
    }
}
