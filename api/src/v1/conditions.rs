//! The parameters with which a transaction of config entries depends on the state of its plan.

use weft_model::{ConfigOp, TxnOp};

use crate::call::ApiCall;
use crate::error::ApiError;
use crate::query::go_uint;

/// The mark of the entries that the client prunes.
pub(crate) fn mark(call: &ApiCall) -> Option<&str> {
    call.query.get("mark").filter(|mark| !mark.is_empty())
}

/// The operations for `mark-index` and `policy-index`. They follow the operations of the request.
pub(super) fn of(call: &ApiCall, ops: &[TxnOp]) -> Result<Vec<TxnOp>, ApiError> {
    let mut conditions = Vec::new();
    for (name, is_about_mark) in [("mark-index", true), ("policy-index", false)] {
        let Some(text) = call.query.get(name) else { continue };
        let invalid =
            |expected: &str| ApiError::bad_request(format!("Invalid ?{name}: expected {expected}")).field(name);
        let since = go_uint(text).map_err(|_| invalid(&format!("the Index of a plan, found {text:?}")))?;
        if ops.is_empty() || !ops.iter().all(TxnOp::is_config) {
            return Err(invalid("a transaction of Config operations"));
        }

        let mark =
            if is_about_mark { Some(mark(call).ok_or_else(|| invalid("the parameter mark too"))?) } else { None };
        conditions.push(TxnOp::Config(ConfigOp::Unchanged { since, mark: mark.map(str::to_owned) }));
    }
    Ok(conditions)
}
