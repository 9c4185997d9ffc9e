//! The instances of a target: whether they are registered and healthy, and whether their proxies run.

use serde_json::json;
use weft_mesh::endpoints;
use weft_model::catalog::ServiceKind;
use weft_model::discovery_chain::Target;
use weft_model::health::{Check, CheckStatus, NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};
use weft_model::{ServiceName, rfc3339};
use weft_state::Instance;

use super::fix::{Document, quoted};
use super::{ACKNOWLEDGE_MAX, Case, evidence, placed, routes};
use crate::diagnosis::report::{Outcome, Step};
use crate::explain::Leg;
use crate::observed::proxies::SyncState;
use crate::patch::Patch;

/// The number of characters of a check's output that are shown, and the number of proxies with a fault.
const OUTPUT_MAX: usize = 400;
const NAMED_MAX: usize = 3;

pub(super) fn of_leg(case: &Case<'_>, leg: &Leg) -> Vec<Step> {
    let target = &leg.call.target;
    let name = case.name(&leg.call.target);
    let skipped = leg.targets.first().filter(|(first, _)| first != target && case.shows(first));
    let failover = skipped.map(|(first, _)| Step::note(format!("Calls fail over from {} to {name}", case.name(first))));
    let mut steps = Vec::from_iter(failover);
    let told = case.seen.remote.iter().find(|(known, _)| known == target).map(|(_, told)| told);
    let remote = told.into_iter().flatten().flat_map(|diagnosis| &diagnosis.steps);
    let mut remote =
        remote.map(|step| Step { message: format!("In {}: {}", target.datacenter, step.message), ..step.clone() });
    if let Some(outage) = &leg.outage {
        let step = Step::failed("unreachable", format!("Calls to {name} fail: {}", outage.reason), &outage.advice);
        steps.push(match remote.find(|step| step.outcome == Outcome::Failed).filter(|_| leg.lacks_instance()) {
            Some(cause) => Step { message: format!("{}. {}", step.message, cause.message), ..cause },
            None if case.is_local(target) || is_known_place(case, target) => step,
            None => routes::rerouted(case, step, target),
        });
        steps.extend(remote.filter(|step| step.outcome == Outcome::Note));
    } else if let Some(behind) = leg.terminated {
        let counted = format!("{} of {} instances of {name} are passing", behind.healthy, behind.all);
        steps.push(Step::passed(format!("{counted}, behind a terminating gateway")));
        steps.extend(remote.filter(|step| step.outcome != Outcome::Passed));
    } else if !target.peer.is_empty() {
        steps.push(Step::passed(format!(
            "Peer {} exports {}, and has reported a healthy instance",
            target.peer, target.service
        )));
    } else if let Some(Err(why)) = told {
        steps.push(Step::note(format!("The instances of {name} are not known: {why}")));
    } else if !case.is_local(target) {
        steps.extend(remote);
    } else if !target.is_plain() {
        steps.extend(check(case, target));
    }
    steps
}

fn is_known_place(case: &Case<'_>, target: &Target) -> bool {
    !target.peer.is_empty() || case.view.datacenters().get(&target.datacenter).is_some()
}

/// Checks a target in this datacenter.
pub(super) fn check(case: &Case<'_>, target: &Target) -> Vec<Step> {
    let name = case.name(target);
    let all = endpoints::instances(case.view, None, target);
    if all.is_empty() {
        return vec![without_instance(case, target)];
    }
    let healthy = endpoints::count(case.view, &target.datacenter, target).healthy;
    let counted = format!("{healthy} of {} instances of {name} are passing", all.len());
    let sick = all.iter().filter(|(one, weight)| weight.is_none() && case.sees(one));
    let cause = sick.take(NAMED_MAX).map(|(one, _)| unhealthy(case, one)).min_by_key(|step| step.commands.is_empty());
    let cause = cause.map(|cause| Step { message: format!("{counted}: {}", cause.message), ..cause });
    if healthy == 0 {
        let advice = "\"weft lint\" shows unusable addresses. To see the checks, the token needs node:read.";
        return vec![cause.unwrap_or_else(|| Step::failed("unhealthy", counted, advice))];
    }
    let mut steps = vec![cause.map_or_else(|| Step::passed(counted), |cause| Step::note(cause.message))];
    let called = all.into_iter().filter_map(|(one, weight)| weight.map(|_| one));
    let proxies: Vec<_> = called.filter(|one| one.service.value.kind == ServiceKind::ConnectProxy).collect();
    let is_inbound = |resource: &str| resource.contains("public_listener") || resource.contains("local_app");
    steps.extend(streams(case, &target.service, &proxies, &is_inbound));
    steps
}

fn without_instance(case: &Case<'_>, target: &Target) -> Step {
    let Target { service, port, .. } = target;
    let sidecars = case.view.connect_instances(service);
    let step = if sidecars.is_empty() {
        without_sidecar(case, service)
    } else if !port.is_empty() && sidecars.iter().all(|one| one.service.value.port_named(port).is_none()) {
        Step::failed("unknown-port", format!("No instance of {service} has the port {port:?}"), "Register the port.")
    } else {
        let message = format!("None of the {} instances of {service} belongs to {}", sidecars.len(), case.name(target));
        Step::failed(
            "empty-subset",
            message,
            "Start one whose sidecar has the tags or metadata that the service-resolver selects.",
        )
    };
    if step.code == "no-sidecar" { step } else { routes::rerouted(case, step, target) }
}

/// Why a service has no proxy in the catalog.
pub(super) fn without_sidecar(case: &Case<'_>, service: &ServiceName) -> Step {
    let instances = case.view.instances(service);
    let Some(instance) = instances.first() else {
        let mut all = case.view.registered_services().filter_map(|one| one.proxy_identity());
        if let Some(other) = all.find(|name| name.local() == service.local() && *name != service && case.reads(name)) {
            let message =
                format!("{service} is not registered in {}: did you mean {other}?", case.mesh.scope().datacenter);
            let advice = "If so, give the upstream a destination_namespace. If not, register the service.";
            return Step::failed("not-registered", message, advice);
        }
        let hint = case.meant(service.as_str()).map(|name| format!(": did you mean {name}?")).unwrap_or_default();
        let message = format!("{service} is not registered in {}{hint}", case.mesh.scope().datacenter);
        let advice =
            "Register it with \"weft services register FILE\", with connect { sidecar_service {} } in the file.";
        return Step::failed("not-registered", message, advice);
    };
    if let Some(meant) = instance.service.value.proxy_identity().filter(|name| case.reads(name)) {
        return Step::failed(
            "no-sidecar",
            format!("{service} is a proxy of {meant}"),
            "Name the service, not its proxy.",
        );
    }
    let step =
        Step::failed("no-sidecar", format!("{service} is registered without a sidecar"), "Register one, and start it.");
    let step = case.with_fix(step, Document::Registration(instance), &Patch::set("/Connect/SidecarService", json!({})));
    if step.commands.is_empty() { step } else { started(case, step, instance, "sidecar-for") }
}

fn started(case: &Case<'_>, step: Step, Instance { node, service, .. }: &Instance, flag: &str) -> Step {
    let id = service.value.id.as_str();
    let log = format!("{}.log", id.replace(|one: char| !one.is_ascii_alphanumeric(), "-"));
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
    let mut faults: Vec<_> = proxies.iter().filter_map(|one| stream(case, one, is_needed)).collect();
    faults.sort_by_key(|step| step.outcome != Outcome::Failed);
    faults.truncate(NAMED_MAX);
    if faults.is_empty() && !proxies.is_empty() {
        faults.push(Step::passed(format!(
            "{0} of {0} proxies of {service} are connected and have their configuration",
            proxies.len()
        )));
    }
    faults
}

fn stream(case: &Case<'_>, proxy: &Instance, is_needed: &dyn Fn(&str) -> bool) -> Option<Step> {
    let Some(row) = case.stream(proxy).filter(|_| case.sees(proxy)) else {
        return Some(Step::unknown("The token may not read some proxies".to_owned(), "It needs node:read."));
    };
    let name = placed(proxy);
    if case.is_away(proxy) {
        let advice = "Start it. If it runs, it keeps its last configuration, and its log says why it cannot connect.";
        let step = Step::failed("proxy-away", format!("{name} is not connected to any server"), advice);
        let is_managed = proxy.service.value.meta.contains_key("external-source");
        return Some(if is_managed { step } else { started(case, step, proxy, "proxy-id") });
    }
    if row.state.is(SyncState::Refused) {
        let why = row.refusal.as_ref().map_or("the token may not read the reason", |refusal| refusal.message.trim());
        let message = format!("{name} has rejected its configuration: {why}");
        let advice = if why.contains("in use") {
            "Another process has the port. Stop that process and restart the proxy, or register another port."
                .to_owned()
        } else {
            format!("Correct the setting. \"weft proxy config {} --diff\" shows the resource.", quoted(row.id.as_str()))
        };
        let is_cause = row.refusal.as_ref().is_some_and(|refusal| is_needed(&refusal.resource) || is_needed(why));
        let step = Step::failed("proxy-rejects", message, advice);
        return Some(Step { outcome: if is_cause { Outcome::Failed } else { Outcome::Unknown }, ..step });
    }
    if let Some(step) = super::proxy::certificate_fault(&name, row) {
        return Some(step);
    }
    let advice = "Its process is suspended, overloaded or cut off from its agent. Let it continue, or restart it.";
    if row.state.is(SyncState::Waiting) {
        let step = Step::failed("proxy-stalled", format!("{name} has not acknowledged its configuration"), advice);
        let is_late = row.since.as_ref().is_some_and(|since| *since < rfc3339(case.seen.now.minus(ACKNOWLEDGE_MAX)));
        return Some(Step { outcome: if is_late { Outcome::Failed } else { Outcome::Unknown }, ..step });
    }
    if row.state.is(SyncState::Away) {
        return Some(Step::unknown(format!("{name} has no stream on the servers that have answered"), "Ask again."));
    }
    let silence = evidence::silence(case, proxy)?.as_secs();
    Some(Step::failed("proxy-stalled", format!("{name} is connected, but has not reported for {silence} s"), advice))
}

/// Why an instance gets no calls. The checks of the application come before the alias check of its sidecar.
fn unhealthy(case: &Case<'_>, sidecar: &Instance) -> Step {
    let node = &sidecar.node.value.name;
    let own = &sidecar.service.value;
    let of_application =
        own.proxy.iter().flat_map(|proxy| case.view.instance_checks(node, &proxy.destination_service_id));
    let checks: Vec<_> = of_application.chain(sidecar.checks.iter().cloned()).map(|check| check.value).collect();
    let is_maintenance =
        |check: &Check| check.id == NODE_MAINTENANCE || check.id.as_str().starts_with(SERVICE_MAINTENANCE_PREFIX);
    let is_shown =
        |check: &Check| check.service_id.is_empty() || check.service_id == own.id || case.reads(&check.service_name);
    let failing = checks.iter().filter(|check| check.status != CheckStatus::Passing && is_shown(check));
    let worst = failing
        .min_by_key(|check| (check.status != CheckStatus::Critical, check.id != SERF_HEALTH, !is_maintenance(check)));
    let Some(check) = worst else {
        return Step::failed(
            "unhealthy",
            format!("{} gets no calls", placed(sidecar)),
            "It has the weight 0, or only calls others.",
        );
    };
    let owner = if check.service_id.is_empty() {
        format!("the node {node}")
    } else {
        format!("{} on {node}", check.service_id)
    };
    if is_maintenance(check) {
        let service =
            (!check.service_id.is_empty()).then(|| format!(" {}", case.argument("service", check.service_id.as_str())));
        let step = Step::failed(
            "maintenance",
            format!("{owner} is in maintenance: {}", short(&check.notes)),
            "End it when the work is done.",
        );
        return step.run(Some(node), format!("weft maint --disable{}", service.unwrap_or_default()));
    }
    let of_proxy = (check.service_id == own.id && !own.native).then(|| stream(case, sidecar, &|_| true)).flatten();
    if let Some(step) = of_proxy.filter(|step| step.outcome == Outcome::Failed) {
        return step;
    }
    let advice = match check.kind.as_str() {
        _ if check.id == SERF_HEALTH => "Start the agent of the node.",
        _ if check.status == CheckStatus::Warning => {
            "Make the check pass: with OnlyPassing or a weight of 0, a warning excludes the instance."
        }
        "ttl" => "The application has to report that it is healthy, within each TTL.",
        _ if check.service_id == own.id => {
            "Compare the address of the check with that of the sidecar. If they agree, wait for its next run."
        }
        _ => "Start or repair the application, or correct the check.",
    };
    let message =
        format!("the check {:?} of {owner} is {}: {}", check.name, check.status.as_str(), short(&check.output));
    Step::failed("check", message, advice)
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
