//! What a namespace allows while its applications move into the mesh: callers without TLS, and calls without an intention. No IO.

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::names::namespace::{ALL, DEFAULT};

use crate::cluster::Cluster;
use crate::config::entries::{Entries, WantedEntry};
use crate::kubernetes::resource::NAMESPACE;
use crate::kubernetes::{Object, items};
use crate::owners::mirroring::mirror;
use crate::report::Problem;
use crate::settings::Settings;

/// An annotation of a namespace, with its open and its closed value.
#[derive(Clone, Copy, Debug)]
pub struct Opening {
    pub(crate) annotation: &'static str,
    pub(crate) values: [&'static str; 2],
}

impl Opening {
    /// Callers without a proxy reach the pods.
    pub const PLAIN_TEXT: Self = Self { annotation: "weft.internal/mutual-tls", values: ["permissive", "strict"] };
    /// Calls that no intention decides are allowed.
    pub const DEFAULT_ALLOW: Self = Self { annotation: "weft.internal/default-policy", values: ["allow", "deny"] };

    /// A value that is misspelled closes. The services in `default` may also run elsewhere, so they are not open by default.
    fn is_open(self, settings: &Settings, namespace: &Object, switch: Option<bool>) -> bool {
        let by_default = || mirror(settings, namespace) != DEFAULT && settings.is_on_in_latest(switch);
        namespace.annotation(self.annotation).map_or_else(by_default, |value| value == self.values[0])
    }
}

pub(crate) fn is_permissive(settings: &Settings, namespace: &Object) -> bool {
    Opening::PLAIN_TEXT.is_open(settings, namespace, settings.switches.allow_plain_text)
}

pub(crate) fn allows_by_default(settings: &Settings, namespace: &Object) -> bool {
    Opening::DEFAULT_ALLOW.is_open(settings, namespace, settings.switches.allow_by_default)
}

/// The rule that `/v1/weft/edges` names for the calls that a namespace allows by default.
#[must_use]
pub fn default_rule(namespace: &str) -> String {
    format!("{ALL} → {namespace}/*")
}

/// Adds the intention `*/* => NAMESPACE/*` for each namespace that allows by default.
pub(crate) fn plan(settings: &Settings, cluster: &Cluster, entries: &mut Entries<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for namespace in cluster.all(&NAMESPACE).filter(|namespace| settings.is_in_mesh(namespace)) {
        let misspelled =
            [Opening::PLAIN_TEXT, Opening::DEFAULT_ALLOW].into_iter().filter_map(|Opening { annotation, values }| {
                let found = namespace.annotation(annotation).filter(|found| !values.contains(found))?;
                Some(format!("annotation {annotation}: expected {}, found {found:?}", values.join(" or ")))
            });
        let refusal =
            allows_by_default(settings, namespace).then(|| allow(settings, namespace, entries).err()).flatten();
        let refusal = refusal.map(|why| format!("calls are not allowed by default: {why}"));
        problems.extend(misspelled.chain(refusal).map(|why| Problem::of(NAMESPACE, namespace, why)));
    }
    problems
}

fn allow(settings: &Settings, namespace: &Object, entries: &mut Entries<'_>) -> Result<(), String> {
    if mirror(settings, namespace) == DEFAULT {
        return Err("the namespace is not mirrored: write intentions with the source *".to_owned());
    }
    let key = (Kind::ServiceIntentions, format!("{}/*", namespace.name()));
    if !entries.wanted.contains_key(&key) {
        entries.check_free(&key)?;
    }
    // The entry takes precedence over the intentions of the whole mesh, so it repeats their denials.
    let general = entries.general_sources();
    let denials = items(&general)
        .iter()
        .filter(|source| source["Action"] == "deny" && source["Peer"].as_str().is_none_or(str::is_empty));
    let added = denials
        .map(|source| json!({"Name": source["Name"], "Action": "deny"}))
        .chain([json!({"Name": ALL, "Action": "allow"})]);
    let new = || WantedEntry { source: format!("Namespace {}", namespace.name()), fields: json!({}) };
    let fields = &mut entries.wanted.entry(key).or_insert_with(new).fields;
    let mut sources = items(&fields["Sources"]).to_vec();
    for source in added {
        let is_same =
            |known: &Value| known["Name"] == source["Name"] && known["Peer"].as_str().is_none_or(str::is_empty);
        let is_new = !sources.iter().any(is_same);
        sources.extend(is_new.then_some(source));
    }
    fields["Sources"] = sources.into();
    Ok(())
}
