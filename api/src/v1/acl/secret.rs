//! The secrets of ACL tokens. The cluster keeps their hashes, and with `acl.reveal_secrets` also their sealed form.

use weft_ca::seal::Keyring;
use weft_host::sealing;
use weft_model::acl::{AccessLevel, GlobalResource, Permission, Token};
use weft_model::secret::Secret;
use weft_state::{StateView, secret_hash};

use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::acl::HIDDEN;

/// Gives a token the stored forms of this secret.
pub(in crate::v1) fn set(call: &ApiCall, token: &mut Token, secret: &str) -> Result<(), ApiError> {
    let agent = &call.host.agent;
    let secret = Secret::from(secret);
    let sealed = agent.reveals_secrets.then(|| sealing::seal_secret(&agent.sealing_keys, token, &secret)).transpose();
    token.sealed_secret = sealed.map_err(|error| ApiError::failed(error.to_string()))?.unwrap_or_default();
    token.secret = secret_hash(&secret);
    Ok(())
}

/// The keys that open the secrets of tokens and auth methods; `None`: this request may not read them.
pub(super) fn keys<'a>(call: &'a ApiCall, view: &StateView<'_>) -> Option<&'a Keyring> {
    let need = Permission::Global(GlobalResource::Acl, AccessLevel::Write);
    call.may_read_secrets(view.state(), &need).then_some(&call.host.agent.sealing_keys)
}

/// The token's secret if the request itself uses this token or may read it, otherwise [`HIDDEN`]. The anonymous token's
/// secret is public.
pub(super) fn shown(call: &ApiCall, view: &StateView<'_>, token: &Token) -> String {
    if token.accessor == Token::ANONYMOUS {
        Token::ANONYMOUS_SECRET.to_owned()
    } else if secret_hash(&call.token) == token.secret {
        call.token.reveal().to_owned()
    } else {
        // With a global secret, a local token of a secondary datacenter would gain rights in all others.
        let is_global_caller =
            || view.token_by_secret(&secret_hash(&call.token)).is_some_and(|caller| !caller.value.local);
        if let Some(keys) = keys(call, view)
            && (token.local || !view.state().is_secondary() || is_global_caller())
            && let Some(secret) = sealing::open_secret(keys, token)
        {
            call.trail.reveals("token", &token.accessor.to_string());
            return secret.reveal().to_owned();
        }
        HIDDEN.to_owned()
    }
}
