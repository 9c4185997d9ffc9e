//! The faults of one config entry or proxy in one state: its notices, and the findings of lint about its references.

use weft_mesh::plan::{ListenerForm, plan};
use weft_mesh::replicas::Replica;
use weft_mesh::{Notice, Written};
use weft_model::config_entry::{CHAIN_KINDS, IngressGateway, Kind, ServiceResolver};
use weft_model::discovery_chain::protocol;
use weft_model::names::namespace;
use weft_model::{Datacenter, ServiceName};

use crate::affected::Affected;
use crate::lint::{Code, Context, instances, unknown_services};

/// The faults of an entry that the write has left as it was.
pub(super) fn of_entry(context: &Context<'_>, kind: Kind, name: &str, affected: &Affected<'_>) -> Vec<Notice> {
    let Some(entry) = context.view.config_entry(kind, name) else { return Vec::new() };
    let mut faults = context.notices(&Written::Entry { kind, name: name.to_owned() });

    // These kinds lead no call to the services that they name.
    if !matches!(kind, Kind::ServiceDefaults | Kind::ServiceIntentions | Kind::Grant | Kind::Invariant) {
        faults.extend(missing_targets(context, kind, name).into_iter().map(|(_, notice)| notice));
    }
    if let Some(gateway) = entry.value.document::<IngressGateway>() {
        faults.extend(skipped_by_wildcards(context, gateway, affected));
    }
    faults
}

/// The faults of a written entry that fail the calls of others, and that are not among its own notices. A route may be written
/// before its service runs, so a missing target counts only if it takes the calls of a running service.
pub(super) fn of_written_entry(context: &Context<'_>, kind: Kind, name: &str) -> Vec<Notice> {
    if !CHAIN_KINDS.contains(&kind) {
        return Vec::new();
    }

    let is_running = context.view.is_in_mesh(&name.into());
    let mut missing = missing_targets(context, kind, name);
    missing.retain(|(code, _)| is_running || *code == Code::EmptySubset);

    let mut faults: Vec<Notice> = missing.into_iter().map(|(_, notice)| notice).collect();
    if is_running {
        faults.extend(unknown_datacenter(context, name));
    }
    faults
}

/// The fault of a redirect to a datacenter that this one does not know.
fn unknown_datacenter(context: &Context<'_>, name: &str) -> Option<Notice> {
    let redirect = context.view.document::<ServiceResolver>(name)?.redirect.as_ref()?;
    let datacenter = Datacenter::from(redirect.datacenter.as_str());

    let is_local = datacenter.is_empty() || datacenter == context.mesh.scope().datacenter;
    if is_local || context.view.datacenters().contains_key(&datacenter) {
        return None;
    }
    Some(Notice::new(format!("calls to {name}"), format!("the redirect leads to the unknown datacenter {datacenter}")))
}

fn missing_targets(context: &Context<'_>, kind: Kind, name: &str) -> Vec<(Code, Notice)> {
    // A plan without a cluster has no catalog.
    if context.view.registrations().next().is_none() {
        return Vec::new();
    }

    // The router, the splitter and the resolver of a service share their targets, whichever of them exist.
    let (about, problems) = if CHAIN_KINDS.contains(&kind) {
        (format!("calls to {name}"), unknown_services::of_chain(context, &name.into()))
    } else {
        let Some(entry) = context.view.config_entry(kind, name) else { return Vec::new() };
        (format!("{} {name}", kind.as_str()), unknown_services::of_entry(context, &entry.value))
    };
    problems.into_iter().map(|(code, message)| (code, Notice::new(&about, message))).collect()
}

/// A wildcard skips the services with another protocol. That is a fault only when it is new, so no other report has it.
fn skipped_by_wildcards(context: &Context<'_>, gateway: &IngressGateway, affected: &Affected<'_>) -> Vec<Notice> {
    let mut services: Vec<ServiceName> = if affected.is_general {
        context.view.ordinary_services()
    } else {
        affected.services.iter().cloned().collect()
    };
    services.retain(|service| context.may_see(service) && context.is_registered(service));

    let mut notices = Vec::new();
    for listener in &gateway.listeners {
        for service in &services {
            let is_covered = listener.service(service.as_str()).is_some_and(|item| namespace::is_wildcard(&item.name));
            if is_covered && protocol(context.view, service.as_str()) != listener.protocol {
                let reason = format!(
                    "not exposed on port {}: the wildcard skips {service}, whose protocol is no longer {}",
                    listener.port, listener.protocol
                );
                notices.push(Notice::new(format!("ingress-gateway {}", gateway.name), reason));
            }
        }
    }
    notices
}

pub(super) fn of_proxy(context: &Context<'_>, proxy: &Replica<'_>) -> Vec<Notice> {
    let Some(plan) = plan(context.mesh, context.view, &proxy.id(), ListenerForm::default()) else { return Vec::new() };
    let mut faults = [plan.notices, plan.of_entries].concat();
    faults.retain(|notice| !notice.is_advisory);

    for (_, message) in instances::of_upstreams(context, proxy.registration) {
        faults.push(Notice::new(format!("proxy {}", proxy.registration.id), message));
    }
    faults
}
