//! The metrics proxy of Consul's web UI. Not supported.

use crate::answer::ApiResult;
use crate::call::ApiCall;
use crate::error::ApiError;

/// Always fails with Consul's error for a disabled metrics proxy.
pub(crate) async fn metrics(_: ApiCall) -> ApiResult {
    Err(ApiError::not_found("Metrics proxy is not enabled"))
}
