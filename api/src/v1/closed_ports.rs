//! `/v1/weft/closed-ports`: the addresses at which the applications of transparent machines do not listen.

use weft_model::acl::AccessLevel;
use weft_state::StateView;

use crate::access;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;

/// Each transparent machine writes the whole list into its rules.
const LISTED_MAX: usize = 4096;

pub(crate) fn list(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let filter = call.acl_filter(view.state())?;
    let mut closed = weft_mesh::plan::closed_ports(&call.host.mesh, view);
    closed.retain(|_, service| filter.shows(&access::service(service, AccessLevel::Read)));

    let addresses: Vec<_> = closed.keys().take(LISTED_MAX).map(ToString::to_string).collect();
    Ok(Answer::json(addresses))
}
