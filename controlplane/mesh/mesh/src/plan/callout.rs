//! Callouts: the services that a proxy calls on its own behalf, such as authorization services and log collectors.

use weft_model::catalog::{Service, ServiceKind, Upstream};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::Target;
use weft_state::StateView;

use super::{ClusterId, Plan, isolation, outbound, peers, remote_targets};
use crate::bridges::Bridges;
use crate::opaque::Opaque;
use crate::{Mesh, effective};

/// A service that a filter of a proxy needs to call.
pub(super) struct CalloutRequest<'a> {
    pub(super) proxy: &'a Service,
    pub(super) service: &'a str,
    pub(super) protocol: CalloutProtocol,
    /// The subject of notices.
    pub(super) about: &'a str,
    /// What happens to requests while the service cannot be called. It follows "all requests are" in notices.
    pub(super) effect: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CalloutProtocol {
    /// The protocol of the service, or HTTP/1.1 if that is `tcp`.
    Any,
    /// gRPC, even if the service has the protocol `tcp` or `http2`.
    Grpc,
}

/// How a proxy reaches the service of a callout.
pub(super) struct Callout {
    pub(super) cluster: ClusterId,
    pub(super) is_grpc: bool,
    /// Whether the proxy has the cluster.
    pub(super) is_planned: bool,
}

impl Callout {
    /// The name of the cluster. Without a CA, the proxy gets no resources that could use it.
    pub(super) fn cluster_name(&self, view: &StateView<'_>) -> String {
        self.cluster.name(view.trust_domain().unwrap_or_default())
    }
}

/// Adds the cluster of a callout to the plan. If the service cannot be called, a notice explains the effect on
/// requests.
pub(super) fn add(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, request: &CalloutRequest<'_>) -> Callout {
    let upstream = effective::unregistered_upstream(view, request.proxy, &request.service.into(), "");
    match add_cluster(plan, mesh, view, request, &upstream) {
        Ok(callout) => callout,
        Err(reason) => {
            plan.notice(request.about, format!("{reason}; all requests are {}", request.effect));

            // Name a cluster that the proxy does not have, which it treats as a failure of the service.
            let datacenter = mesh.scope().datacenter.clone();
            let target = Target { service: upstream.destination_name, datacenter, ..Target::default() }.named_in(view);
            Callout { cluster: ClusterId::plain(target), is_grpc: false, is_planned: false }
        }
    }
}

/// Adds the clusters of a service that the proxy itself calls, such as an authorization service or a log collector.
/// Adds a notice if neither it nor a failover target has a healthy instance.
fn add_cluster(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    request: &CalloutRequest<'_>,
    upstream: &Upstream,
) -> Result<Callout, String> {
    let CalloutRequest { proxy, service, protocol, about, effect } = *request;
    let mut policy = outbound::policy(&Opaque::new(about, [&upstream.config]), &mut plan.notices);
    if protocol == CalloutProtocol::Grpc && policy.protocol != Protocol::Http {
        policy.protocol = Protocol::Grpc;
    } else if !policy.protocol.is_http() {
        policy.protocol = Protocol::Http;
    }
    // These gateways use the ordinary cluster names for the calls that they forward, so force a digest prefix.
    policy.is_customized = matches!(proxy.kind, ServiceKind::TerminatingGateway | ServiceKind::MeshGateway);

    // A filter names one cluster, so the service's resolver applies, but not its router or splitter.
    let chain = mesh.chain(view, &upstream.destination_name);
    let routing = chain.value.resolved.clone()?;
    let routing = outbound::check_remote_targets(routing, mesh, view, about, &mut plan.notices)?;

    // Follow the redirects of peers, then apply namespace isolation, which removes the endpoints of denied targets. In
    // both calls, `false` is `is_http`.
    let routing = peers::routed(mesh, view, (routing, false), about, &mut Vec::new());
    let (routing, _) = isolation::visible(plan, mesh, view, about, routing, false);

    policy.remote = remote_targets::targets(mesh, view, &plan.registration, upstream, &routing);
    let (customization, parts) = policy.clusters(about, &routing, plan, view);
    plan.parts.extend(parts);

    let (target, destination) = routing.targets.first_key_value().ok_or("the service has no target")?;
    let failover = destination.failover.iter().map(|(target, _)| target);
    let has_endpoints = std::iter::once(target).chain(failover).any(|target| {
        let mode = policy.remote.get(target).map(|remote| remote.gateway).unwrap_or_default();
        let bridges = if plan.registration.is_container() { Bridges::of(view, &plan.proxy) } else { None };
        !mesh.endpoints_through(view, target, mode).value.seen_from(bridges.as_ref()).is_empty()
    });
    if !has_endpoints {
        plan.notice(about, format!("{service} has no healthy instance; all requests are {effect}"));
    }

    let cluster = ClusterId { customization, ..ClusterId::plain(target.clone()) };
    Ok(Callout { cluster, is_grpc: policy.protocol == Protocol::Grpc, is_planned: true })
}
