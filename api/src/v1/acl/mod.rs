//! `/v1/acl`: tokens, policies, roles, auth methods and binding rules.

pub(crate) mod auth_method;
pub(crate) mod authorize;
pub(crate) mod binding_rule;
pub(crate) mod body;
pub(crate) mod bootstrap;
pub(crate) mod login;
pub(crate) mod oidc;
pub(crate) mod policy;
pub(crate) mod replication;
pub(crate) mod role;
pub(super) mod secret;
pub(crate) mod templated_policy;
pub(crate) mod token;
pub(crate) mod translate;

use uuid::Uuid;
use weft_model::acl::AclOp;
use weft_model::names::parse_uuid;
use weft_model::{Command, ErrorCode};

use crate::call::ApiCall;
use crate::error::ApiError;

/// Parses the ID of an ACL object in the path, with the error texts of Consul's lookups.
fn id(call: &ApiCall, noun: &str, missing: &str) -> Result<Uuid, ApiError> {
    let text = call.path_name("").map_err(|_| ApiError::bad_request(format!("Bad request: Missing {missing}")))?;
    parse_uuid(text).map_err(|error| ApiError::invalid(call.path_field(), format!("failed acl {noun} lookup: {error}")))
}

/// Refuses a request whose body names another object than its path.
fn check_same(call: &ApiCall, field: &str, in_body: &str) -> Result<(), ApiError> {
    if in_body.is_empty() || in_body == call.rest {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("Bad request: {field} in URL and payload do not match")).field(field))
}

/// The ID of the object that a request writes: the one in the path, or else a new one.
fn written_id(call: &ApiCall, noun: &str) -> Result<Uuid, ApiError> {
    match call.rest.as_str() {
        "" => Ok(Uuid::new_v4()),
        text => parse_uuid(text).map_err(|_| {
            ApiError::of(ErrorCode::InvalidUuid, format!("{noun} ID invalid UUID")).field(call.path_field())
        }),
    }
}

async fn propose(call: &ApiCall, op: AclOp) -> Result<(), ApiError> {
    let outcome = call.propose(Command::Acl(Box::new(op))).await;
    outcome.map(drop).map_err(|refusal| match refusal.code() {
        Some(ErrorCode::Denied | ErrorCode::AclNotFound | ErrorCode::Bootstrapped) => ApiError::forbidden(refusal.text),
        _ => refusal,
    })
}
