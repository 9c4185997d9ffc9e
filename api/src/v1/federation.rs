//! `/v1/internal/federation-state`: the datacenters with their mesh gateways.

use std::collections::BTreeMap;

use weft_model::Datacenter;
use weft_model::catalog::ServiceKind;
use weft_model::replication::{Listing, Origin};
use weft_state::{Instance, StateView};

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::consistency::CONFIRMED;
use crate::wire::QueryMeta;
use crate::wire::federation::{FederationState, Gateways, WholeState};

/// Lists all datacenters.
pub(crate) fn states(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let all = all_gateways(call, view);
    let index = view.reads().index;
    let state = |(datacenter, gateways)| FederationState::new(datacenter, Gateways(gateways), index);
    Ok(Answer::json(all.into_iter().map(state).collect::<Vec<_>>()))
}

/// Returns one datacenter.
pub(crate) fn state(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name = call.path_name("Bad request: Missing datacenter name")?;
    let Some((datacenter, gateways)) = all_gateways(call, view).remove_entry(name) else {
        return Ok(Answer::missing());
    };
    let index = view.reads().index;
    let state = FederationState::new(datacenter, Gateways(gateways), index);
    Ok(Answer::json(WholeState { state, meta: QueryMeta::new(index, CONFIRMED, "") }))
}

/// Lists the mesh gateways that the token may read, by datacenter. A datacenter without any is omitted.
pub(crate) fn gateways(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let acl_filter = call.acl_filter(view.state())?;
    let readable = all_gateways(call, view).into_iter().filter_map(|(datacenter, mut gateways)| {
        acl_filter.instances(&mut gateways);
        (!gateways.is_empty()).then_some((datacenter, Gateways(gateways)))
    });
    Ok(Answer::json(readable.collect::<BTreeMap<_, _>>()))
}

/// The mesh gateways of this datacenter and of the others in its federation.
fn all_gateways(call: &ApiCall, view: &StateView<'_>) -> BTreeMap<Datacenter, Vec<Instance>> {
    let own = (call.host.agent.node.datacenter.clone(), view.instances_of(ServiceKind::MeshGateway));
    let others = view.datacenters();
    let members = others.values().filter(|other| other.is_member()).map(|other| {
        (other.name.clone(), view.imported(&Origin::Datacenter(other.name.clone()), &Listing::MeshGateways))
    });
    members.chain([own]).collect()
}
