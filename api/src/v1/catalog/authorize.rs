//! Checks the permissions for writes to the catalog, for the agent's endpoints too.

use weft_model::Command;
use weft_model::acl::Permission;
use weft_model::catalog::{Service, ServiceKind};
use weft_model::registration::Registration;
use weft_state::{NEW_MESH_GATEWAY, StateView};

use crate::call::ApiCall;
use crate::error::ApiError;

/// Refuses callers that lack a permission for a write to the catalog.
pub(crate) fn write(call: &ApiCall, command: &Command) -> Result<(), ApiError> {
    missing(call, command, None)?.map_or(Ok(()), |missing| deny(call, &missing))
}

/// As [`write()`], for a service of this agent. Only the servers can tell a client agent whether the name of a mesh gateway
/// is new.
pub(crate) async fn own_service(call: &ApiCall, registration: &Registration) -> Result<(), ApiError> {
    let command = Command::Register(Box::new(registration.clone()));
    let mut lacks = missing(call, &command, None)?;
    let is_gateway = |service: &&Service| service.kind == ServiceKind::MeshGateway;
    if lacks == Some(NEW_MESH_GATEWAY)
        && let Some(gateway) = registration.services.iter().map(|instance| &instance.service).find(is_gateway)
        && call.host.cluster.knows_mesh_gateway(gateway.name.clone()).await?
    {
        lacks = missing(call, &command, Some(&NEW_MESH_GATEWAY))?;
    }
    lacks.map_or(Ok(()), |missing| deny(call, &missing))
}

/// The first permission for a command that the caller lacks, apart from the `waived` one.
fn missing(call: &ApiCall, command: &Command, waived: Option<&Permission>) -> Result<Option<Permission>, ApiError> {
    call.mark_authorized();
    if !call.host.access.enabled() {
        return Ok(None);
    }
    let state = call.host.store.current();
    let bearer = call.bearer(&state)?;
    let view = StateView::new(&state);
    let Some(permissions) = view.catalog_permissions(command) else {
        return Err(ApiError::failed("internal error: the command does not write the catalog"));
    };
    Ok(permissions.missing(|permission| Some(permission) == waived || bearer.authorizer.allows(permission)).cloned())
}

fn deny(call: &ApiCall, missing: &Permission) -> Result<(), ApiError> {
    Err(call.denied(&call.bearer(&call.host.store.current())?, missing))
}
