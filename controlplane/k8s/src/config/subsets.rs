//! Subsets that select pods: by their labels, or by a Service. Both are filters on the tags of sidecars. No IO.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::entries::Entries;
use super::fields::ResolverFields;
use crate::kubernetes::{Key, Labels};
use crate::settings::Settings;
use crate::{lenient, names};

const LABELS_MAX: usize = 16;

/// The name of the subset with the pods of a Service.
pub(super) fn name_for(settings: &Settings, service: &Key) -> String {
    name_in(&settings.cluster, service)
}

fn name_in(cluster: &str, service: &Key) -> String {
    let tag = names::selected_by(cluster, &service.namespace, &service.name);
    let start: String = service.name.chars().take(50).collect();
    format!("{start}-{}", names::digest(&tag, 6))
}

pub(super) fn filter_for(settings: &Settings, service: &Key) -> String {
    has_tag(&names::selected_by(&settings.cluster, &service.namespace, &service.name))
}

/// Adds that subset to the resolver of an account, and returns its name. `None` if another's resolver lacks it.
pub(super) fn add_for(settings: &Settings, entries: &mut Entries<'_>, service: &Key, account: &str) -> Option<String> {
    let subset = name_for(settings, service);
    let linked = entries.linked(&(Kind::ServiceResolver, account.to_owned()));
    let Ok(resolver) = entries.shared(Kind::ServiceResolver, account) else {
        let ResolverFields { subsets, .. } = lenient::decode(&linked?.document);
        return subsets.contains_key(&subset).then_some(subset);
    };
    resolver["Subsets"][&subset] = json!({"Filter": filter_for(settings, service)});
    Some(subset)
}

/// Adds the subsets for the Services of linked clusters to the resolvers that this cluster writes.
pub(super) fn add_remote(entries: &mut Entries<'_>) {
    for ((_, service), remote) in &entries.remote {
        let backends = remote.ports.iter().flat_map(|port| &port.backends);
        for backend in backends.filter(|backend| backend.scope_tag.is_empty() && !backend.tags.is_empty()) {
            let Some(resolver) = entries.wanted.get_mut(&(Kind::ServiceResolver, backend.service.clone())) else {
                continue;
            };
            let tag = names::selected_by(&remote.cluster, &service.namespace, &service.name);
            resolver.fields["Subsets"][name_in(&remote.cluster, service)] = json!({"Filter": has_tag(&tag)});
        }
    }
}

/// Replaces `labels` in the subsets of a ServiceResolver by a filter for the pods of these clusters and namespaces.
pub(super) fn labels_to_filters(
    subsets: &mut Value,
    clusters: &BTreeSet<&str>,
    namespaces: &BTreeSet<&str>,
) -> Result<(), String> {
    for (name, subset) in subsets.as_object_mut().into_iter().flatten() {
        let Some(labels) = subset.as_object_mut().and_then(|fields| fields.shift_remove("labels")) else { continue };
        let labels: Labels = weft_codec::json::from_value(&labels)
            .ok()
            .filter(|labels: &Labels| labels.len() <= LABELS_MAX)
            .ok_or_else(|| format!("spec.subsets.{name}.labels: expected a map of up to {LABELS_MAX} strings"))?;

        let mut conditions = Vec::new();
        for (key, value) in &labels {
            let places = clusters.iter().flat_map(|cluster| namespaces.iter().map(|namespace| (*cluster, *namespace)));
            let tags = places.map(|place| has_tag(&names::label_tag(place, key, value)));
            conditions.push(format!("({})", tags.collect::<Vec<_>>().join(" or ")));
        }
        if let Some(filter) = subset["filter"].as_str()
            && !filter.trim().is_empty()
        {
            conditions.push(format!("({filter})"));
        }
        subset["filter"] = json!(conditions.join(" and "));
    }
    Ok(())
}

fn has_tag(tag: &str) -> String {
    format!("{tag:?} in Service.Tags")
}
