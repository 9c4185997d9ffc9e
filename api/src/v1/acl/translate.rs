//! Translates ACL rules from the syntax used before Consul 1.4 to the current one.

use weft_model::acl::Rules;
use weft_model::decode;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;

/// Translates the legacy ACL rules in the request body to the current syntax.
pub(crate) async fn translate(call: ApiCall) -> ApiResult {
    let text = decode::text(&call.body).map_err(|error| ApiError::bad_request(format!("Bad request: {error}")))?;
    let rules = Rules::parse(&text).map_err(|faults| ApiError::bad_request(format!("Bad request: {faults}")))?;
    std::future::ready(Ok(Answer::text(rules.from_legacy().to_string()))).await
}
