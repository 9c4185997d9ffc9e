//! `/v1/weft/explain/network`: whether a caller without a proxy may connect to a service.

use std::num::NonZeroU16;

use weft_model::acl::AccessLevel;
use weft_model::config_entry::{NetworkRule, source_network};
use weft_policy::network_access;
use weft_state::StateView;

use super::question::{intentions, invalid, named};
use crate::access;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;

pub(crate) fn explain(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let to = named(call, "to")?;
    call.require(view.state(), &intentions(&to))?;
    call.require(view.state(), &access::service(&to, AccessLevel::Read))?;

    let network = source_network(call.query.text("from"))
        .map_err(|error| ApiError::bad_request(format!("from {error}")).field("from"))?;
    let connections = NetworkRule { network, port: port(call.query.text("port"))? };
    Ok(Answer::json(network_access::explain(view, &to, connections)))
}

fn port(text: &str) -> Result<Option<u16>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let port: NonZeroU16 = text.parse().map_err(|_| invalid("port", text, "expected a number from 1 to 65535"))?;
    Ok(Some(port.get()))
}
