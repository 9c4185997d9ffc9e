//! A duty of the leader: encrypts the secrets of auth methods, one method at a time.

use weft_model::Command;
use weft_model::acl::AclOp;
use weft_state::{State, StateView};

use super::PlanContext;

/// Encrypts the secrets of an auth method that are in clear text or not encrypted with the first key of the keyring.
pub(super) fn seal(state: &State, context: PlanContext<'_>) -> anyhow::Result<Option<Command>> {
    for method in StateView::new(state).auth_methods() {
        if let Some(next) = context.keys.reseal_method(&method.value)? {
            let op = AclOp::MethodReseal { method: Box::new(next), expected_modify_index: method.modify_index };
            return Ok(Some(Command::Acl(Box::new(op))));
        }
    }
    Ok(None)
}
