//! Policies.

use weft_host::documents::acl::PolicyBody;
use weft_model::acl::{AclOp, Policy};
use weft_model::catalog::Indexed;
use weft_state::StateView;

use super::{check_same, id, propose, written_id};
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::acl::PolicyRow;

const DECODE_FAILED: &str = "Bad request: Policy decoding failed";

/// Creates an ACL policy, or replaces the one whose ID is in the path.
pub(crate) async fn put(call: ApiCall) -> ApiResult {
    let body: PolicyBody = call.decode_as(DECODE_FAILED)?;
    let create = call.rest.is_empty();
    if create && !body.id.is_empty() {
        return Err(ApiError::bad_request("Bad request: Cannot specify the ID when creating a new policy").field("ID"));
    }
    check_same(&call, "Policy ID", &body.id)?;
    let id = written_id(&call, "Policy")?;
    let PolicyBody { name, description, rules, datacenters, .. } = body;
    let policy = Policy { id, name, description, rules, datacenters };
    // An attempt to change a built-in policy is refused later, with a more specific error.
    if Policy::builtin_by_id(id).is_none() {
        policy.validate().map_err(ApiError::rejected)?;
    }
    propose(&call, AclOp::PolicySet { policy: Box::new(policy), create }).await?;
    let state = call.host.store.current();
    shown(&call, StateView::new(&state).policy(id))
}

fn shown(call: &ApiCall, policy: Option<Indexed<Policy>>) -> ApiResult {
    match policy {
        Some(policy) => Ok(Answer::json(PolicyRow::whole(&policy))),
        None if call.host.agent.is_consul => {
            Ok(ApiError::not_found("Requested policy does not exist: ACL not found").into())
        }
        None => Ok(ApiError::no_acl_object().into()),
    }
}

/// Returns a policy.
pub(crate) fn get(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    shown(call, view.policy(id(call, "policy", "policy ID")?))
}

/// Returns an ACL policy by name.
pub(crate) fn by_name(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    shown(call, view.policy_by_name(call.path_name("Bad request: Missing policy Name")?))
}

/// Lists all policies.
pub(crate) fn list(_: &ApiCall, view: &StateView<'_>) -> ApiResult {
    Ok(Answer::json(view.policies().iter().map(PolicyRow::in_list).collect::<Vec<_>>()))
}

/// Deletes an ACL policy. Succeeds if it does not exist.
pub(crate) async fn delete(call: ApiCall) -> ApiResult {
    let id = id(&call, "policy", "policy ID")?;
    propose(&call, AclOp::PolicyDelete(id)).await?;
    Ok(Answer::json(true))
}
