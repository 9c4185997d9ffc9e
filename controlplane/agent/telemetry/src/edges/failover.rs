//! Assigns the requests of an aggregate cluster to the failover targets that got them. Envoy counts responses and
//! their latency at the aggregate cluster, and at its members only the attempts.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::effective::is_transparent;
use weft_mesh::plan::{ListenerForm, plan};
use weft_mesh::{Mesh, Part, ProxyId};
use weft_state::{StateView, leading_to};

use super::counts::Count;
use super::report::{Callee, ClusterReport};

/// The beginning of the names of the members of aggregate clusters.
pub(super) const MEMBER: &str = "failover-target~";

/// The names of a proxy's aggregate clusters, each with the names of its members.
pub(super) type Aggregates = Vec<(String, Vec<String>)>;

/// The result has at least the aggregate clusters among `clusters`.
pub(super) fn aggregates(
    mesh: &Mesh,
    view: &StateView<'_>,
    proxy: &ProxyId,
    clusters: &BTreeSet<String>,
) -> Aggregates {
    let registration = view.own_service(&proxy.node, &proxy.id);
    let of_transparent =
        registration.is_some_and(|registration| is_transparent(view, &registration.value)).then(|| {
            let called =
                clusters.iter().filter_map(|name| Some(Callee::in_state(name, mesh, view)?.service.to_string()));
            let names = leading_to(called.collect(), &[view.state()]);
            mesh.with_destinations(names.into_iter().map(Into::into).collect())
        });
    let mesh = of_transparent.as_ref().unwrap_or(mesh);
    let trust = mesh.trust(view);
    let Some(plan) = plan(mesh, view, proxy, ListenerForm::numbered(1)) else { return Vec::new() };
    let Some(trust) = &trust.value else { return Vec::new() };

    let named = |part: &Part| {
        let Part::Aggregate(cluster) = part else { return None };
        let members = cluster.members.iter().map(|member| member.name(&trust.domain));
        Some((cluster.id.name(&trust.domain), members.collect()))
    };
    plan.parts.iter().filter_map(named).collect()
}

/// Divides the counts of each aggregate cluster among its members, in the ratio of their attempts. `aggregates` is
/// expensive, and is called only if a member may have got the requests of another target.
pub(super) fn assign(
    clusters: &mut BTreeMap<String, ClusterReport>,
    aggregates: impl FnOnce(&BTreeSet<String>) -> Aggregates,
) {
    let is_aggregate = |cluster: &ClusterReport| cluster.attempts == 0 && cluster.counts[Count::Requests] > 0;
    let aggregates_with_requests: BTreeSet<String> =
        clusters.iter().filter(|(_, cluster)| is_aggregate(cluster)).map(|(name, _)| name.clone()).collect();

    let mut has_failover = false;
    for (name, member) in clusters.iter_mut() {
        match name.strip_prefix(MEMBER).map(|target| aggregates_with_requests.contains(target)) {
            Some(true) => member.forget_calls(),
            Some(false) => has_failover |= member.attempts > 0,
            None => {}
        }
    }
    if !has_failover || aggregates_with_requests.is_empty() {
        return;
    }

    for (name, members) in aggregates(&aggregates_with_requests) {
        let Some(aggregate) = clusters.get(&name).filter(|cluster| is_aggregate(cluster)) else { continue };
        let mut rest = aggregate.counts;
        let mean_ms = aggregate.mean_ms;

        let attempts = members.iter().filter_map(|member| clusters.get(member)).map(|member| member.attempts);
        let mut left = attempts.fold(0, u64::saturating_add);
        for member in &members {
            let Some(member) = clusters.get_mut(member) else { continue };
            if member.counts[Count::Requests] == 0 {
                member.forget_calls();
            }
            member.counts += &rest.take(member.attempts, left);
            member.mean_ms = member.mean_ms.or(mean_ms);
            left = left.saturating_sub(member.attempts);
        }
        clusters.entry(name).or_default().counts = rest;
    }
}
