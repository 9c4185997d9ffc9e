//! The protocols of both sidecars and of the application.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use weft_mesh::effective;
use weft_model::catalog::ConfigKey;
use weft_model::config_entry::{Kind, Protocol};
use weft_model::discovery_chain::{Target, protocol};
use weft_model::intention::Rule;
use weft_state::Instance;

use super::fix::{Document, Field, quoted};
use super::{Case, placed};
use crate::diagnosis::report::{Cause, Step};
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
    let default = sidecar.and_then(|sidecar| sidecar.service.value.ports.iter().find(|port| port.default));
    let port = match default {
        Some(default) if target.port.is_empty() => &default.name,
        _ => &target.port,
    };

    case.field(defaults(target), &format!("/PortProtocols/{port}"))
        .or_else(|| case.field(Document::Registration(sidecar?), "/Proxy/Config/protocol"))
        .or_else(|| case.field(defaults(target), "/Protocol"))
}

pub(super) fn of_sidecar(case: &Case<'_>, target: &Target, sidecar: Option<&Instance>) -> Protocol {
    source(case, target, sidecar).map_or_else(|| central(case, target), |field| parse(&field.value))
}

/// The protocol of a target's sidecars; TCP if any of them uses it.
pub(super) fn of_target(case: &Case<'_>, target: &Target) -> Protocol {
    let lowest = case
        .sidecars(target)
        .iter()
        .map(|sidecar| of_sidecar(case, target, Some(sidecar)))
        .min_by_key(|protocol| protocol.is_http());
    lowest.unwrap_or_else(|| of_sidecar(case, target, None))
}

/// The protocol that a field had before, or that applies without it.
fn former(case: &Case<'_>, target: &Target, field: &Field<'_>) -> Option<Protocol> {
    match field.document {
        Document::Entry(..) => case.former(field).as_ref().map(parse),
        Document::Registration(_) => Some(central(case, target)),
    }
}

/// Adds the command that declares the protocol `wanted`, in `field` or else in the `service-defaults`.
fn declared(case: &Case<'_>, step: Step, target: &Target, field: Option<Field<'_>>, wanted: Protocol) -> Step {
    match field {
        Some(registered @ Field { document: Document::Registration(_), .. }) if central(case, target) == wanted => {
            case.changed(step, &registered, Value::Null)
        }
        Some(field) => case.changed(step, &field, wanted.as_str().into()),
        None => case.with_fix(step, defaults(target), &Patch::set("/Protocol", wanted.as_str())),
    }
}

/// Adds the command that gives a TCP target an HTTP protocol.
pub(super) fn to_http(case: &Case<'_>, step: Step, target: &Target) -> Step {
    let sidecars = case.sidecars(target);
    let field =
        source(case, target, sidecars.iter().find(|sidecar| !of_sidecar(case, target, Some(sidecar)).is_http()));
    let wanted = field.as_ref().and_then(|field| former(case, target, field)).filter(|protocol| protocol.is_http());
    declared(case, step, target, field, wanted.unwrap_or(Protocol::Http))
}

/// Adds the command for an application that does not speak the protocol of its sidecar.
pub(super) fn corrected(case: &Case<'_>, step: Step, target: &Target, sidecar: &Instance) -> Step {
    let current = of_sidecar(case, target, Some(sidecar));
    let field = source(case, target, Some(sidecar));
    let former = field.as_ref().and_then(|field| former(case, target, field));

    // Guess what the application speaks, preferring the protocol that was declared before.
    let wanted = match (current, former) {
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
    let defaults = case.view.service_defaults(service.as_str()).unwrap_or_default();
    let intentions = case.view.stored_intentions_to(service);
    defaults.ext_authz.is_some()
        || defaults.rate_limits.is_some()
        || case
            .view
            .connect_instances(service)
            .iter()
            .any(|sidecar| !effective::proxy(case.view, &sidecar.service.value).envoy_extensions.is_empty())
        || [Kind::ServiceRouter, Kind::ServiceSplitter]
            .iter()
            .any(|kind| case.view.config_entry(*kind, service.as_str()).is_some())
        || intentions.iter().any(|intention| intention.jwt.is_some() || matches!(intention.rule, Rule::Permissions(_)))
}

/// Finds a calling and a called sidecar that use different protocols. Some such pairs still carry calls.
///
/// The step for the first such pair proposes a fix; `changed` and `declared` only attach its command.
pub(super) fn mismatch(case: &Case<'_>, target: &Target) -> Option<Step> {
    let callers = case.callers();
    let sidecars = case.sidecars(target);
    let sidecars_by_protocol: BTreeMap<_, _> =
        sidecars.iter().map(|sidecar| (of_sidecar(case, target, Some(sidecar)), sidecar)).collect();

    for caller in callers.iter().filter(|caller| case.sees(caller)) {
        let sent = of_caller(case, target, caller);
        let Some((&expected, &sidecar)) = sidecars_by_protocol.iter().find(|(protocol, _)| **protocol != sent) else {
            continue;
        };

        let message = format!(
            "The protocols differ: {} uses {} for {}, but {} uses {}",
            placed(caller),
            sent.as_str(),
            case.question.to,
            placed(sidecar),
            expected.as_str()
        );
        let step = Step::failed(Cause::ProtocolMismatch, message, "Give both the same protocol.");

        // Change the caller if its upstream deviates from the service's declared protocol.
        if let Some(field) = case.upstream_setting(caller, "Protocol")
            && sent != of_sidecar(case, target, None)
        {
            return Some(case.changed(step, &field, expected.as_str().into()));
        }
        // Never downgrade a sidecar to TCP if it would lose rules. Declare its protocol for all callers instead.
        if !sent.is_http() && needs_http(case, target) {
            return Some(declared(case, step, target, None, expected));
        }
        // Otherwise give the called sidecar the caller's protocol.
        return Some(declared(case, step, target, source(case, target, Some(sidecar)), sent));
    }
    None
}

/// The protocol with which a proxy of the caller calls a target.
fn of_caller(case: &Case<'_>, target: &Target, caller: &Instance) -> Protocol {
    if let Some((at, _)) = case.upstream(caller)
        && let Some(upstream) = effective::proxy(case.view, &caller.service.value).upstreams.get(at)
    {
        return in_config(&upstream.config);
    }

    match case.upstream_setting(caller, "Protocol") {
        Some(field) => parse(&field.value),
        None => of_sidecar(case, target, None),
    }
}

/// The protocols that the callers have detected in their connections to a target.
pub(super) fn detected(case: &Case<'_>, target: &Target) -> Option<Step> {
    let protocols: BTreeSet<_> =
        case.sent(target).iter().flat_map(|series| series.cluster.detected.iter().copied()).collect();
    let names = Vec::from_iter(protocols.iter().map(|protocol| protocol.as_str())).join(" and ");
    let is_undeclared = effective::declared_protocol(case.view, &target.service, &target.port).is_none();
    let message = format!(
        "{} declares no protocol; the sidecar of {} has detected {names}",
        case.name(target),
        case.question.from
    );
    (is_undeclared && !protocols.is_empty()).then(|| Step::note(message))
}

/// Blames the application of a TCP target for failed HTTP requests. Only the caller's proxy, which has detected HTTP,
/// sees these failures: the called sidecar just passes bytes.
pub(super) fn detected_errors(case: &Case<'_>, target: &Target, sample: &Sample) -> Option<Step> {
    let counts = &sample.counts;
    let name = case.name(target);
    let has_mesh_errors = counts.connect_failures > 0 || counts.without_endpoint > 0 || counts.overflows > 0;
    if counts.requests == 0 || has_mesh_errors || !case.is_local(target) || of_target(case, target).is_http() {
        return None;
    }

    let closed = counts.unanswered.saturating_add(counts.resets);
    if counts.is_many(closed) {
        let message =
            format!("The application of {name} closes connections without a response ({})", sample.share(closed));
        return Some(Step::failed(Cause::ApplicationResets, message, "Its log may show a crash."));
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
        Cause::ApplicationErrors,
        message,
        format!("The mesh delivers the requests: {tap}. Read the log of the application."),
    ))
}
