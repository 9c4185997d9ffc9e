//! Finds the upstream through which a caller makes the explained call.

use std::collections::BTreeSet;

use weft_mesh::call::{Basis, Call, CallView, Caller, Lookup, Ports, UpstreamSettings};
use weft_mesh::effective::{self, protocol_in};
use weft_mesh::mesh_gateways::GatewayMode;
use weft_mesh::{Mesh, peers};
use weft_model::Datacenter;
use weft_model::catalog::{DestinationType, Service, ServiceKind, Upstream};
use weft_model::config_entry::Protocol;
use weft_model::replication::Origin;
use weft_state::StateView;

use super::{Question, UpstreamCount};

/// The call that the sidecars of the caller make, with their settings.
pub(super) struct UpstreamCall {
    pub(super) call: Call,
    pub(super) protocol: Protocol,
    pub(super) gateway: Option<GatewayMode>,
    /// The other ports that the sidecars can call.
    pub(super) other_ports: BTreeSet<String>,
}

impl UpstreamCall {
    /// The call of a service at a cluster peer, whose registrations are not known here.
    pub(super) fn of_peer(calls: &CallView<'_>, question: Question<'_>) -> Self {
        let Question { from, peer, to, port, .. } = question;
        let call = Call {
            upstream: Some(UpstreamSettings { protocol: None, lookup: Lookup::Chain(Datacenter::default()) }),
            ..Caller { peer: peer.to_owned(), service: from.clone() }.calling(to, port.unwrap_or_default())
        };
        Self { protocol: calls.router.protocol(&call), call, gateway: None, other_ports: BTreeSet::new() }
    }

    fn through(
        question: Question<'_>,
        upstream: Upstream,
        gateway: Option<GatewayMode>,
        other_ports: BTreeSet<String>,
    ) -> Self {
        let Question { from, to, .. } = question;
        let protocol = protocol_in(&upstream.config);
        let lookup = if upstream.destination_peer.is_empty() {
            Lookup::Chain(upstream.datacenter)
        } else {
            Lookup::Peer(upstream.destination_peer)
        };

        let call = Call {
            upstream: Some(UpstreamSettings { protocol: Some(protocol), lookup }),
            ..Caller::own(from).calling(to, &upstream.destination_port)
        };
        Self { call, protocol, gateway, other_ports }
    }
}

/// Counts the proxies of the caller, and describes the call with the settings of the first one that can make it.
///
/// In the count, `sidecars` includes API and ingress gateways, and `configured` are the proxies that can make the call.
pub(super) fn of_local_caller(
    mesh: &Mesh,
    view: &StateView<'_>,
    question: Question<'_>,
) -> (UpstreamCount, UpstreamCall) {
    let Question { from, to, port, .. } = question;
    let local = &mesh.scope().datacenter;
    let mut count = UpstreamCount::default();
    let mut chosen = None;
    let mut ports = BTreeSet::new();

    // A gateway needs no registered upstream.
    for gateway in view.instances(from).into_iter().map(|instance| instance.service.value) {
        if matches!(gateway.kind, ServiceKind::ApiGateway | ServiceKind::IngressGateway) {
            count.sidecars += 1;
            count.configured += 1;
            let upstream = implicit_upstream(view, question, &gateway);
            chosen.get_or_insert((effective::chosen_gateway_mode(view, &gateway, &upstream), upstream));
        }
    }

    for instance in view.connect_instances(from) {
        let service = &instance.service.value;
        if service.kind != ServiceKind::ConnectProxy || service.proxy.is_none() {
            continue;
        }
        count.sidecars += 1;

        // A sidecar needs one unless it is transparent.
        let effective = effective::proxy(view, service);
        let matching: Vec<_> =
            effective.upstreams.iter().filter(|upstream| matches(question, local, upstream)).collect();
        let upstream = best_match(question, local, &matching, effective.is_transparent());
        if upstream.is_none() && !effective.is_transparent() {
            continue;
        }
        count.configured += 1;

        let in_cluster = matching.iter().filter(|upstream| upstream.destination_peer.is_empty());
        ports.extend(in_cluster.map(|upstream| upstream.destination_port.clone()));
        if effective.is_transparent() && port.is_none() {
            ports.extend(Ports::of(view, to, Basis::Entries).names().cloned());
        }
        if chosen.is_none() {
            let upstream = upstream.cloned().unwrap_or_else(|| implicit_upstream(view, question, service));
            chosen = Some((effective::chosen_gateway_mode(view, service, &upstream), upstream));
        }
    }

    // If no proxy can make the call, explain it for one with default settings.
    let (gateway, upstream) = chosen.unwrap_or_else(|| {
        let caller = Service { name: from.clone(), ..Service::default() };
        (None, implicit_upstream(view, question, &caller))
    });
    // If the question names no port, also return the other ports that the sidecars can call.
    ports.retain(|other| port.is_none() && *other != upstream.destination_port);
    (count, UpstreamCall::through(question, upstream, gateway, ports))
}

/// Whether an upstream leads to the service of the question, and to its place and port if it names them.
fn matches(question: Question<'_>, local: &Datacenter, upstream: &Upstream) -> bool {
    let Question { to, port, place, .. } = question;
    upstream.destination_type == DestinationType::Service
        && upstream.destination_name == *to
        && place.is_none_or(|place| *place == place_of(upstream, local))
        && port.is_none_or(|port| upstream.destination_port.eq_ignore_ascii_case(port))
}

/// Chooses among the matching upstreams of a sidecar. One in another datacenter or at a peer counts only if the sidecar
/// does not call the service locally, which a transparent sidecar always can.
fn best_match<'a>(
    question: Question<'_>,
    local: &Datacenter,
    matching: &[&'a Upstream],
    is_transparent: bool,
) -> Option<&'a Upstream> {
    let is_local = |upstream: &Upstream| place_of(upstream, local) == Origin::Datacenter(local.clone());
    let must_be_local = is_transparent && question.place.is_none();

    let usable = matching.iter().copied().filter(|upstream| !must_be_local || is_local(upstream));
    usable.min_by_key(|upstream| {
        let lacks_requests = question.request.is_some() && !protocol_in(&upstream.config).is_http();
        let is_at_peer = !upstream.destination_peer.is_empty();
        (is_at_peer, !is_local(upstream), lacks_requests, !upstream.destination_port.is_empty())
    })
}

fn place_of(upstream: &Upstream, local: &Datacenter) -> Origin {
    if !upstream.destination_peer.is_empty() {
        Origin::Peer(upstream.destination_peer.clone())
    } else if upstream.datacenter.is_empty() {
        Origin::Datacenter(local.clone())
    } else {
        Origin::Datacenter(upstream.datacenter.clone())
    }
}

/// The upstream that a caller gets from the config entries if its registration has none.
fn implicit_upstream(view: &StateView<'_>, question: Question<'_>, caller: &Service) -> Upstream {
    let Question { to, port, place, .. } = question;
    let mut upstream = effective::unregistered_upstream(view, caller, to, port.unwrap_or_default());
    match place {
        Some(Origin::Datacenter(name)) => upstream.datacenter = name.clone(),
        Some(Origin::Peer(name)) => {
            upstream.destination_peer = name.clone();
            let protocol = peers::protocol(view, &upstream).unwrap_or_default();
            upstream.config.insert("protocol".to_owned(), protocol.into());
        }
        None => {}
    }
    upstream
}
