//! The calling side: its registration, its proxies and their upstream.

use serde_json::{Value, json};
use weft_mesh::{Mesh, effective, names};
use weft_model::catalog::{DestinationType, ServiceKind, Upstream};
use weft_model::config_entry::Kind;
use weft_model::decode::spelling_hint;
use weft_model::replication::Origin;
use weft_model::{ServiceName, rfc3339};
use weft_state::{Instance, StateView};

use super::fix::{Document, Field};
use super::{Case, instances, placed, proxy};
use crate::diagnosis::report::{Cause, Step, StepStatus};
use crate::explain::Question;
use crate::patch::Patch;

/// The first local port that is proposed for a new upstream.
const FIRST_PORT: u16 = 9191;

/// The upstream through which a service reaches another one for which it has no upstream.
pub fn called_name(mesh: &Mesh, view: &StateView<'_>, from: &ServiceName, to: &ServiceName) -> Option<ServiceName> {
    let sidecars = view.connect_instances(from);
    let mut names = sidecars.iter().flat_map(upstreams).map(|upstream| &upstream.destination_name);
    if names.clone().any(|name| name == to)
        || sidecars.iter().any(|sidecar| effective::is_transparent(view, &sidecar.service.value))
    {
        return None;
    }

    let leads = |name: &&ServiceName| {
        let chain = mesh.chain(view, name);
        chain.value.requests.iter().flat_map(|routing| routing.all_targets()).any(|target| target.service == *to)
    };
    names.find(leads).cloned()
}

/// Checks that the caller has proxies, that they are connected, and that they have an upstream for the call.
///
/// A caller at a peer is not checked. `reads` and `sees` test the token's `service:read` and `node:read`.
pub(super) fn check(case: &Case<'_>) -> Vec<Step> {
    let Question { from, to, peer, .. } = case.question;
    let proxies = case.callers();
    if !peer.is_empty() {
        return Vec::new();
    }
    if !case.reads(from) {
        return vec![super::hidden_side(case, from)];
    }

    if proxies.is_empty() {
        if case.view.instances(from).iter().any(|instance| instance.service.value.native) {
            return vec![Step::note(format!("{from} is Connect-native: it has no sidecar"))];
        }
        return vec![instances::without_sidecar(case, from)];
    }

    // The names of the xDS resources that this call depends on.
    let is_needed = |resource: &str| resource.contains(&format!("{to}:")) || resource.contains("outbound_listener");
    let mut steps = instances::streams(case, from, &proxies, &is_needed);
    if !proxies.iter().all(|proxy| case.is_away(proxy) || case.stream(proxy).is_some_and(|row| row.revoked)) {
        // A disconnected or revoked proxy is not certainly the cause, because the call may come from another one.
        for step in steps.iter_mut().filter(|step| step.has_cause(Cause::ProxyAway) || step.has_cause(Cause::Revoked)) {
            step.outcome = StepStatus::Unknown;
        }
    }

    let lacks_upstream = |proxy: &&Instance| {
        let registration = &proxy.service.value;
        let needs_upstream =
            registration.kind == ServiceKind::ConnectProxy && !effective::is_transparent(case.view, registration);
        needs_upstream && case.sees(proxy) && case.upstream(proxy).is_none()
    };
    if let Some(sidecar) = proxies.iter().find(lacks_upstream) {
        steps.push(without_upstream(case, sidecar, &proxies));
    } else if let Some(address) = address(case) {
        steps.push(Step::passed(format!("{from} calls {to} at {address}")));
    }
    steps
}

/// The local address of the upstream.
pub(super) fn address(case: &Case<'_>) -> Option<String> {
    let proxies = case.callers();
    let (_, upstream) = proxies.iter().filter(|proxy| case.sees(proxy)).find_map(|proxy| case.upstream(proxy))?;
    match (upstream.local_bind_address.as_str(), upstream.local_bind_port) {
        (_, 0) => Some(upstream.local_bind_socket_path.clone()).filter(|path| !path.is_empty()),
        (host, port) => Some(instances::address(host, port)),
    }
}

fn upstreams(sidecar: &Instance) -> &[Upstream] {
    sidecar.service.value.proxy.as_ref().map_or(&[], |proxy| &proxy.upstreams)
}

/// Explains why a sidecar has no upstream for the call, and proposes to correct a misspelt one or to add one.
fn without_upstream(case: &Case<'_>, sidecar: &Instance, replicas: &[Instance]) -> Step {
    let Question { to, port, place, .. } = case.question;
    // An upstream would not help if the called local service has neither instances nor routes: report that instead.
    if place.is_none() && leads_nowhere(case, to) {
        return instances::without_sidecar(case, to);
    }

    let document = Document::Registration(sidecar);
    let with_port =
        port.filter(|port| !port.is_empty()).map(|port| format!(" with the port {port}")).unwrap_or_default();
    let lacks = format!("{} has no upstream {to}{with_port}", placed(sidecar));

    if let Some(at) = upstreams(sidecar).iter().position(|upstream| is_misspelt(case, upstream)) {
        let message =
            format!("{lacks}, but one for {}, which is not registered", upstreams(sidecar)[at].destination_name);
        let step = Step::failed(Cause::UpstreamTypo, message, format!("Did you mean {to}?"));
        let patch = Patch::set(format!("/Proxy/Upstreams/{at}/DestinationName"), reference(case, to));
        return case.with_fix(step, document, &patch);
    }
    if upstreams(sidecar).iter().any(|upstream| upstream.destination_type != DestinationType::Service) {
        return Step::unknown(lacks, "Add one, unless a prepared query among its upstreams leads there.");
    }

    let local = free_local_port(case, sidecar, replicas);
    let mut upstream = json!({"DestinationName": reference(case, to), "LocalBindPort": local});
    match place {
        Some(Origin::Datacenter(name)) => upstream["Datacenter"] = json!(name),
        Some(Origin::Peer(name)) => upstream["DestinationPeer"] = json!(name),
        None => {}
    }
    if let Some(port) = port {
        upstream["DestinationPort"] = port.into();
    }

    let advice = format!("Add it, and let the application call 127.0.0.1:{local}, or put in the port that it calls.");
    case.with_fix(
        Step::failed(Cause::NoUpstream, lacks, advice),
        document,
        &Patch::insert("/Proxy/Upstreams/-", upstream),
    )
}

/// Whether the reader can tell that a name has neither instances nor config entries that route its calls.
fn leads_nowhere(case: &Case<'_>, name: &ServiceName) -> bool {
    let kinds = [Kind::ServiceResolver, Kind::ServiceSplitter, Kind::ServiceRouter];
    case.reads(name)
        && case.is_unknown(name)
        && kinds.iter().all(|kind| case.view.entry_in_effect(*kind, name.as_str()).is_none())
}

/// Whether an upstream names an unknown local service that is spelt almost like the called one.
fn is_misspelt(case: &Case<'_>, upstream: &Upstream) -> bool {
    let name = &upstream.destination_name;
    let is_local = upstream.destination_peer.is_empty() && upstream.datacenter.is_empty();
    let is_near = spelling_hint(name.local(), [case.question.to.local()].into_iter()).is_some();
    upstream.destination_type == DestinationType::Service && is_local && is_near && leads_nowhere(case, name)
}

/// A port for a new upstream that no registration on the sidecar's node uses. A port that a replica uses for the same
/// upstream is preferred.
fn free_local_port(case: &Case<'_>, sidecar: &Instance, replicas: &[Instance]) -> u16 {
    let mut used = Vec::new();
    for neighbour in case.view.node_services(&sidecar.node.value.name) {
        used.extend(neighbour.value.port_numbers());
        if let Some(proxy) = &neighbour.value.proxy {
            used.extend(proxy.upstreams.iter().map(|upstream| upstream.local_bind_port));
        }
    }

    let preferred =
        replicas.iter().filter_map(|replica| case.upstream(replica)).map(|(_, upstream)| upstream.local_bind_port);
    preferred.chain(FIRST_PORT..u16::MAX).find(|port| *port != 0 && !used.contains(port)).unwrap_or(FIRST_PORT)
}

/// A name that means the same service in the documents of all namespaces.
pub(super) fn reference(case: &Case<'_>, name: &ServiceName) -> String {
    if case.view.state().uses_namespaces() { weft_names::namespace::explicit(name.as_str()) } else { name.to_string() }
}

/// What one proxy of the caller lacks for the call.
pub(super) fn resources(case: &Case<'_>) -> Option<Step> {
    let held = case.seen.resources.as_ref().filter(|held| held.connected)?;
    let registered = case.callers().iter().find_map(|sidecar| Some(names::upstream(case.upstream(sidecar)?.1)));
    let id = registered.unwrap_or_else(|| case.question.to.to_string());
    if let Some(reason) = held.omitted_upstreams.get(&id) {
        return Some(proxy::omitted(&id, reason));
    }

    let now = rfc3339(weft_model::Timestamp(case.seen.now.seconds() * 1_000_000_000));
    let certificates = proxy::certificates(&held.resources, &Value::Null, &now);
    if certificates.outcome == StepStatus::Failed {
        return Some(certificates);
    }

    // An empty cluster proves nothing, because it may belong to a route that the call does not take.
    let wanted = held.upstreams.iter().filter(|upstream| upstream.id == id);
    let mut steps = wanted.flat_map(|upstream| proxy::resources(upstream, &held.resources));
    steps.find(|step| step.outcome == StepStatus::Failed && !step.has_cause(Cause::NoEndpoint))
}

impl<'a> Case<'a> {
    /// The registered upstream of the call, and its position.
    pub(super) fn upstream<'b>(&self, sidecar: &'b Instance) -> Option<(usize, &'b Upstream)> {
        let Question { to, port, place, .. } = self.question;
        let local = &self.mesh.scope().datacenter;
        let place_of = |upstream: &Upstream| match upstream.destination_peer.as_str() {
            "" if upstream.datacenter.is_empty() => Origin::Datacenter(local.clone()),
            "" => Origin::Datacenter(upstream.datacenter.clone()),
            peer => Origin::Peer(peer.to_owned()),
        };

        let wanted = upstreams(sidecar).iter().enumerate().filter(|(_, upstream)| {
            upstream.destination_type == DestinationType::Service
                && upstream.destination_name == *to
                && place.is_none_or(|place| *place == place_of(upstream))
                && port.is_none_or(|port| upstream.destination_port.eq_ignore_ascii_case(port))
        });

        // Of several matches, prefer one in this cluster, then in this datacenter, then to the explained port.
        wanted.min_by_key(|(_, upstream)| {
            let is_at_peer = !upstream.destination_peer.is_empty();
            let is_remote = place_of(upstream) != Origin::Datacenter(local.clone());
            let is_explained = self.explanation.legs().any(|leg| leg.call.target.port == upstream.destination_port);
            (is_at_peer, is_remote, !is_explained)
        })
    }

    /// A field of that upstream.
    pub(super) fn upstream_field<'b>(&self, sidecar: &'b Instance, name: &str) -> Option<Field<'b>> {
        self.field(Document::Registration(sidecar), &format!("/Proxy/Upstreams/{}/{name}", self.upstream(sidecar)?.0))
    }

    /// The field from which the upstream has a setting.
    pub(super) fn upstream_setting(&self, sidecar: &'a Instance, name: &str) -> Option<Field<'a>> {
        let Question { from, to, .. } = self.question;
        let central = |place: &str| {
            self.field(Document::Entry(Kind::ServiceDefaults, from), &format!("/UpstreamConfig/{place}/{name}"))
        };
        let overriding = || {
            let overrides = self.view.service_defaults(from.as_str())?.upstream_config?.overrides;
            central(&format!("Overrides/{}", overrides.iter().position(|upstream| upstream.name == to.as_str())?))
        };
        self.upstream_field(sidecar, &format!("Config/{name}")).or_else(overriding).or_else(|| central("Defaults"))
    }
}
