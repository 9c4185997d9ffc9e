//! Creates the first ACL token.

use uuid::Uuid;
use weft_host::documents::acl::BootstrapRequest;
use weft_host::now;
use weft_model::ErrorCode;
use weft_model::acl::{AclOp, Token, is_reserved};
use weft_state::StateView;

use super::{propose, secret};
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::acl::TokenRow;

/// Creates the first management token. Needs no token itself, but works only once, unless an administrator allows
/// another ACL bootstrap.
pub(crate) async fn bootstrap(call: ApiCall) -> ApiResult {
    let request: BootstrapRequest =
        if call.body.is_empty() { BootstrapRequest::default() } else { call.decode_as("Request decode failed")? };
    let secret = match request.bootstrap_secret.as_str() {
        "" => Uuid::new_v4().to_string(),
        given => match Uuid::try_parse(given) {
            Ok(id) if !is_reserved(id) => given.to_owned(),
            Ok(_) | Err(_) => {
                return Err(
                    ApiError::bad_request("Bad request: BootstrapSecret must be a UUID").field("BootstrapSecret")
                );
            }
        },
    };

    let mut token = Token {
        accessor: Uuid::new_v4(),
        description: "Bootstrap Token (Global Management)".to_owned(),
        created: now(),
        ..Token::default()
    };
    secret::set(&call, &mut token, &secret)?;
    let accessor = token.accessor;
    propose(&call, AclOp::Bootstrap { token: Box::new(token), reset: call.host.access.bootstrap_reset() }).await?;

    let state = call.host.store.current();
    let view = StateView::new(&state);
    let token = view.token(accessor).ok_or_else(|| ApiError::forbidden(ErrorCode::AclNotFound))?;
    tracing::warn!(target: "weft::audit", %accessor, "ACL system bootstrapped");
    let mut row = TokenRow::new(&view, &token, Some(secret.clone()));
    row.id = Some(secret);
    Ok(Answer::json(row))
}
