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

pub(super) fn lines(settings: &Settings, cluster: &Cluster, stored: &Stored) -> Vec<String> {
    let owners = &cluster.owners;
    let mut lines = Vec::new();
    let all = if owners.moving.is_empty() { Vec::new() } else { references(settings, cluster) };
    let written: BTreeSet<_> = all.iter().filter_map(|it| it.entry.clone()).collect();
    for namespace in &owners.moving {
        let is_forward = cluster.mirror(settings, namespace) != DEFAULT;
        let former: BTreeSet<_> = owners.former_names(namespace).chain([WILDCARD]).collect();
        let mut found = vec![pods(cluster, namespace, is_forward)];
        // What an object lacks for the new names.
        let missing = |names: &BTreeSet<String>, entry: Option<&EntryKey>| -> Vec<_> {
            let exists =
                |key: &EntryKey| written.contains(key) || stored.get(key).is_some_and(|it| it.source.is_none());
            let own = entry.filter(|(kind, name)| kind.is_of_service() && former.contains(name.as_str()));
            let own = own.map(|(kind, name)| (*kind, join(namespace, name))).filter(|key| !exists(key));
            let is_moved = |name: &&String| former.contains(name.as_str()) && entry.is_none_or(|it| it.1 != **name);
            let others = names.iter().filter(is_moved).map(|name| join(namespace, name));
            own.map(|key| key.1).into_iter().chain(others.filter(|new| !names.contains(new))).collect()
        };
        for (key, entry) in stored.iter().filter(|(_, entry)| entry.source.is_none()) {
            let object = format!("the {} {}, which this cluster has not written,", key.0.as_str(), key.1);
            found.extend(missing(&entry.mentions, Some(key)).iter().map(|new| lacks(&object, new, "pods restart")));
        }
        for References { object, now, then, entry } in &all {
            let is_urgent = matches!(entry, Some((Kind::Invariant | Kind::ExportedServices, _)));
            let deadline = if is_urgent { "pods restart" } else { "the move ends" };
            found.extend(missing(then, entry.as_ref()).iter().map(|new| lacks(object, new, deadline)));
            let changing = then.difference(now).map(|name| split(name)).filter(|(of, _)| of == namespace);
            found.extend(changing.map(|(_, name)| {
                format!("in {object}, {name} will mean {namespace}/{name}: add its namespace before the move ends")
            }));
            let own = entry.as_ref().filter(|it| split(&it.1).0 == namespace).and_then(|it| owners.former_name(&it.1));
            let is_all = |it: &EntryKey| split(&it.1) == (namespace, WILDCARD);
            let of_all = stored.get(&(Kind::ServiceIntentions, WILDCARD.to_owned())).and_then(|it| it.source.as_ref());
            let all = (entry.as_ref().is_some_and(is_all) && of_all == Some(object)).then_some(WILDCARD);
            found.extend(own.filter(|name| !former.contains(name)).or(all).map(|name| {
                format!(
                    "{object} will not apply to {DEFAULT}/{name}: if that runs elsewhere, move it before the move ends"
                )
            }));
        }
        found.truncate(if is_forward { found.len() } else { 1 });
        lines.extend(found.into_iter().map(|line| format!("{namespace}: {line}")));
    }
    lines
}

fn lacks(object: &str, new: &str, deadline: &str) -> String {
    format!("{object} names {DEFAULT}/{}: write it for {new} before {deadline}", split(new).1)
}

fn pods(cluster: &Cluster, namespace: &str, is_forward: bool) -> String {
    let left = in_namespace(&cluster.pods, namespace)
        .filter(|(_, pod)| !pod.has_ended && pod.workload.as_ref().is_ok_and(|it| it.is_mirrored != is_forward));
    match &left.map(|(key, _)| key.name.as_str()).collect::<Vec<_>>()[..] {
        [] => format!("the last pod with a former name is gone; the label {NAMESPACE_KEY}=mirror-only ends the move"),
        all @ [first, ..] => format!("restart the pods that have their former names: {first}, {} in all", all.len()),
    }
}

fn references(settings: &Settings, cluster: &Cluster) -> Vec<References> {
    let owners = &cluster.owners;
    let mut all = Vec::new();
    for (kind, object) in CUSTOM_KINDS.iter().flat_map(|kind| cluster.all(&kind.resource).map(move |it| (kind, it))) {
        let Some(own) = cluster.mesh_namespace(settings, object.namespace()).map(|it| mirror(settings, it)) else {
            continue;
        };
        let [Ok(now), Ok(then)] = [owners, &Default::default()].map(|it| kind.entry(object, own, it)) else { continue };
        let entry = Some((then.kind(), then.name().to_owned()));
        let [now, then] = [now, then].map(|it| mentions(&it.to_json()));
        all.push(References { object: source(&kind.resource, object), now, then, entry });
    }
    let mut add = |object: String, own: &str, name: &str| {
        all.push(References {
            object,
            now: [owners.resolve(own, name)].into(),
            then: [qualify(own, name)].into(),
            entry: None,
        });
    };
    for service in cluster.all(&SERVICE).filter(|service| service.spec["selector"].is_null()) {
        if let Some(name) = service.annotation(annotations::SERVICE) {
            add(source(&SERVICE, service), cluster.mirror(settings, service.namespace()), name);
        }
    }
    let mut seen = BTreeSet::new();
    for (key, workload) in cluster.pods.iter().filter_map(|(key, pod)| Some((key, pod.workload.as_ref().ok()?))) {
        let names = workload.upstreams.iter().filter_map(crate::pod::upstreams::reference);
        for name in names.filter(|name| seen.insert((&key.namespace, &workload.account, name.clone()))) {
            add(format!("an upstream of the pod {key}"), cluster.mirror(settings, &key.namespace), &name);
        }
    }
    all
}
