//! `/v1/kv`: keys and values.

mod read;
mod write;

pub(crate) use read::get;
pub(crate) use write::{delete, put};

use crate::call::ApiCall;
use crate::error::ApiError;

/// Refuses KV requests with more than one of the parameters `names`: each selects a different operation.
fn refuse_conflicts(call: &ApiCall, names: &[&str]) -> Result<(), ApiError> {
    if names.iter().filter(|name| call.query.has(name)).count() < 2 {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("Conflicting flags: {}", call.query.encode())))
}
