//! `/v1/operator/keyring`: gossip encryption keys. weft has no gossip: servers and agents communicate over mutual TLS.

use weft_model::ErrorCode;

use crate::answer::ApiResult;
use crate::call::ApiCall;
use crate::error::ApiError;

/// Always fails with Consul's error for unencrypted gossip.
pub(crate) async fn list(_: ApiCall) -> ApiResult {
    Err(ApiError::of(ErrorCode::Unsupported, "Keyring is empty (encryption not enabled)"))
}

/// Refuses to add, use or remove a key, with Consul's error for unencrypted gossip.
pub(crate) async fn change(_: ApiCall) -> ApiResult {
    Err(ApiError::of(ErrorCode::Unsupported, "No keyring to modify (encryption not enabled)"))
}
