//! The service instances and checks of this agent: those on its node in the catalog, without the ones that the cluster
//! itself maintains there.

use weft_model::catalog::{Indexed, Service};
use weft_model::health::{Check, SERF_HEALTH};
pub(super) use weft_model::names::SERVERS;
use weft_model::{CheckId, ServiceId};
use weft_state::StateView;

use crate::call::ApiCall;
use crate::error::ApiError;

pub(super) fn services(call: &ApiCall, view: &StateView<'_>) -> Vec<Indexed<Service>> {
    let mut services = view.node_services(call.own_node());
    services.retain(|service| is_own(&service.value));
    services
}

pub(super) fn checks(call: &ApiCall, view: &StateView<'_>) -> Vec<Indexed<Check>> {
    let mut checks = view.node_checks(call.own_node());
    checks.retain(|check| check.value.id != SERF_HEALTH && check.value.service_name != SERVERS);
    checks
}

/// Finds one of this agent's service instances.
pub(super) fn service(call: &ApiCall, view: &StateView<'_>, id: &ServiceId) -> Option<Indexed<Service>> {
    view.own_service(call.own_node(), id).filter(|service| is_own(&service.value))
}

/// Finds one of this agent's service instances in the current state. Before it reports the instance as missing, it
/// waits until the local state has caught up with the leader.
pub(super) async fn find_service(call: &ApiCall, id: &ServiceId) -> Result<Option<Indexed<Service>>, ApiError> {
    let found = service(call, &StateView::new(&call.host.store.current()), id);
    if found.is_some() {
        return Ok(found);
    }
    let state = call.caught_up().await?;
    Ok(service(call, &StateView::new(&state), id))
}

/// Finds the service instance of this agent that a write refers to, or fails with 404.
pub(super) async fn existing_service(call: &ApiCall, id: &ServiceId) -> Result<Indexed<Service>, ApiError> {
    find_service(call, id).await?.ok_or_else(|| {
        ApiError::not_found(format!(
            "Unknown service ID {:?}. Ensure that the service ID is passed, not the service name.",
            id.as_str()
        ))
    })
}

fn is_own(service: &Service) -> bool {
    service.name != SERVERS
}

/// Refuses callers that may not write a check of this agent. A check that does not exist needs no permission.
pub(super) fn authorize_check(call: &ApiCall, id: &CheckId) -> Result<(), ApiError> {
    call.mark_authorized();
    let state = call.host.store.current();
    let permission = StateView::new(&state).stored_check_permission(call.own_node(), id);
    permission.map_or(Ok(()), |permission| call.require(&state, &permission))
}
