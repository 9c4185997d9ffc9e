//! What is left to do in the namespaces that move, as lines for `weft k8s check`. No IO.

use std::collections::BTreeSet;

use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{DEFAULT, join, qualify, split};

use super::entries::{EntryKey, Stored, mentions};
use super::kinds::CUSTOM_KINDS;
use super::resources::source;
use crate::cluster::Cluster;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::watch::in_namespace;
use crate::names::NAMESPACE_KEY;
use crate::owners::Owners;
use crate::owners::mirroring::mirror;
use crate::pod::annotations;
use crate::settings::Settings;

/// The names of services that an object has.
struct References {
    object: String,
    /// The full names during the move, and after it.
    now: BTreeSet<String>,
    then: BTreeSet<String>,
    /// The entry of a resource.
    entry: Option<EntryKey>,
}

/// The remaining steps of all namespaces that move. Each line begins with its namespace.
pub(super) fn lines(settings: &Settings, cluster: &Cluster, stored: &Stored) -> Vec<String> {
    let owners = &*cluster.owners;
    if owners.moving.is_empty() {
        return Vec::new();
    }
    let mut references = references_of_resources(settings, cluster);
    references.extend(references_in_annotations(settings, cluster));
    let written: BTreeSet<_> = references.iter().filter_map(|references| references.entry.clone()).collect();

    let mut lines = Vec::new();
    for namespace in &owners.moving {
        let is_forward = cluster.mirror(settings, namespace) != DEFAULT;
        let mut steps = vec![pods(cluster, namespace, is_forward)];
        // A namespace that moves back only has to restart its pods.
        if is_forward {
            let former = owners.former_names(namespace).chain([WILDCARD]).collect();
            let moving = Move { namespace, owners, stored, written: &written, former };
            steps.extend(moving.steps_for_foreign_entries());
            steps.extend(references.iter().flat_map(|references| moving.steps_for(references)));
        }
        lines.extend(steps.into_iter().map(|step| format!("{namespace}: {step}")));
    }
    lines
}

/// The move of one namespace out of `default`.
struct Move<'a> {
    namespace: &'a str,
    owners: &'a Owners,
    stored: &'a Stored,
    /// The entries that resources will have after the move.
    written: &'a BTreeSet<EntryKey>,
    /// The names that the namespace's services have in `default`, and the wildcard.
    former: BTreeSet<&'a str>,
}

impl Move<'_> {
    /// The new names that an object lacks although it has the former ones, as the name of its `entry` or among its `names`.
    fn missing_names(&self, names: &BTreeSet<String>, entry: Option<&EntryKey>) -> Vec<String> {
        let mut missing = Vec::new();
        if let Some((kind, name)) = entry
            && kind.is_of_service()
            && self.former.contains(name.as_str())
        {
            let new_key = (*kind, join(self.namespace, name));
            let is_foreign = self.stored.get(&new_key).is_some_and(|stored| stored.source.is_none());
            if !self.written.contains(&new_key) && !is_foreign {
                missing.push(new_key.1);
            }
        }

        for name in names.iter().filter(|name| self.former.contains(name.as_str())) {
            let is_entry_name = entry.is_some_and(|(_, entry_name)| entry_name == name);
            let new_name = join(self.namespace, name);
            if !is_entry_name && !names.contains(&new_name) {
                missing.push(new_name);
            }
        }
        missing
    }

    fn steps_for_foreign_entries(&self) -> Vec<String> {
        let mut steps = Vec::new();
        for (key, entry) in self.stored.iter().filter(|(_, entry)| entry.source.is_none()) {
            let object = format!("the {} {}, which this cluster has not written,", key.0.as_str(), key.1);
            for new_name in self.missing_names(&entry.mentions, Some(key)) {
                steps.push(lacks(&object, &new_name, "pods restart"));
            }
        }
        steps
    }

    /// What has to change in one object of the cluster.
    fn steps_for(&self, references: &References) -> Vec<String> {
        let References { object, now, then, entry } = references;
        let is_urgent = matches!(entry, Some((Kind::Invariant | Kind::ExportedServices, _)));
        let deadline = if is_urgent { "pods restart" } else { "the move ends" };
        let mut steps: Vec<_> =
            self.missing_names(then, entry.as_ref()).iter().map(|new| lacks(object, new, deadline)).collect();

        for (namespace, name) in then.difference(now).map(|name| split(name)) {
            if namespace == self.namespace {
                steps.push(format!(
                    "in {object}, {name} will mean {namespace}/{name}: add its namespace before the move ends"
                ));
            }
        }

        if let Some((_, entry_name)) = entry
            && let Some(name) = self.abandoned_name(object, entry_name)
        {
            steps.push(format!(
                "{object} will not apply to {DEFAULT}/{name}: if that runs elsewhere, move it before the move ends"
            ));
        }
        steps
    }

    /// The name in `default` that a resource configures only until the move ends, and whose services do not all move.
    fn abandoned_name<'n>(&self, object: &str, entry_name: &'n str) -> Option<&'n str> {
        let (namespace, name) = split(entry_name);
        if namespace != self.namespace {
            return None;
        }
        if let Some(former) = self.owners.former_name(entry_name)
            && !self.former.contains(former)
        {
            return Some(former);
        }

        let wildcard_entry = self.stored.get(&(Kind::ServiceIntentions, WILDCARD.to_owned()))?;
        (name == WILDCARD && wildcard_entry.source.as_deref() == Some(object)).then_some(WILDCARD)
    }
}

fn lacks(object: &str, new: &str, deadline: &str) -> String {
    format!("{object} names {DEFAULT}/{}: write it for {new} before {deadline}", split(new).1)
}

fn pods(cluster: &Cluster, namespace: &str, is_forward: bool) -> String {
    let left = in_namespace(&cluster.pods, namespace).filter(|(_, pod)| {
        !pod.has_ended && pod.workload.as_ref().is_ok_and(|workload| workload.is_mirrored != is_forward)
    });
    match &left.map(|(key, _)| key.name.as_str()).collect::<Vec<_>>()[..] {
        [] => format!("the last pod with a former name is gone; the label {NAMESPACE_KEY}=mirror-only ends the move"),
        all @ [first, ..] => format!("restart the pods that have their former names: {first}, {} in all", all.len()),
    }
}

fn references_of_resources(settings: &Settings, cluster: &Cluster) -> Vec<References> {
    let mut references = Vec::new();
    for kind in CUSTOM_KINDS {
        for object in cluster.resources(kind) {
            let Some(namespace) = cluster.mesh_namespace(settings, object.namespace()) else { continue };
            let mirror = mirror(settings, namespace);
            let Ok(now) = kind.entry(object, mirror, &cluster.owners) else { continue };
            // With empty owners, no namespace is moving.
            let Ok(then) = kind.entry(object, mirror, &Owners::default()) else { continue };

            references.push(References {
                object: source(&kind.resource, object),
                now: identities(&now.to_json()),
                then: identities(&then.to_json()),
                entry: Some((then.kind(), then.name().to_owned())),
            });
        }
    }
    references
}

/// The names in an entry, without those of Services, which follow a move by themselves.
fn identities(entry: &serde_json::Value) -> BTreeSet<String> {
    mentions(entry).into_iter().filter(|name| !super::service_names::is_service(name)).collect()
}

/// The service names in annotations: those that Services without a selector stand for, and the upstreams of pods. Each
/// is resolved twice: as during the move out of the mesh namespace `default` (`now`), and as after it (`then`).
fn references_in_annotations(settings: &Settings, cluster: &Cluster) -> Vec<References> {
    let owners = &cluster.owners;
    let mut all = Vec::new();
    let mut add = |object: String, own: &str, name: &str| {
        all.push(References {
            object,
            now: [owners.resolve(own, name)].into(),
            then: [qualify(own, name)].into(),
            entry: None,
        });
    };

    for service in cluster.services.values().filter(|service| service.spec.selector.is_none()) {
        if let Some(name) = service.annotation(annotations::SERVICE) {
            add(source(&SERVICE, service), cluster.mirror(settings, service.namespace()), name);
        }
    }

    // One pod stands for all pods of its service account.
    let mut seen = BTreeSet::new();
    for (key, workload) in cluster.pods.iter().filter_map(|(key, pod)| Some((key, pod.workload.as_ref().ok()?))) {
        let names = workload.upstreams.iter().filter_map(crate::pod::upstreams::reference);
        for name in names.filter(|name| seen.insert((&key.namespace, &workload.account, name.clone()))) {
            add(format!("an upstream of the pod {key}"), cluster.mirror(settings, &key.namespace), &name);
        }
    }
    all
}
