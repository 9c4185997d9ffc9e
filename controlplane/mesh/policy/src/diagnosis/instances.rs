//! The instances of a target: whether they are registered and healthy, and whether their proxies run.

use serde_json::json;
use weft_mesh::endpoints;
use weft_model::catalog::ServiceKind;
use weft_model::discovery_chain::Target;
use weft_model::health::{Check, CheckStatus, SERF_HEALTH};
use weft_model::{ServiceName, rfc3339};
use weft_state::Instance;

use super::fix::{Document, quoted};
use super::{ACKNOWLEDGE_MAX, Case, evidence, placed, routes};
use crate::diagnosis::report::{Cause, Step, StepStatus};
use crate::explain::Leg;
use crate::observed::proxies::{ProxyRow, SyncState};
use crate::patch::Patch;

/// The number of characters of a check's output that are shown.
const OUTPUT_MAX: usize = 400;

/// The number of faulty proxies that are named.
const NAMED_MAX: usize = 3;

/// Checks that the target of a leg has instances that can take calls, wherever they run.
///
/// A leg is one branch of a route's traffic split. Its target is the one that gets the calls after failover.
pub(super) fn of_leg(case: &Case<'_>, leg: &Leg) -> Vec<Step> {
    let target = &leg.call.target;
    let name = case.name(&leg.call.target);
    let mut steps = Vec::new();
    if let Some((preferred, _)) = leg.targets.first()
        && preferred != target
        && case.shows(preferred)
    {
        steps.push(Step::note(format!("Calls fail over from {} to {name}", case.name(preferred))));
    }

    // A target in another datacenter is diagnosed there.
    let remote_diagnosis = case.seen.remote.iter().find(|(known, _)| known == target).map(|(_, diagnosis)| diagnosis);
    let remote_steps = match remote_diagnosis {
        Some(Ok(diagnosis)) => diagnosis.steps.as_slice(),
        Some(Err(_)) | None => &[],
    };
    let mut remote = remote_steps
        .iter()
        .map(|step| Step { message: format!("In {}: {}", target.datacenter, step.message), ..step.clone() });

    if let Some(outage) = &leg.outage {
        let step = Step::failed(Cause::Unreachable, format!("Calls to {name} fail: {}", outage.reason), &outage.advice);
        let remote_cause = remote.find(|step| step.outcome == StepStatus::Failed);
        if let Some(cause) = remote_cause
            && leg.lacks_instance()
        {
            steps.push(Step { message: format!("{}. {}", step.message, cause.message), ..cause });
        } else if case.is_local(target) || is_known_place(case, target) {
            steps.push(step);
        } else {
            // The datacenter is unknown, so look for a route change that avoids this target.
            steps.push(routes::rerouted(case, step, target));
        }
        // Keep the notes that follow the remote cause.
        steps.extend(remote.filter(|step| step.outcome == StepStatus::Note));
    } else if let Some(behind) = leg.terminated {
        let counted = format!("{} of {} instances of {name} are passing", behind.healthy, behind.all);
        steps.push(Step::passed(format!("{counted}, behind a terminating gateway")));
        steps.extend(remote.filter(|step| step.outcome != StepStatus::Passed));
    } else if !target.peer.is_empty() {
        steps.push(Step::passed(format!(
            "Peer {} exports {}, and has reported a healthy instance",
            target.peer, target.service
        )));
    } else if let Some(Err(why)) = remote_diagnosis {
        steps.push(Step::note(format!("The instances of {name} are not known: {why}")));
    } else if !case.is_local(target) {
        steps.extend(remote);
    } else if !target.is_plain() {
        // A local target in the mesh. Plain targets, whose endpoints have no sidecar, are not checked.
        steps.extend(check(case, target));
    }
    steps
}

fn is_known_place(case: &Case<'_>, target: &Target) -> bool {
    !target.peer.is_empty() || case.view.datacenters().get(&target.datacenter).is_some()
}

/// Checks that a target in this datacenter has healthy instances whose sidecars are connected.
pub(super) fn check(case: &Case<'_>, target: &Target) -> Vec<Step> {
    let name = case.name(target);
    let instances = endpoints::instances(case.view, None, target);
    if instances.is_empty() {
        return vec![without_instance(case, target)];
    }

    // An instance without a weight gets no calls. Explain one of these, preferably one that a command can fix.
    let count = endpoints::count(case.view, &target.datacenter, target);
    let healthy = count.healthy;
    let counted = format!("{healthy} of {} instances of {name} are passing", instances.len());
    let excluded = instances.iter().filter(|(instance, weight)| weight.is_none() && case.sees(instance));
    let cause = excluded
        .take(NAMED_MAX)
        .map(|(instance, _)| unhealthy(case, instance))
        .min_by_key(|step| step.commands.is_empty());
    let cause = cause.map(|cause| Step { message: format!("{counted}: {}", cause.message), ..cause });
    if let Some(called) = count.last_resort {
        // These sidecars cannot report without their agents, so the caller's reports decide.
        let remedy = format!(
            "The instances of {name} whose agent is silent get calls as a last resort ({called} of {})",
            count.all
        );
        return vec![Step::note(cause.map_or(counted, |cause| cause.message)), Step::note(remedy)];
    }
    if healthy == 0 {
        let advice = "\"weft lint\" shows unusable addresses. To see the checks, the token needs node:read.";
        return vec![cause.unwrap_or_else(|| Step::failed(Cause::Unhealthy, counted, advice))];
    }

    // While some instances are healthy, an unhealthy one is only worth a note.
    let mut steps = vec![cause.map_or_else(|| Step::passed(counted), |cause| Step::note(cause.message))];
    let called = instances.into_iter().filter_map(|(instance, weight)| weight.map(|_| instance));
    let proxies: Vec<_> = called.filter(|instance| instance.service.value.kind == ServiceKind::ConnectProxy).collect();
    let is_inbound = |resource: &str| resource.contains("public_listener") || resource.contains("local_app");
    steps.extend(streams(case, &target.service, &proxies, &is_inbound));
    steps
}

/// Why a target has no instances: its service has no sidecars, lacks the port, or has none in the subset.
fn without_instance(case: &Case<'_>, target: &Target) -> Step {
    let Target { service, port, .. } = target;
    let sidecars = case.view.connect_instances(service);
    let step = if sidecars.is_empty() {
        without_sidecar(case, service)
    } else if !port.is_empty() && sidecars.iter().all(|sidecar| sidecar.service.value.port_named(port).is_none()) {
        Step::failed(
            Cause::UnknownPort,
            format!("No instance of {service} has the port {port:?}"),
            "Register the port.",
        )
    } else {
        let message = format!("None of the {} instances of {service} belongs to {}", sidecars.len(), case.name(target));
        Step::failed(
            Cause::EmptySubset,
            message,
            "Start one whose sidecar has the tags or metadata that the service-resolver selects.",
        )
    };
    if step.has_cause(Cause::NoSidecar) { step } else { routes::rerouted(case, step, target) }
}

/// Why a service has no proxy in the catalog.
pub(super) fn without_sidecar(case: &Case<'_>, service: &ServiceName) -> Step {
    let instances = case.view.instances(service);
    let Some(instance) = instances.first() else {
        return not_registered(case, service);
    };
    if let Some(meant) = instance.service.value.proxy_identity().filter(|name| case.reads(name)) {
        return Step::failed(
            Cause::NoSidecar,
            format!("{service} is a proxy of {meant}"),
            "Name the service, not its proxy.",
        );
    }

    let step = Step::failed(
        Cause::NoSidecar,
        format!("{service} is registered without a sidecar"),
        "Register one, and start it.",
    );
    let step = case.with_fix(step, Document::Registration(instance), &Patch::set("/Connect/SidecarService", json!({})));
    if step.commands.is_empty() { step } else { started(case, step, instance, "sidecar-for") }
}

/// Reports an unknown service, and suggests one with the same name in another namespace, or with a similar name.
fn not_registered(case: &Case<'_>, service: &ServiceName) -> Step {
    let mut in_mesh = case.view.registered_services().filter_map(|registration| registration.proxy_identity());
    if let Some(other) = in_mesh.find(|name| name.local() == service.local() && *name != service && case.reads(name)) {
        let message = format!("{service} is not registered in {}: did you mean {other}?", case.mesh.scope().datacenter);
        let advice = "If so, give the upstream a destination_namespace. If not, register the service.";
        return Step::failed(Cause::NotRegistered, message, advice);
    }

    let hint = case.meant(service.as_str()).map(|name| format!(": did you mean {name}?")).unwrap_or_default();
    let message = format!("{service} is not registered in {}{hint}", case.mesh.scope().datacenter);
    let advice = "Register it with \"weft services register FILE\", with connect { sidecar_service {} } in the file.";
    Step::failed(Cause::NotRegistered, message, advice)
}

/// Adds the command that starts a proxy. `flag` is the flag that takes the ID of the instance.
fn started(case: &Case<'_>, step: Step, Instance { node, service, .. }: &Instance, flag: &str) -> Step {
    let id = service.value.id.as_str();
    let log = format!("{}.log", id.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-"));
    let command = format!("weft connect proxy {} --admin-bind 127.0.0.1:0 >>{log} 2>&1 &", case.argument(flag, id));
    step.run(Some(&node.value.name), command)
}

/// Checks the xDS streams of a service's proxies. `is_needed` tells whether the call needs a resource.
pub(super) fn streams(
    case: &Case<'_>,
    service: &ServiceName,
    proxies: &[Instance],
    is_needed: &dyn Fn(&str) -> bool,
) -> Vec<Step> {
    let mut faults: Vec<_> = proxies.iter().filter_map(|proxy| stream(case, proxy, is_needed)).collect();
    faults.sort_by_key(|step| step.outcome != StepStatus::Failed);
    faults.truncate(NAMED_MAX);

    if faults.is_empty() && !proxies.is_empty() {
        faults.push(Step::passed(format!(
            "{0} of {0} proxies of {service} are connected and have their configuration",
            proxies.len()
        )));
    }
    faults
}

/// The first problem with the xDS stream of a proxy; `None` if it is connected, up to date and reporting.
///
/// `is_needed` tells by its name whether the diagnosed call depends on an xDS resource that the proxy has rejected.
fn stream(case: &Case<'_>, proxy: &Instance, is_needed: &dyn Fn(&str) -> bool) -> Option<Step> {
    let row = match case.stream(proxy) {
        Some(row) if case.sees(proxy) => row,
        _ => return Some(Step::unknown("The token may not read some proxies".to_owned(), "It needs node:read.")),
    };
    let name = placed(proxy);

    if row.revoked {
        return Some(super::proxy::revoked(&name));
    }
    // Every server has answered, and none has a stream. The check of `Away` below covers missing answers.
    if case.is_away(proxy) {
        let advice = if proxy.service.value.meta.contains_key("pod-uid") {
            "It keeps its last configuration. Run \"weft k8s check\", and restart the pod if its token was deleted."
        } else {
            "Start it. If it runs, it keeps its last configuration, and its log says why it cannot connect."
        };
        let step = Step::failed(Cause::ProxyAway, format!("{name} is not connected to any server"), advice);
        // Suggest a command that starts the proxy, unless another system such as Kubernetes manages it.
        let is_managed = proxy.service.value.meta.contains_key("external-source");
        return Some(if is_managed { step } else { started(case, step, proxy, "proxy-id") });
    }
    if row.state.is(SyncState::Refused) {
        return Some(rejection(&name, row, is_needed));
    }
    if let Some(step) = super::proxy::certificate_fault(&name, row) {
        return Some(step);
    }

    let advice = "Its process is suspended, overloaded or cut off from its agent. Let it continue, or restart it.";
    if row.state.is(SyncState::Waiting) {
        let step = Step::failed(Cause::ProxyStalled, format!("{name} has not acknowledged its configuration"), advice);
        let is_late = row.since.as_ref().is_some_and(|since| *since < rfc3339(case.seen.now.minus(ACKNOWLEDGE_MAX)));
        return Some(Step { outcome: if is_late { StepStatus::Failed } else { StepStatus::Unknown }, ..step });
    }
    if row.state.is(SyncState::Away) {
        return Some(Step::unknown(format!("{name} has no stream on the servers that have answered"), "Ask again."));
    }

    let silence = evidence::silence(case, proxy)?.as_secs();
    Some(Step::failed(
        Cause::ProxyStalled,
        format!("{name} is connected, but has not reported for {silence} s"),
        advice,
    ))
}

/// Reports that a proxy has rejected its configuration. That is a certain cause only if the call needs the resource.
fn rejection(name: &str, row: &ProxyRow, is_needed: &dyn Fn(&str) -> bool) -> Step {
    let why = row.refusal.as_ref().map_or("the token may not read the reason", |refusal| refusal.message.trim());
    let message = format!("{name} has rejected its configuration: {why}");
    let advice = if why.contains("in use") {
        "Another process has the port. Stop that process and restart the proxy, or register another port.".to_owned()
    } else {
        format!("Correct the setting. \"weft proxy config {} --diff\" shows the resource.", quoted(row.id.as_str()))
    };

    let is_cause = row.refusal.as_ref().is_some_and(|refusal| is_needed(&refusal.resource) || is_needed(why));
    let step = Step::failed(Cause::ProxyRejects, message, advice);
    Step { outcome: if is_cause { StepStatus::Failed } else { StepStatus::Unknown }, ..step }
}

/// Why an instance gets no calls: maintenance, a proxy that does not run, or a failing check.
fn unhealthy(case: &Case<'_>, sidecar: &Instance) -> Step {
    let node = &sidecar.node.value.name;
    let registration = &sidecar.service.value;
    let Some(check) = worst_check(case, sidecar) else {
        return Step::failed(
            Cause::Unhealthy,
            format!("{} gets no calls", placed(sidecar)),
            "It has the weight 0, or only calls others.",
        );
    };
    let owner = if check.service_id.is_empty() {
        format!("the node {node}")
    } else {
        format!("{} on {node}", check.service_id)
    };

    if check.is_maintenance() {
        let mut command = "weft maint --disable".to_owned();
        if !check.service_id.is_empty() {
            command += &format!(" {}", case.argument("service", check.service_id.as_str()));
        }
        let message = format!("{owner} is in maintenance: {}", short(&check.notes));
        return Step::failed(Cause::Maintenance, message, "End it when the work is done.").run(Some(node), command);
    }

    // If the sidecar's own check fails, its xDS stream may tell why.
    let is_sidecar_check = check.service_id == registration.id;
    if is_sidecar_check
        && !registration.native
        && let Some(step) = stream(case, sidecar, &|_| true)
        && step.outcome == StepStatus::Failed
    {
        return step;
    }

    let advice = if check.id == SERF_HEALTH {
        "Start the agent of the node."
    } else if check.status == CheckStatus::Warning {
        "Make the check pass: with OnlyPassing or a weight of 0, a warning excludes the instance."
    } else if check.kind.as_str() == "ttl" {
        "The application has to report that it is healthy, within each TTL."
    } else if is_sidecar_check {
        "Compare the address of the check with that of the sidecar. If they agree, wait for its next run."
    } else {
        "Start or repair the application, or correct the check."
    };
    let message =
        format!("the check {:?} of {owner} is {}: {}", check.name, check.status.as_str(), short(&check.output));
    Step::failed(Cause::Check, message, advice)
}

/// The failing check that best explains the state of an instance, among those that the reader may see. Critical checks
/// rank first, then the agent's check, then maintenance. The application's checks rank before its sidecar's alias check.
fn worst_check(case: &Case<'_>, sidecar: &Instance) -> Option<std::sync::Arc<Check>> {
    let registration = &sidecar.service.value;
    let mut checks = match &registration.proxy {
        Some(proxy) => case.view.instance_checks(&sidecar.node.value.name, &proxy.destination_service_id),
        None => Vec::new(),
    };
    checks.extend(sidecar.checks.iter().cloned());

    let is_shown = |check: &Check| {
        check.service_id.is_empty() || check.service_id == registration.id || case.reads(&check.service_name)
    };
    let failing = checks
        .into_iter()
        .map(|check| check.value)
        .filter(|check| check.status != CheckStatus::Passing && is_shown(check));
    failing
        .min_by_key(|check| (check.status != CheckStatus::Critical, check.id != SERF_HEALTH, !check.is_maintenance()))
}

fn short(text: &str) -> String {
    if text.trim().is_empty() { "no output".to_owned() } else { text.trim().chars().take(OUTPUT_MAX).collect() }
}

/// A local address of a registration.
pub(super) fn address(host: &str, port: u16) -> String {
    match host {
        "" => format!("127.0.0.1:{port}"),
        _ if host.contains(':') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}
