//! Keeps the instances and routes of other namespaces from the proxy of a tenant, unless intentions allow its calls. The
//! tenant chooses the proxy's upstreams and their redirects, and can read all its resources.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::catalog::{Service, ServiceKind, as_flag};
use weft_model::config_entry::Backend;
use weft_model::discovery_chain::{Selection, Target};
use weft_model::settings::NAMESPACE_ISOLATION;
use weft_names::namespace::DEFAULT;
use weft_state::StateView;

use super::virtual_ports::is_absent;
use super::{Plan, denying_rule};
use crate::Mesh;
use crate::call::{Caller, Hidden};
use crate::names::RULE_HEADER;
use crate::routing::{Action, Respond, Route, Routing};

/// The key in the `Meta` of a proxy that isolates the proxy, with the value `true`.
pub const ISOLATED: &str = "weft-isolated";

/// The status with which an isolated proxy refuses a request.
pub const REFUSED: u32 = 403;

/// Whether the `Meta` of a proxy isolates it; `None` if the value there is invalid.
pub(crate) fn asks_for_isolation(proxy: &Service) -> Option<bool> {
    match proxy.meta.get(ISOLATED).map(String::as_str) {
        None | Some("") => Some(false),
        Some(written) => as_flag(&written.into()),
    }
}

fn is_isolated(proxy: &Service, view: &StateView<'_>) -> bool {
    // An invalid value that is already stored must not turn the isolation off.
    if asks_for_isolation(proxy).unwrap_or(true) {
        return true;
    }
    !proxy.kind.is_gateway() && view.resolve(&NAMESPACE_ISOLATION).value
}

/// Whether a proxy is isolated, and a service is in a namespace whose endpoints it may not get.
pub(super) fn may_hide(proxy: &Service, view: &StateView<'_>, to: &ServiceName) -> bool {
    proxy.proxy_identity().is_some_and(|caller| is_foreign(caller, to)) && is_isolated(proxy, view)
}

fn is_foreign(caller: &ServiceName, to: &ServiceName) -> bool {
    ![DEFAULT, caller.namespace()].contains(&to.namespace())
}

/// Whether an isolated proxy of `caller` gets the endpoints of a target only while intentions allow its calls.
#[must_use]
pub fn can_be_hidden(caller: &ServiceName, to: &Target) -> bool {
    to.is_guarded() && is_foreign(caller, &to.service)
}

/// Whether an isolated proxy of `caller` does not get the endpoints of a target.
fn is_hidden(mesh: &Mesh, view: &StateView<'_>, caller: &ServiceName, to: &Target) -> bool {
    can_be_hidden(caller, to)
        && !is_absent(view, to)
        && !crate::authz::may_call(view, mesh.default_policy(view), caller, &to.service)
}

/// Tells for a target which proxies of a caller are isolated, and therefore do not get its endpoints. The proxies are read
/// at most once.
pub fn hidden_from(mesh: &Mesh, view: &StateView<'_>, caller: &Caller) -> impl Fn(&Target) -> Hidden {
    let isolated = LazyCell::new(move || isolated_proxies(view, &caller.service));
    move |to| {
        if caller.peer.is_empty() && is_hidden(mesh, view, &caller.service, to) { *isolated } else { Hidden::FromNone }
    }
}

/// Which proxies of a service are isolated. A service without proxies counts as one with a sidecar.
fn isolated_proxies(view: &StateView<'_>, service: &ServiceName) -> Hidden {
    let mut proxies = view.connect_instances(service);
    proxies.retain(|proxy| proxy.service.value.kind == ServiceKind::ConnectProxy);
    proxies.extend(view.instances(service).into_iter().filter(|proxy| proxy.service.value.kind.is_gateway()));
    match proxies.iter().filter(|proxy| is_isolated(&proxy.service.value, view)).count() {
        0 if proxies.is_empty() && is_isolated(&Service::default(), view) => Hidden::FromAll,
        0 => Hidden::FromNone,
        isolated if isolated < proxies.len() => Hidden::FromSome,
        _ => Hidden::FromAll,
    }
}

/// The service for which an isolated sidecar refuses all requests, also those that a route would answer. There is one
/// only if all targets are hidden.
#[must_use]
pub fn closed_service<'r>(routing: &'r Routing, is_hidden: &dyn Fn(&Target) -> bool) -> Option<&'r ServiceName> {
    let first = routing.targets.keys().next()?;
    routing.targets.keys().all(is_hidden).then_some(&first.service)
}

/// Applies namespace isolation, if it is on for this proxy. A target is hidden if it is outside the caller's namespace
/// and `default`, and intentions deny calls to it. The proxy gets no endpoints for it, and HTTP routes that lead only
/// to hidden targets refuse their requests. If all targets are hidden, also returns the name of the denying rule.
pub(super) fn visible(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    routing: Arc<Routing>,
    is_http: bool,
) -> (Arc<Routing>, Option<Arc<str>>) {
    if !routing.all_targets().any(|to| is_foreign(&plan.service, &to.service)) || !is_isolated(&plan.registration, view)
    {
        return (routing, None);
    }
    let caller = plan.service.clone();
    let hidden: BTreeSet<_> = routing.all_targets().filter(|to| is_hidden(mesh, view, &caller, to)).cloned().collect();
    if hidden.is_empty() {
        return (routing, None);
    }

    // Failover skips hidden targets. A hidden target has no endpoints, so it would itself fail over although its
    // service is healthy.
    let mut routing = Arc::unwrap_or_clone(routing);
    for (target, destination) in &mut routing.targets {
        if hidden.contains(target) {
            destination.failover.clear();
        } else {
            destination.failover.retain(|(standby, _)| !hidden.contains(standby));
        }
    }

    let closed = closed_service(&routing, &|target| hidden.contains(target)).cloned();
    if let Some(service) = &closed {
        plan.notice(about, format!("no intention allows calls to {service}, so the proxy refuses them itself"));
    }
    if is_http {
        refuse_requests(&mut routing.routes, &hidden, closed.as_ref(), |to| refusal(mesh, view, &caller, to));
    }

    let routing =
        routing.with_targets(|to| if hidden.contains(to) { without_endpoints(mesh, view, to) } else { to.clone() });
    (Arc::new(routing), closed.and_then(|to| denying_rule(mesh, view, &caller, &to)))
}

/// Makes the routes that lead only to `hidden` targets, which an isolated proxy may not call, refuse their requests,
/// and drops the routes that the proxy does not need. `closed` names a service if all targets are hidden; redirects and
/// direct responses are then refused too.
fn refuse_requests(
    routes: &mut Vec<Route>,
    hidden: &BTreeSet<Target>,
    closed: Option<&ServiceName>,
    refusal: impl Fn(&ServiceName) -> Action,
) {
    let denied = |route: &Route| match &route.action {
        Action::Forward(to) if to.legs.iter().all(|leg| hidden.contains(&leg.target)) => {
            to.legs.first().map(|leg| leg.target.service.clone())
        }
        Action::Forward(_) | Action::Redirect(_) | Action::Respond(_) => closed.cloned(),
    };

    // The last route is the catch-all. A route for this caller can be an earlier catch-all, which makes all routes
    // after it unreachable.
    let takes_all = |route: &Route| routes.last().is_some_and(|last| last.criteria == route.criteria);
    let Some(last) = routes.iter().position(takes_all) else { return };
    routes.truncate(last + 1);

    // Of the refusing routes at the end, the last one is enough.
    let first_denied = routes.iter().rposition(|route| denied(route).is_none()).map_or(0, |open| open + 1);
    routes.drain(first_denied.min(last)..last);

    for route in routes {
        if let Some(service) = denied(route) {
            route.name = String::new();
            route.action = refusal(&service);
        }
    }
}

/// The reply that the sidecar of the called service would give.
fn refusal(mesh: &Mesh, view: &StateView<'_>, from: &ServiceName, to: &ServiceName) -> Action {
    let rule = denying_rule(mesh, view, from, to).map(|rule| (RULE_HEADER.to_owned(), rule.replace('%', "%%")));
    Action::Respond(Respond { status: REFUSED, body: "RBAC: access denied".to_owned(), headers: Vec::from_iter(rule) })
}

fn without_endpoints(mesh: &Mesh, view: &StateView<'_>, target: &Target) -> Target {
    let selection = Some(Arc::new(Selection {
        pool: ISOLATED.to_owned(),
        backend: Backend::default(),
        client: None,
        has_standby: false,
    }));
    let service = target.service.clone();
    let datacenter = mesh.scope().datacenter.clone();
    Target { service, datacenter, selection, ..Target::default() }.named_in(view)
}
