//! `/v1/weft/topology`: all services, and the calls between them that registrations and config entries declare.

use weft_mesh::calls::{self, DeclaredCall};
use weft_model::ServiceName;
use weft_model::acl::{AccessLevel::Read, Permission};
use weft_model::catalog::ServiceKind;
use weft_model::discovery_chain::protocol;
use weft_model::health::CheckStatus;
use weft_model::names::SERVERS;
use weft_state::{Instance, StateView};

use super::health::worst;
use crate::access::{self, AclFilter};
use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::verdicts::Health;
use crate::wire::topology::{CallRow, ServiceRow, Topology};

/// The key in the metadata of an instance that names the group of its service.
const GROUP: &str = "group";

/// Returns the services, without sidecars, and the calls of which the token may read one end.
pub(crate) fn topology(call: &Call, view: &StateView<'_>) -> Outcome {
    let (mesh, acl_filter) = (&call.host.mesh, call.acl_filter(view.state())?);
    let names = view.services(|_| true).into_keys().filter(|name| *name != SERVERS);
    let services = names.filter_map(|name| service(&acl_filter, view, name)).collect();
    let calls = calls::declared(mesh, view).into_iter().filter_map(|declared| call_row(&acl_filter, declared));
    Ok(Answer::json(Topology { default_policy: Some(mesh.default_policy(view)), services, calls: calls.collect() }))
}

fn service(acl_filter: &AclFilter<'_>, view: &StateView<'_>, name: ServiceName) -> Option<ServiceRow> {
    let mut instances = view.instances(&name);
    instances.retain(|instance| instance.service.value.kind != ServiceKind::ConnectProxy);
    acl_filter.instances(&mut instances);
    let kind = instances.first()?.service.value.kind;
    let proxies = view.connect_instances(&name);
    let statuses: Vec<_> = instances.iter().map(|instance| status(instance, &proxies)).collect();
    let count = |wanted: CheckStatus| statuses.iter().filter(|status| **status == wanted).count();
    let mut uniform = [CheckStatus::Passing, CheckStatus::Critical].into_iter();
    let group = instances.iter().find_map(|instance| instance.service.value.meta.get(GROUP));
    let prefix = name.as_str().split('-').next().unwrap_or_default();
    let status = uniform.find(|status| count(*status) == instances.len()).or(Some(CheckStatus::Warning));
    Some(ServiceRow {
        kind: kind.as_str(),
        group: group.map_or(prefix, String::as_str).to_owned(),
        status,
        state: Some(Health::of_checks(status)),
        instances: instances.len(),
        passing: count(CheckStatus::Passing),
        mesh: kind.is_gateway() || !proxies.is_empty(),
        protocol: protocol(view, name.as_str()),
        name,
    })
}

/// The worst status of an instance and its sidecars.
fn status(instance: &Instance, proxies: &[Instance]) -> CheckStatus {
    let is_sidecar = |proxy: &&Instance| {
        let destination = proxy.service.value.proxy.as_ref().map(|proxy| &proxy.destination_service_id);
        destination == Some(&instance.service.value.id) && proxy.node.value.name == instance.node.value.name
    };
    proxies.iter().filter(is_sidecar).map(|sidecar| worst(&sidecar.checks)).fold(worst(&instance.checks), Ord::max)
}

fn call_row(acl_filter: &AclFilter<'_>, declared: DeclaredCall) -> Option<CallRow> {
    let DeclaredCall { from, to, datacenter, peer, is_upstream, ruling } = declared;
    let intentions = |name: &ServiceName| Permission::Intention(name.to_string(), Read);
    // The name of a peer's service means nothing to ACL rules.
    let reads_callee = peer.is_empty() && acl_filter.allows(&access::service(&to, Read));
    if !reads_callee && !acl_filter.shows(&access::service(&from, Read)) {
        return None;
    }
    let names_caller = ruling.as_ref().and_then(|ruling| ruling.intention.as_ref()).is_some_and(|by| by.0 == from);
    let reads_rule = (names_caller && acl_filter.allows(&intentions(&from))) || acl_filter.shows(&intentions(&to));
    let (decision, rule) = match ruling {
        None => (Some("depends"), None),
        Some(_) if !reads_rule && !is_upstream => return None,
        Some(_) if !reads_rule => (None, None),
        Some(ruling) => {
            let rule = ruling.intention.map(|(source, destination)| format!("{source} → {destination}"));
            let decision = ruling.action.map_or("depends", |action| action.as_str());
            (Some(decision), rule.or_else(|| Some("default policy".to_owned())))
        }
    };
    Some(CallRow { from, to, datacenter, peer, upstream: is_upstream, decision, rule })
}
