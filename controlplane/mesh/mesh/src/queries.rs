//! Upstreams to prepared queries. The query's service and each place of its failover become a target, whose endpoints pass
//! the query's filters.

use weft_model::Datacenter;
use weft_model::catalog::Upstream;
use weft_model::discovery_chain::Target;
use weft_model::prepared_query::ServiceQuery;
use weft_model::replication::Origin;
use weft_state::StateView;

use crate::chain::RoutingError;

/// The query with this name or ID.
pub(crate) fn find(view: &StateView<'_>, name: &str) -> Result<ServiceQuery, RoutingError> {
    let query = view.resolve_query(name, "")?.ok_or_else(|| RoutingError::UnknownQuery(name.to_owned()))?;
    Ok(query.value.service.clone())
}

/// The target of an upstream to a prepared query, and its failover targets.
pub(crate) fn targets(
    view: &StateView<'_>,
    local: &Datacenter,
    upstream: &Upstream,
) -> Result<(Target, Vec<Target>), RoutingError> {
    if !upstream.destination_peer.is_empty() || (!upstream.datacenter.is_empty() && upstream.datacenter != *local) {
        return Err(RoutingError::RemoteQuery);
    }

    let name = upstream.destination_name.to_string();
    let query = find(view, &name)?;
    let local_target =
        Target { service: query.service.clone(), datacenter: local.clone(), query: name, ..Target::default() };

    let other_datacenters: Vec<_> = view.datacenters().keys().filter(|name| *name != local).cloned().collect();
    let failover = query.failover.order(&other_datacenters).into_iter().map(|origin| match origin {
        Origin::Datacenter(datacenter) => Target { datacenter, ..local_target.clone() },
        Origin::Peer(peer) => Target { peer, ..local_target.clone() },
    });

    // A peer's mesh gateway chooses among all instances, so a query that filters by tags or metadata cannot go to a
    // peer. That is an error for the first target; failover skips such targets.
    let first = Target { peer: query.peer.clone(), ..local_target.clone() }.named_in(view);
    if !first.peer.is_empty() && is_filtered(view, &first) {
        return Err(RoutingError::FilteredQueryAtPeer);
    }

    let is_usable = |target: &Target| *target != first && (target.peer.is_empty() || !is_filtered(view, target));
    let failover = failover.map(|target| target.named_in(view)).filter(is_usable).collect();
    Ok((first, failover))
}

/// Whether the query of a target selects instances by tags or metadata. A mesh gateway would choose among all instances.
pub(crate) fn is_filtered(view: &StateView<'_>, target: &Target) -> bool {
    let selects =
        |query: ServiceQuery| !(query.tags.is_empty() && query.node_meta.is_empty() && query.service_meta.is_empty());
    !target.query.is_empty() && find(view, &target.query).is_ok_and(selects)
}
