//! Permissions for intentions.

use weft_model::acl::{AccessLevel, Permission};
use weft_state::StateView;

use crate::call::ApiCall;
use crate::error::ApiError;

fn need(name: &str, wanted: AccessLevel) -> Permission {
    Permission::Intention(name.to_owned(), wanted)
}

/// Reading an intention needs `intentions:read` for its source or its destination.
pub(super) fn read(call: &ApiCall, view: &StateView<'_>, [source, destination]: [&str; 2]) -> Result<(), ApiError> {
    if call.acl_filter(view.state())?.allows(&need(source, AccessLevel::Read)) {
        return Ok(());
    }
    call.require(view.state(), &need(destination, AccessLevel::Read))
}

/// Writing an intention needs `intentions:write` for its destination.
pub(super) fn write(call: &ApiCall, destination: &str) -> Result<(), ApiError> {
    call.require_now(&need(destination, AccessLevel::Write))
}
