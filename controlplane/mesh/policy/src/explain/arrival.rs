//! The end of a call, which only the datacenter of its target knows: the registrations there can differ in protocol and
//! filters, and its copy of the intentions can be older.

use weft_mesh::Mesh;
use weft_mesh::call::{CallView, Caller, Decision};
use weft_mesh::endpoints::{self, InstanceCount};
use weft_mesh::request::Request;
use weft_model::ServiceName;
use weft_model::discovery_chain::Target;

use super::Obstacle;
use super::obstacles::Filters;
use super::outage::Outage;

/// A call after the routes of its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedCall {
    pub target: Target,
    /// The request as the target receives it; `None`: all calls.
    pub request: Option<Request>,
}

/// What happens to a call in the datacenter of its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arrival {
    pub count: InstanceCount,
    /// The instances behind the terminating gateways, if `count` counts such gateways.
    pub terminated: Option<InstanceCount>,
    pub outage: Option<Outage>,
    /// `None` if the decision depends on the request.
    pub decision: Option<Decision>,
    pub obstacle: Option<Obstacle>,
}

/// Explains a call whose target is in this datacenter. No route applies to it again.
#[must_use]
pub fn arrival(mesh: &Mesh, calls: &CallView<'_>, from: &ServiceName, call: &RoutedCall) -> Arrival {
    let view = calls.router.view;
    let target = &call.target;
    let guard = calls.guard(&target.service);
    let filters = Filters::of(mesh, view, &guard, &target.port);
    let (request, obstacle) = filters.receive(call.request.as_ref());
    let count = endpoints::count(view, &mesh.scope().datacenter, target);
    let terminated = endpoints::terminated(view, target);
    Arrival {
        count,
        terminated,
        outage: Outage::at_end(target, count, terminated),
        decision: guard.decision(&Caller::own(from), &target.port, request.as_ref()),
        obstacle,
    }
}
