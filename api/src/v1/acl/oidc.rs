//! Single sign-on: the two steps of a login with a browser, and the list of the auth methods for it.

use weft_host::access::{LoginError, OidcError, OidcLogin};
use weft_host::documents::acl::{OidcAuthUrlRequest, OidcCallbackRequest};
use weft_model::ErrorCode;
use weft_state::StateView;

use super::login::{self, DECODE_FAILED};
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::acl::{OidcAuthUrl, OidcMethodRow};

/// Lists the auth methods that a visitor without a token can choose from.
pub(crate) fn methods(_: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let methods = view.auth_methods().into_iter().map(|method| method.value).filter(|method| method.is_oidc());
    let rows =
        methods.map(|method| OidcMethodRow { name: method.name.clone(), display_name: method.display_name.clone() });
    Ok(Answer::json(Vec::from_iter(rows)))
}

/// Returns the address at which a person logs in. Stores nothing.
pub(crate) async fn auth_url(call: ApiCall) -> ApiResult {
    let request: OidcAuthUrlRequest = call.decode_as(DECODE_FAILED)?;
    let method = login::method(&call, &request.auth_method).await?;

    let auth_url = call.host.access.begin_oidc(method.clone(), request).await;
    let auth_url = auth_url.map_err(|error| refused(&call, &method.name, error))?;
    Ok(Answer::json(OidcAuthUrl { auth_url }))
}

/// Creates a token for the person to whom the provider has given a code.
pub(crate) async fn callback(call: ApiCall) -> ApiResult {
    let request: OidcCallbackRequest = call.decode_as(DECODE_FAILED)?;
    let method = login::method(&call, &request.auth_method).await?;

    let finished = call.host.access.finish_oidc(method.clone(), request).await;
    let OidcLogin { verified, meta } = finished.map_err(|error| refused(&call, &method.name, error))?;

    match login::create_token(&call, &method, &verified, &meta).await {
        Err(error) if error.code() == Some(ErrorCode::Denied) => {
            let reason =
                format!("no binding rule of {} gives {} an existing role or policy", method.name, verified.person);
            Err(refused(&call, &method.name, OidcError::Denied(reason)))
        }
        result => result,
    }
}

fn refused(call: &ApiCall, method: &str, error: OidcError) -> ApiError {
    match error {
        OidcError::Invalid { field, .. } => ApiError::bad_request(format!("Bad request: {error}")).field(field),
        OidcError::Denied(reason) => login::refused(call, method, LoginError::Denied(reason)),
        OidcError::Failed(reason) => login::refused(call, method, LoginError::Unavailable(reason)),
    }
}
