//! The calls that the restore of a snapshot would stop, and its other effects.

use std::collections::BTreeSet;

use weft_mesh::Mesh;
use weft_mesh::call::{CallView, Caller};
use weft_model::catalog::ServiceKind;
use weft_model::config_entry::Canary;
use weft_model::config_entry::Protocol;
use weft_model::config_entry::canary::Phase;
use weft_model::intention::Action;
use weft_model::names::WILDCARD;
use weft_policy::{defaults, topology};
use weft_state::{State, StateView};

use super::known::Declared;
use crate::v1::revived;
use crate::wire::impact::{CallEnd, Impact, KnownCalls};

/// Judges calls by the states before and after a restore. `mesh` is that of the running agent.
pub(crate) fn judge(known: KnownCalls, mesh: &Mesh, before: &State, after: &State) -> Impact {
    let [old_mesh, new_mesh] = [(); 2].map(|()| Mesh::new(mesh.scope().clone()));
    let old = StateView::new(before);
    let new = StateView::new(after);
    let own = &mesh.scope().datacenter;
    let [old_calls, new_calls] = [&old, &new].map(|view| CallView::of(mesh, view, Some(weft_host::now())));
    let was_declared = Declared::of(&old_mesh, &old_calls);
    let is_declared = Declared::of(&new_mesh, &new_calls);
    let domain = |view: &StateView<'_>| view.ca().map(|ca| ca.value.trust_domain.clone());
    let loses = |has: &dyn Fn(&StateView<'_>) -> bool| has(&old) && !has(&new);
    let loses_gateways = loses(&|view| !view.instances_of(ServiceKind::MeshGateway).is_empty());
    let is_here = |end: &CallEnd| end.peer.is_empty() && end.datacenter == *own;
    known.judge(notes(before, after), |call| {
        let from = &call.from;
        let to = &call.to;
        let ends = (from.clone(), to.clone());
        let of_all = (CallEnd { service: WILDCARD.into(), ..from.clone() }, to.clone());
        let is_gone = is_declared.lacks(&was_declared, &ends) && !is_declared.contains(&of_all);
        let caller = Caller { peer: from.peer.clone(), service: from.service.clone() };
        let is_ruled = to.peer.is_empty() && !topology::is_unguarded(&new, &to.service);
        let [was, is] = [&old_calls, &new_calls].map(|calls| {
            if is_here(from) {
                calls.ruling(&from.service, &to.service).action
            } else {
                calls.ruling_at_any_port(&caller, &to.service).action
            }
        });
        // The health in the snapshot does not last, so no failover counts. If the service denies a known call already, that
        // call works through a failover target, and the restore does not change it.
        let is_denied = !call.has_peer() && is_ruled && is == Some(Action::Deny) && was != is;
        let rules = |calls: &CallView<'_>| {
            let guard = calls.guard(&to.service);
            (guard.default, guard.ports.has_tcp(), guard.written(&caller, Protocol::Http).contents())
        };
        let reason = match () {
            () if is_denied => "the snapshot's intentions deny the call",
            () if is_gone && !from.peer.is_empty() => "the snapshot lacks the export or the intention",
            () if domain(&old) != domain(&new) => super::other_trust_domain(call),
            () if is_here(to) && loses(&|view| !view.connect_instances(&to.service).is_empty()) => {
                "the snapshot has no instance of the service, which has to be registered again"
            }
            () if is_here(to) && !addresses(&new, to).is_subset(&addresses(&old, to)) => {
                "the snapshot has an instance that is gone, which gets calls until it is found critical"
            }
            () if is_gone => "the snapshot lacks the caller's upstream, or routes it elsewhere",
            () if loses_gateways && is_here(from) != is_here(to) => {
                "the snapshot has no mesh gateway, which has to be registered again"
            }
            () if is_ruled && is.is_none() && (was.is_some() || rules(&old_calls) != rules(&new_calls)) => {
                "the snapshot's intentions have other permissions, which may deny some requests"
            }
            () => return None,
        };
        Some(reason.to_owned())
    })
}

/// The node's address, the own address and the port of each instance in the mesh.
fn addresses(view: &StateView<'_>, of: &CallEnd) -> BTreeSet<(String, String, u16)> {
    let instances = view.connect_instances(&of.service).into_iter();
    instances
        .map(|one| (one.node.value.address.clone(), one.service.value.address.clone(), one.service.value.port))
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
    notes.extend(revived::summary(after, &|object| after.has_changed_back(object)).map(|names| {
        format!("later changes are undone: {names}. `weft operator revived` lists them until they are written again")
    }));
    let canaries = StateView::new(after).documents::<Canary>().filter(|canary| canary.phase() == Phase::Paused);
    notes.extend(canaries.map(|Canary { name, .. }| {
        format!("the canary of {name} is paused: `weft canary resume {name}` continues it")
    }));
    notes.extend(revived::summary(after, &|object| !after.has_changed_back(object)).map(|names| {
        format!("deleted objects come back: {names}. `weft operator revived --delete` deletes them again")
    }));
    notes
}
