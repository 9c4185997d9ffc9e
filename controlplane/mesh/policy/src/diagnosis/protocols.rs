//! The protocols of both sidecars and of the application.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use weft_mesh::effective;
use weft_model::catalog::ConfigKey;
use weft_model::config_entry::{Kind, Protocol};
use weft_model::discovery_chain::{Target, protocol};
use weft_model::intention::Rule;
use weft_state::Instance;

use super::fix::{Document, Field, quoted};
use super::{Case, placed};
use crate::diagnosis::report::Step;
use crate::observed::Sample;
use crate::patch::Patch;

fn in_config(config: &Map<String, Value>) -> Protocol {
    ConfigKey::Protocol.get(config).map_or(Protocol::Tcp, parse)
}

fn parse(value: &Value) -> Protocol {
    value.as_str().map_or(Protocol::Tcp, Protocol::parse)
}

fn defaults(target: &Target) -> Document<'_> {
    Document::Entry(Kind::ServiceDefaults, &target.service)
}

fn central(case: &Case<'_>, target: &Target) -> Protocol {
    Protocol::parse(&protocol(case.view, target.service.as_str()))
}

/// The field from which a sidecar has the protocol of the target's port.
fn source<'a>(case: &Case<'_>, target: &'a Target, sidecar: Option<&'a Instance>) -> Option<Field<'a>> {
    let default = sidecar.and_then(|one| one.service.value.ports.iter().find(|port| port.default));
    let port = default.filter(|_| target.port.is_empty()).map_or(&target.port, |port| &port.name);
    case.field(defaults(target), &format!("/PortProtocols/{port}"))
        .or_else(|| case.field(Document::Registration(sidecar?), "/Proxy/Config/protocol"))
        .or_else(|| case.field(defaults(target), "/Protocol"))
}

pub(super) fn of_sidecar(case: &Case<'_>, target: &Target, sidecar: Option<&Instance>) -> Protocol {
    source(case, target, sidecar).map_or_else(|| central(case, target), |field| parse(&field.value))
}

/// If the sidecars differ, TCP counts.
pub(super) fn of_target(case: &Case<'_>, target: &Target) -> Protocol {
    let lowest =
        case.sidecars(target).iter().map(|one| of_sidecar(case, target, Some(one))).min_by_key(|it| it.is_http());
    lowest.unwrap_or_else(|| of_sidecar(case, target, None))
}

/// The protocol that a field had before, or that applies without it.
fn former(case: &Case<'_>, target: &Target, field: &Field<'_>) -> Option<Protocol> {
    match field.document {
        Document::Entry(..) => case.former(field).as_ref().map(parse),
        Document::Registration(_) => Some(central(case, target)),
    }
}

fn declared(case: &Case<'_>, step: Step, target: &Target, field: Option<Field<'_>>, wanted: Protocol) -> Step {
    match field {
        Some(own @ Field { document: Document::Registration(_), .. }) if central(case, target) == wanted => {
            case.changed(step, &own, Value::Null)
        }
        Some(field) => case.changed(step, &field, wanted.as_str().into()),
        None => case.with_fix(step, defaults(target), &Patch::set("/Protocol", wanted.as_str())),
    }
}

/// Adds the command that gives a TCP target an HTTP protocol.
pub(super) fn to_http(case: &Case<'_>, step: Step, target: &Target) -> Step {
    let sidecars = case.sidecars(target);
    let field = source(case, target, sidecars.iter().find(|one| !of_sidecar(case, target, Some(one)).is_http()));
    let wanted = field.as_ref().and_then(|field| former(case, target, field)).filter(|it| it.is_http());
    declared(case, step, target, field, wanted.unwrap_or(Protocol::Http))
}

/// Adds the command for an application that does not speak the protocol of its sidecar.
pub(super) fn corrected(case: &Case<'_>, step: Step, target: &Target, sidecar: &Instance) -> Step {
    let own = of_sidecar(case, target, Some(sidecar));
    let field = source(case, target, Some(sidecar));
    let former = field.as_ref().and_then(|field| former(case, target, field));
    let wanted = match (own, former) {
        (Protocol::Http, Some(wanted @ (Protocol::Http2 | Protocol::Grpc))) => wanted,
        (Protocol::Http2 | Protocol::Grpc, former) if former != Some(Protocol::Tcp) || needs_http(case, target) => {
            Protocol::Http
        }
        _ if !needs_http(case, target) => Protocol::Tcp,
        _ => Protocol::Http2,
    };
    let advice = match wanted {
        Protocol::Tcp => "Declare the protocol that it speaks, without TLS, or else tcp, which carries any.".to_owned(),
        Protocol::Http | Protocol::Http2 | Protocol::Grpc => {
            format!("Declare the protocol that it speaks, without TLS. That is probably {}.", wanted.as_str())
        }
    };
    declared(case, step.advising(&advice), target, field, wanted)
}

/// Whether a target has restrictions or routes that TCP would lose.
fn needs_http(case: &Case<'_>, Target { service, .. }: &Target) -> bool {
    let own = case.view.service_defaults(service.as_str()).unwrap_or_default();
    let intentions = case.view.stored_intentions_to(service);
    own.ext_authz.is_some()
        || own.rate_limits.is_some()
        || case
            .view
            .connect_instances(service)
            .iter()
            .any(|one| !effective::proxy(case.view, &one.service.value).envoy_extensions.is_empty())
        || [Kind::ServiceRouter, Kind::ServiceSplitter]
            .iter()
            .any(|kind| case.view.config_entry(*kind, service.as_str()).is_some())
        || intentions.iter().any(|one| one.jwt.is_some() || matches!(one.rule, Rule::Permissions(_)))
}

/// Two sidecars with different protocols. Some pairs carry calls nevertheless.
pub(super) fn mismatch(case: &Case<'_>, target: &Target) -> Option<Step> {
    let callers = case.callers();
    let sidecars = case.sidecars(target);
    let theirs: std::collections::BTreeMap<_, _> =
        sidecars.iter().map(|one| (of_sidecar(case, target, Some(one)), one)).collect();
    callers.iter().filter(|one| case.sees(one)).find_map(|caller| {
        let registered = case.upstream(caller).and_then(|(at, _)| {
            Some(in_config(&effective::proxy(case.view, &caller.service.value).upstreams.get(at)?.config))
        });
        let own = registered.or_else(|| case.upstream_setting(caller, "Protocol").map(|field| parse(&field.value)));
        let own = own.unwrap_or_else(|| of_sidecar(case, target, None));
        let (other, sidecar) = theirs.iter().find(|(other, _)| **other != own)?;
        let message = format!(
            "The protocols differ: {} uses {} for {}, but {} uses {}",
            placed(caller),
            own.as_str(),
            case.question.to,
            placed(sidecar),
            other.as_str()
        );
        let step = Step::failed("protocol-mismatch", message, "Give both the same protocol.");
        Some(match case.upstream_setting(caller, "Protocol").filter(|_| own != of_sidecar(case, target, None)) {
            Some(field) => case.changed(step, &field, other.as_str().into()),
            None if !own.is_http() && needs_http(case, target) => declared(case, step, target, None, *other),
            None => declared(case, step, target, source(case, target, Some(sidecar)), own),
        })
    })
}

/// The protocols that the callers have detected in their connections to a target.
pub(super) fn detected(case: &Case<'_>, target: &Target) -> Option<Step> {
    let all: BTreeSet<_> = case.sent(target).iter().flat_map(|one| one.cluster.detected.iter().copied()).collect();
    let names = Vec::from_iter(all.iter().map(|one| one.as_str())).join(" and ");
    let is_undeclared = effective::declared_protocol(case.view, &target.service, &target.port).is_none();
    let message = format!(
        "{} declares no protocol; the sidecar of {} has detected {names}",
        case.name(target),
        case.question.from
    );
    (is_undeclared && !all.is_empty()).then(|| Step::note(message))
}

/// The failures of requests that only the caller's proxy sees, because the called sidecar passes bytes.
pub(super) fn detected_errors(case: &Case<'_>, target: &Target, sample: &Sample) -> Option<Step> {
    let counts = &sample.counts;
    let name = case.name(target);
    let of_mesh = counts.connect_failures | counts.without_endpoint | counts.overflows;
    (counts.requests > 0 && of_mesh == 0 && case.is_local(target) && !of_target(case, target).is_http())
        .then_some(())?;
    let closed = counts.unanswered.saturating_add(counts.resets);
    if counts.is_many(closed) {
        let message =
            format!("The application of {name} closes connections without a response ({})", sample.share(closed));
        return Some(Step::failed("application-resets", message, "Its log may show a crash."));
    }
    let kinds = [
        ("a status of 5xx", counts.server_errors),
        ("a gRPC error", counts.grpc_errors),
        ("a status of 4xx", counts.client_errors),
    ];
    let (kind, count) = kinds.into_iter().find(|(_, count)| counts.is_many(*count))?;
    let message = format!("The application of {name} itself answers with {kind} ({})", sample.share(count));
    let tap = format!("\"weft tap {}\" shows them", quoted(target.service.as_str()));
    Some(Step::failed(
        "application-errors",
        message,
        format!("The mesh delivers the requests: {tap}. Read the log of the application."),
    ))
}
