//! The safeguard against handlers that check no permission.

use super::*;
use crate::answer::Answer;

/// Whether a response that passes the safeguard is marked as filtered.
fn verified(acls_enabled: bool, authorization: &AuthorizationState) -> Result<bool, ApiError> {
    let answer = verify_authorized(acls_enabled, authorization, Ok(Answer::json(true)))?;
    Ok(answer.headers.contains_key("X-Consul-Results-Filtered-By-ACLs"))
}

#[test]
fn with_acls_a_response_is_withheld_unless_a_permission_was_checked() {
    let authorization = AuthorizationState::default();
    let withheld = ApiError::failed("internal error: the handler did not check ACL permissions");
    assert_eq!(verified(false, &authorization), Ok(false));
    assert_eq!(verified(true, &authorization), Err(withheld));

    authorization.mark_checked();
    assert_eq!(verified(true, &authorization), Ok(false));

    authorization.mark_filtered();
    assert_eq!(verified(true, &authorization), Ok(true));
}

#[test]
fn an_error_before_the_permission_check_keeps_its_reason() {
    let error = ApiError::bad_request("Missing key name");
    assert_eq!(verify_authorized(true, &AuthorizationState::default(), Err(error.clone())).err(), Some(error));
}
