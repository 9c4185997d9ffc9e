//! `/v1/agent/reload`: reloads the agent's configuration files.

use std::sync::Arc;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;

/// Reloads the configuration files. Responds when the changes are in effect, or with all faults of the files.
pub(crate) async fn reload(call: ApiCall) -> ApiResult {
    let files = Arc::clone(&call.host.reload);
    files.reload().await?;
    Ok(Answer::empty())
}
