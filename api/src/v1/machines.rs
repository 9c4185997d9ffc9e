//! `/v1/weft/machines`: the join tokens of client agents, and the machines that have used one.

use std::time::Duration;

use http::StatusCode;
use uuid::Uuid;
use weft_model::acl::{MachineGrant, MachineOp, MachineServices, is_identity_name};
use weft_model::catalog::ServiceKind;
use weft_model::command::Target;
use weft_model::names::{SERVERS, namespace};
use weft_model::revocation::Deletion;
use weft_model::secret::Secret;
use weft_model::{Command, GoDuration, NodeName, rfc3339};
use weft_state::wire::service::ServiceTokensAnswer;
use weft_state::{StateView, secret_hash};

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::v1::connect::revocation;
use crate::wire::datacenters::JoinTokenAnswer;
use crate::wire::machine::{MachineRow, MachineTokenRequest};

const TTL_DEFAULT: GoDuration = GoDuration(Duration::from_secs(3600));

/// The most services and gateways of one machine.
pub(crate) const SERVICES_MAX: usize = 256;

/// The longest name, in bytes. The name of a service becomes part of a file name.
const NAME_MAX: usize = 200;

const GATEWAYS: [ServiceKind; 4] =
    [ServiceKind::MeshGateway, ServiceKind::ApiGateway, ServiceKind::IngressGateway, ServiceKind::TerminatingGateway];

/// Lists the machines that have joined, and then those with a join token that is unused and still valid.
pub(crate) fn list(_: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let row = |node: &NodeName, services: &MachineServices| MachineRow {
        node: node.to_string(),
        services: services.keys().cloned().collect(),
        ..MachineRow::default()
    };

    let joined = view
        .machines()
        .iter()
        .map(|(node, machine)| MachineRow { joined_at: Some(rfc3339(machine.joined)), ..row(node, &machine.services) });

    let unused = view.machine_grants().iter().filter(|(_, grant)| grant.expires > weft_host::now());
    let unused = unused.map(|(node, grant)| MachineRow {
        token_expires_at: Some(rfc3339(grant.expires)),
        ..row(node, &grant.services)
    });
    Ok(Answer::json(joined.chain(unused).collect::<Vec<_>>()))
}

/// Creates a join token.
pub(crate) async fn token(call: ApiCall) -> ApiResult {
    let request: MachineTokenRequest = call.decode()?;
    check_name("Node", &request.node)?;
    let node = NodeName::from(request.node.as_str());
    let services = services(&request)?;
    let ttl = super::datacenters::token_ttl(&request.ttl, TTL_DEFAULT)?;

    if !call.host.access.enabled() {
        return Err(conflict(
            "join tokens of machines need ACLs: set acl.enabled on the servers, or configure new ones with `weft init`",
        ));
    }
    let state = call.caught_up().await?;
    if is_server(&StateView::new(&state), &node) {
        return Err(conflict(format!("Node: {node} is a server: choose another name")));
    }
    if !request.replace && exists(&StateView::new(&state), &node) {
        return Err(conflict(format!(
            "Node: {node} exists already: choose another name, or let the token's user take its place with --replace"
        )));
    }

    let secret = Secret::from(Uuid::new_v4().to_string().as_str());
    let grant = MachineGrant { secret: secret_hash(&secret), services, expires: weft_host::now().plus(ttl) };
    let token =
        call.host.server()?.cluster.machine_token(node.clone(), secret).map_err(|error| conflict(error.to_string()))?;
    call.propose(MachineOp::Invite { node, grant }.into()).await?;
    Ok(Answer::json(JoinTokenAnswer { token }))
}

/// Revokes a machine's credentials and its unused join token.
pub(crate) async fn remove(call: ApiCall) -> ApiResult {
    let node = NodeName::from(call.path_name("Missing node name")?);
    let state = call.caught_up().await?;
    let has_joined = StateView::new(&state).machines().contains_key(&node);
    if !has_joined && !StateView::new(&state).machine_grants().contains_key(&node) {
        return Err(ApiError::not_found(format!("No machine has the name {node}: see `weft machine list`")));
    }

    let closes = revocation::wanted(&call, &state)?;
    let deletion = Deletion::Machine(node.clone());
    if !has_joined {
        revocation::delete(&call, deletion, None).await?;
        return Ok(Answer::json(true));
    }
    if closes.is_none() {
        revocation::note_valid(&call, &state, &format!("machine {node}"), state.tokens_deleted_by(&deletion));
    }

    // With older servers, the revocation is a second write. The node is deregistered even if that one fails.
    let deleted = revocation::delete(&call, deletion, closes).await;
    let is_removed = deleted.is_ok() || !StateView::new(&call.host.store.current()).machines().contains_key(&node);
    if is_removed && !is_server(&StateView::new(&state), &node) {
        call.propose(Command::Deregister { node, target: Target::Node }).await?;
    }
    deleted.map(|()| Answer::json(true))
}

pub(crate) fn token_directory(call: &ApiCall, _: &StateView<'_>) -> ApiResult {
    let directory = call.host.agent.service_token_dir.as_ref().map(|dir| dir.display().to_string());
    Ok(Answer::json(ServiceTokensAnswer { directory }))
}

/// Validates the services and gateways that a machine may run, and returns the kind of each.
fn services(request: &MachineTokenRequest) -> Result<MachineServices, ApiError> {
    let mut services = MachineServices::new();
    for name in &request.services {
        check_name("Services", namespace::split(name).1)?;
        services.insert(name.clone(), ServiceKind::Typical);
    }

    for (name, kind) in &request.gateways {
        check_name("Gateways", namespace::split(name).1)?;
        let Some(kind) = GATEWAYS.into_iter().find(|known| known.as_str() == kind) else {
            let expected = GATEWAYS.map(ServiceKind::as_str).join(", ");
            return Err(ApiError::bad_request(format!("Gateways: expected one of {expected}, found {kind:?}")));
        };
        if services.insert(name.clone(), kind).is_some() {
            return Err(ApiError::bad_request(format!("Gateways: {name} is in Services too: remove one of the two")));
        }
    }

    if services.contains_key(SERVERS) {
        return Err(ApiError::bad_request(format!("Services: {SERVERS} is the service of the servers: remove it")));
    }
    if services.len() > SERVICES_MAX {
        let found = services.len();
        return Err(ApiError::bad_request(format!("Services: expected at most {SERVICES_MAX}, found {found}")));
    }
    Ok(services)
}

fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    if is_identity_name(name) && name.len() <= NAME_MAX {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "{field}: expected up to {NAME_MAX} lowercase letters and digits, with '-' or '_' between them, found {name:?}"
    )))
}

fn is_server(view: &StateView<'_>, node: &NodeName) -> bool {
    view.node_services(node).iter().any(|service| service.value.name.as_str() == SERVERS)
}

fn exists(view: &StateView<'_>, node: &NodeName) -> bool {
    view.node(node).is_some() || view.machines().contains_key(node)
}

fn conflict(why: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, why)
}
