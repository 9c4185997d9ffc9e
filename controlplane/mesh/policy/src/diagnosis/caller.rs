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
use crate::diagnosis::report::{Outcome, Step};
use crate::explain::Question;
use crate::patch::Patch;

/// The first local port that is proposed for a new upstream.
const FIRST_PORT: u16 = 9191;

/// The upstream through which a service reaches another one for which it has no upstream.
pub fn called_name(mesh: &Mesh, view: &StateView<'_>, from: &ServiceName, to: &ServiceName) -> Option<ServiceName> {
    let sidecars = view.connect_instances(from);
    let mut names = sidecars.iter().flat_map(upstreams).map(|upstream| &upstream.destination_name);
    if names.clone().any(|name| name == to)
        || sidecars.iter().any(|one| effective::is_transparent(view, &one.service.value))
    {
        return None;
    }
    let leads = |name: &&ServiceName| {
        let chain = mesh.chain(view, name);
        chain.value.requests.iter().flat_map(|routing| routing.all_targets()).any(|target| target.service == *to)
    };
    names.find(leads).cloned()
}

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
        let is_native = case.view.instances(from).iter().any(|one| one.service.value.native);
        let native = is_native.then(|| Step::note(format!("{from} is Connect-native: it has no sidecar")));
        return vec![native.unwrap_or_else(|| instances::without_sidecar(case, from))];
    }
    let is_own = |resource: &str| resource.contains(&format!("{to}:")) || resource.contains("outbound_listener");
    let mut steps = instances::streams(case, from, &proxies, &is_own);
    if !proxies.iter().all(|one| case.is_away(one)) {
        // The call in question may come from another instance.
        steps.iter_mut().filter(|step| step.code == "proxy-away").for_each(|step| step.outcome = Outcome::Unknown);
    }
    let needs_upstream = |one: &&Instance| {
        let own = &one.service.value;
        own.kind == ServiceKind::ConnectProxy && !effective::is_transparent(case.view, own) && case.sees(one)
    };
    match proxies.iter().filter(needs_upstream).find(|one| case.upstream(one).is_none()) {
        Some(sidecar) => steps.push(without_upstream(case, sidecar, &proxies)),
        None => steps.extend(address(case).map(|address| Step::passed(format!("{from} calls {to} at {address}")))),
    }
    steps
}

/// The local address of the upstream.
pub(super) fn address(case: &Case<'_>) -> Option<String> {
    let proxies = case.callers();
    let (_, upstream) = proxies.iter().filter(|one| case.sees(one)).find_map(|one| case.upstream(one))?;
    match (upstream.local_bind_address.as_str(), upstream.local_bind_port) {
        (_, 0) => Some(upstream.local_bind_socket_path.clone()).filter(|path| !path.is_empty()),
        (host, port) => Some(instances::address(host, port)),
    }
}

fn upstreams(sidecar: &Instance) -> &[Upstream] {
    sidecar.service.value.proxy.as_ref().map_or(&[], |proxy| &proxy.upstreams)
}

fn without_upstream(case: &Case<'_>, sidecar: &Instance, replicas: &[Instance]) -> Step {
    let Question { to, port, place, .. } = case.question;
    let document = Document::Registration(sidecar);
    let with_port =
        port.filter(|port| !port.is_empty()).map(|port| format!(" with the port {port}")).unwrap_or_default();
    let lacks = format!("{} has no upstream {to}{with_port}", placed(sidecar));
    let is_unknown = |name: &ServiceName| {
        let kinds = [Kind::ServiceResolver, Kind::ServiceSplitter, Kind::ServiceRouter];
        case.reads(name)
            && case.is_unknown(name)
            && kinds.iter().all(|kind| case.view.entry_in_effect(*kind, name.as_str()).is_none())
    };
    if place.is_none() && is_unknown(to) {
        return instances::without_sidecar(case, to);
    }
    let is_misspelt = |upstream: &Upstream| {
        let name = &upstream.destination_name;
        let is_local = upstream.destination_peer.is_empty() && upstream.datacenter.is_empty();
        let is_near = spelling_hint(name.local(), [to.local()].into_iter()).is_some();
        upstream.destination_type == DestinationType::Service && is_local && is_near && is_unknown(name)
    };
    if let Some(at) = upstreams(sidecar).iter().position(is_misspelt) {
        let message =
            format!("{lacks}, but one for {}, which is not registered", upstreams(sidecar)[at].destination_name);
        let step = Step::failed("upstream-typo", message, format!("Did you mean {to}?"));
        return case.with_fix(
            step,
            document,
            &Patch::set(format!("/Proxy/Upstreams/{at}/DestinationName"), reference(case, to)),
        );
    }
    if upstreams(sidecar).iter().any(|upstream| upstream.destination_type != DestinationType::Service) {
        return Step::unknown(lacks, "Add one, unless a prepared query among its upstreams leads there.");
    }
    let of_replica = replicas.iter().filter_map(|one| Some(case.upstream(one)?.1.local_bind_port));
    let neighbours = case.view.node_services(&sidecar.node.value.name);
    let bound = neighbours.iter().flat_map(|one| &one.value.proxy).flat_map(|proxy| &proxy.upstreams);
    let ports = neighbours.iter().flat_map(|one| one.value.port_numbers());
    let used: Vec<_> = bound.map(|upstream| upstream.local_bind_port).chain(ports).chain([0]).collect();
    let local = of_replica.chain(FIRST_PORT..u16::MAX).find(|port| !used.contains(port)).unwrap_or(FIRST_PORT);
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
    case.with_fix(Step::failed("no-upstream", lacks, advice), document, &Patch::insert("/Proxy/Upstreams/-", upstream))
}

/// A name that means the same service in the documents of all namespaces.
pub(super) fn reference(case: &Case<'_>, name: &ServiceName) -> String {
    if case.view.state().uses_namespaces() { weft_names::namespace::explicit(name.as_str()) } else { name.to_string() }
}

/// What one proxy of the caller lacks for the call.
pub(super) fn resources(case: &Case<'_>) -> Option<Step> {
    let held = case.seen.resources.as_ref().filter(|held| held.connected)?;
    let registered = case.callers().iter().find_map(|one| Some(names::upstream(case.upstream(one)?.1)));
    let id = registered.unwrap_or_else(|| case.question.to.to_string());
    let omitted = held.omitted_upstreams.get(&id).map(|reason| proxy::omitted(&id, reason));
    let now = rfc3339(weft_model::Timestamp(case.seen.now.seconds() * 1_000_000_000));
    let wanted = held.upstreams.iter().filter(|upstream| upstream.id == id);
    // The clusters include those of routes that the call does not take.
    let of_upstream =
        wanted.flat_map(|one| proxy::resources(one, &held.resources)).filter(|it| it.code != "no-endpoint");
    let mut all =
        omitted.into_iter().chain([proxy::certificates(&held.resources, &Value::Null, &now)]).chain(of_upstream);
    all.find(|step| step.outcome == Outcome::Failed)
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
        let is_explained =
            |one: &Upstream| self.explanation.legs().any(|leg| leg.call.target.port == one.destination_port);
        wanted.min_by_key(|(_, one)| {
            (!one.destination_peer.is_empty(), place_of(one) != Origin::Datacenter(local.clone()), !is_explained(one))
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
            let all = self.view.service_defaults(from.as_str())?.upstream_config?.overrides;
            central(&format!("Overrides/{}", all.iter().position(|one| one.name == to.as_str())?))
        };
        self.upstream_field(sidecar, &format!("Config/{name}")).or_else(overriding).or_else(|| central("Defaults"))
    }
}
