//! The calls that the restore of a snapshot would stop, and its other effects.

use std::collections::BTreeSet;

use weft_mesh::Mesh;
use weft_mesh::call::{CallView, Caller};
use weft_model::Datacenter;
use weft_model::catalog::ServiceKind;
use weft_model::config_entry::Canary;
use weft_model::config_entry::canary::Phase;
use weft_model::config_entry::{KINDS, Kind, Protocol};
use weft_model::intention::Action;
use weft_model::names::WILDCARD;
use weft_policy::{defaults, topology};
use weft_state::{Object, State, StateView};

use super::known::Declared;
use crate::v1::revived;
use crate::wire::impact::{CallEnd, Impact, KnownCall, KnownCalls};

/// Judges calls by the states before and after a restore. `mesh` is that of the running agent.
pub(crate) fn judge(known: KnownCalls, mesh: &Mesh, before: &State, after: &State) -> Impact {
    let views = [before, after].map(StateView::new);
    let [old, new] = views.each_ref().map(|view| Side::new(mesh, view));
    known
        .judge(notes(before, after), |call| why_it_stops(call, &old, &new, &mesh.scope().datacenter).map(str::to_owned))
}

/// The state before or after a restore.
struct Side<'a> {
    view: &'a StateView<'a>,
    calls: CallView<'a>,
    declared: Declared,
    has_mesh_gateways: bool,
}

impl<'a> Side<'a> {
    fn new(mesh: &Mesh, view: &'a StateView<'a>) -> Self {
        let calls = CallView::of(mesh, view, Some(weft_host::now()));
        // The agent's shared cache must not get values of another state.
        let declared = Declared::of(&Mesh::new(mesh.scope().clone()), &calls);
        Self { view, calls, declared, has_mesh_gateways: !view.instances_of(ServiceKind::MeshGateway).is_empty() }
    }
}

/// The most important reason why a call would stop after the restore; `None` if it keeps working.
fn why_it_stops(call: &KnownCall, old: &Side<'_>, new: &Side<'_>, local: &Datacenter) -> Option<&'static str> {
    let KnownCall { from, to, .. } = call;
    let is_here = |end: &CallEnd| end.peer.is_empty() && end.datacenter == *local;
    let caller = Caller { peer: from.peer.clone(), service: from.service.clone() };
    let is_ruled = to.peer.is_empty() && !topology::is_unguarded(new.view, &to.service);
    let [old_action, new_action] = [&old.calls, &new.calls].map(|calls| {
        if is_here(from) {
            calls.ruling(&from.service, &to.service).action
        } else {
            calls.ruling_at_any_port(&caller, &to.service).action
        }
    });

    // The health in the snapshot does not last, so no failover counts. If the service denies a known call already, that
    // call works through a failover target, and the restore does not change it.
    if !call.has_peer() && is_ruled && new_action == Some(Action::Deny) && old_action != new_action {
        return Some("the snapshot's intentions deny the call");
    }

    let ends = (from.clone(), to.clone());
    let of_all = (CallEnd { service: WILDCARD.into(), ..from.clone() }, to.clone());
    let is_undeclared = new.declared.lacks(&old.declared, &ends) && !new.declared.contains(&of_all);
    if is_undeclared && !from.peer.is_empty() {
        return Some("the snapshot lacks the export or the intention");
    }

    let domain = |view: &StateView<'_>| view.ca().map(|ca| ca.value.trust_domain.clone());
    if domain(old.view) != domain(new.view) {
        return Some(super::other_trust_domain(call));
    }
    if is_here(to)
        && let Some(reason) = instance_change(old.view, new.view, to)
    {
        return Some(reason);
    }
    if is_undeclared {
        return Some("the snapshot lacks the caller's upstream, or routes it elsewhere");
    }
    if old.has_mesh_gateways && !new.has_mesh_gateways && is_here(from) != is_here(to) {
        return Some("the snapshot has no mesh gateway, which has to be registered again");
    }

    // Without a single action, the decision depends on the request. Any difference in the rules can then deny some.
    let rules = |calls: &CallView<'_>| {
        let guard = calls.guard(&to.service);
        (guard.default, guard.ports.has_tcp(), guard.written(&caller, Protocol::Http).contents())
    };
    if is_ruled && new_action.is_none() && (old_action.is_some() || rules(&old.calls) != rules(&new.calls)) {
        return Some("the snapshot's intentions have other permissions, which may deny some requests");
    }
    None
}

/// Why the snapshot's instances of a local service cannot serve its calls.
fn instance_change(old: &StateView<'_>, new: &StateView<'_>, to: &CallEnd) -> Option<&'static str> {
    let running = addresses(old, to);
    let restored = addresses(new, to);

    if restored.is_empty() && !running.is_empty() {
        Some("the snapshot has no instance of the service, which has to be registered again")
    } else if !restored.is_subset(&running) {
        Some("the snapshot has an instance that is gone, which gets calls until it is found critical")
    } else {
        None
    }
}

/// The node's address, the own address and the port of each instance in the mesh.
fn addresses(view: &StateView<'_>, of: &CallEnd) -> BTreeSet<(String, String, u16)> {
    let instances = view.connect_instances(&of.service).into_iter();
    instances
        .map(|instance| {
            (instance.node.value.address.clone(), instance.service.value.address.clone(), instance.service.value.port)
        })
        .collect()
}

/// The effects of a restore that an operator has to know.
pub(crate) fn notes(before: &State, after: &State) -> Vec<String> {
    let mut notes = defaults::after_restore(before, after);

    if after.rebuilt_at() != before.rebuilt_at() {
        let view = StateView::new(after);
        let mut others: Vec<_> = view.datacenters().keys().map(|name| format!("the datacenter {name}")).collect();
        others.extend(view.peers().into_keys().map(|name| format!("the peer {name}")));
        notes.push(format!(
            "this cluster takes the place of the snapshot's cluster for {}. What was deleted since the snapshot comes back, \
             and `weft operator revived` lists what other datacenters know of it",
            if others.is_empty() { "its peerings".to_owned() } else { others.join(", ") }
        ));
    }

    let machines = StateView::new(after).machines();
    if !machines.is_empty() && machines != StateView::new(before).machines() {
        notes.push(format!(
            "the keys of the snapshot's {} machines are valid, also those that were revoked since: see `weft machine list`",
            machines.len()
        ));
    }

    let tokens = StateView::new(after).group_tokens().values();
    let suspended = tokens.filter(|token| token.is_suspended && !token.has_expired(weft_host::now())).count();
    if suspended > 0 {
        notes.push(format!(
            "the snapshot's group tokens ({suspended}) are suspended, because they may have been revoked since. No machine \
             joins with one until you run `weft machine resume ID`: see `weft machine tokens`"
        ));
    }

    // The list outlasts a restore, so it can have objects from a previous one.
    let listed: BTreeSet<_> = before.revived().collect();
    let is_new =
        |object: &Object| !listed.contains(object) || before.has_changed_back(object) != after.has_changed_back(object);
    if let Some(names) = revived::summary(after, &|object| is_new(object) && after.has_changed_back(object)) {
        notes.push(format!(
            "later changes are undone: {names}. `weft operator revived` lists them until they are written again"
        ));
    }
    let canaries = StateView::new(after).documents::<Canary>().filter(|canary| canary.phase() == Phase::Paused);
    for Canary { name, .. } in canaries {
        notes.push(format!("the canary of {name} is paused: `weft canary resume {name}` continues it"));
    }
    if let Some(names) = revived::summary(after, &|object| is_new(object) && !after.has_changed_back(object)) {
        notes.push(format!("deleted objects come back: {names}. `weft operator revived --delete` deletes them again"));
    }
    if let Some(names) = revived::names(after, &unlisted_losses(before, after, &is_new)) {
        notes.push(format!("config entries are replaced or removed: {names}"));
    }

    // Only the state before the restore has the names of the ACL objects that are removed.
    let mut acl_losses = before.acl_losses(after, weft_host::now());
    acl_losses.retain(|object| !(is_new(object) && after.has_changed_back(object)));
    if let Some(names) = revived::names(before, &acl_losses) {
        notes.push(format!("ACL objects are replaced or removed: {names}"));
    }
    if let Some(names) = revived::summary(after, &|object| !is_new(object)) {
        notes.push(format!("`weft operator revived` still lists objects from an earlier recovery: {names}"));
    }
    notes
}

/// The config entries that a restore replaces or removes without adding them to the list of revived objects. The
/// snapshot of another cluster adds none.
fn unlisted_losses(before: &State, after: &State, is_new: &dyn Fn(&Object) -> bool) -> Vec<Object> {
    let entry_of = |object: &Object| {
        if let Object::Intention { destination, .. } = object {
            Object::Entry(Kind::ServiceIntentions, destination.clone())
        } else {
            object.clone()
        }
    };
    let listed: BTreeSet<_> = after.revived().filter(|object| is_new(object)).map(entry_of).collect();

    let [old, new] = [before, after].map(StateView::new);
    let entries = KINDS.iter().flat_map(|row| old.config_entries(row.kind)).map(|row| row.value);
    entries
        .filter(|entry| new.config_entry(entry.kind(), entry.name()).is_none_or(|row| row.value != *entry))
        .map(|entry| Object::Entry(entry.kind(), entry.name().to_owned()))
        .filter(|object| !listed.contains(object))
        .collect()
}
