//! `/v1/agent/token`: the agent's own ACL tokens.

use weft_host::access::AgentToken;
use weft_host::documents::acl::AgentTokenRequest;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;

/// Replaces one of the ACL tokens that the agent itself uses.
pub(crate) async fn set_token(call: ApiCall) -> ApiResult {
    let kind = kind(&call.rest).ok_or_else(|| ApiError::not_found(format!("Token {:?} is unknown", call.rest)))?;
    let request: AgentTokenRequest = call.decode()?;
    let access = std::sync::Arc::clone(&call.host.access);
    // Persisting the token may write a file, which blocks.
    let kept = weft_tasks::spawn_blocking(move || access.set_token(kind, request.token)).await;
    kept.map_err(|failure| ApiError::failed(failure.to_string()))?
        .map_err(|error| ApiError::failed(error.to_string()))?;
    Ok(Answer::empty())
}

/// Parses the name of an agent token, including Consul's former names.
fn kind(name: &str) -> Option<AgentToken> {
    Some(match name {
        "default" | "acl_token" => AgentToken::Default,
        "agent" | "acl_agent_token" => AgentToken::Agent,
        "agent_recovery" | "agent_master" | "acl_agent_master_token" => AgentToken::Recovery,
        "replication" | "acl_replication_token" => AgentToken::Replication,
        "dns" => AgentToken::Dns,
        "config_file_service_registration" => AgentToken::Registration,
        _ => return None,
    })
}
