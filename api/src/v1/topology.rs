//! `/v1/weft/topology`: all services, and the calls between them that registrations and config entries declare.

use std::collections::BTreeMap;

use weft_mesh::calls::{self, DeclaredCall};
use weft_model::acl::{AccessLevel::Read, Permission};
use weft_model::catalog::{Service, ServiceKind};
use weft_model::discovery_chain::protocol;
use weft_model::health::CheckStatus;
use weft_model::names::SERVERS;
use weft_model::{NodeName, ServiceId, ServiceName, Topic};
use weft_state::StateView;

use super::stream;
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
    let tables = [Topic::Services, Topic::Checks, Topic::Queries, Topic::Datacenters, Topic::Peerings, Topic::JwtKeys];
    stream::configuration().chain(tables).for_each(|topic| view.note(topic));
    let view = &StateView::untracked(view.state());
    let services =
        instances(&acl_filter, view).into_iter().filter_map(|(name, all)| service(view, name.clone(), &all)).collect();
    let calls = calls::declared(mesh, view).into_iter().filter_map(|declared| call_row(&acl_filter, declared));
    Ok(Answer::json(Topology { default_policy: Some(mesh.default_policy(view)), services, calls: calls.collect() }))
}

/// The instances that the token may read, by service. Each has the worst status of itself, its node and its sidecars.
fn instances<'a>(
    acl_filter: &AclFilter<'_>,
    view: &StateView<'a>,
) -> BTreeMap<&'a ServiceName, Vec<(&'a Service, CheckStatus)>> {
    let mut failing = BTreeMap::<NodeName, BTreeMap<ServiceId, CheckStatus>>::new();
    for check in view.checks().iter().map(|check| &check.value).filter(|check| check.status != CheckStatus::Passing) {
        let checked =
            view.service(&check.node, &check.service_id).filter(|it| it.value.kind == ServiceKind::ConnectProxy);
        let application = checked.as_ref().and_then(|it| it.value.proxy.as_ref()).map(|it| &it.destination_service_id);
        let id = application.filter(|id| !id.is_empty()).unwrap_or(&check.service_id);
        let worst = failing.entry(check.node.clone()).or_default().entry(id.clone()).or_insert(check.status);
        *worst = check.status.max(*worst);
    }
    let (mut found, of_node) = (BTreeMap::<_, Vec<_>>::new(), ServiceId::default());
    for (node, own) in view.registrations().filter(|(_, it)| it.kind != ServiceKind::ConnectProxy && it.name != SERVERS)
    {
        if acl_filter.shows(&access::node(node, Read)) && acl_filter.shows(&access::service(&own.name, Read)) {
            let worst = failing.get(node).and_then(|all| all.get(&own.id).max(all.get(&of_node)));
            found.entry(&own.name).or_default().push((own, worst.copied().unwrap_or(CheckStatus::Passing)));
        }
    }
    found
}

fn service(view: &StateView<'_>, name: ServiceName, instances: &[(&Service, CheckStatus)]) -> Option<ServiceRow> {
    let kind = instances.first()?.0.kind;
    let count = |wanted: CheckStatus| instances.iter().filter(|(_, status)| *status == wanted).count();
    let mut uniform = [CheckStatus::Passing, CheckStatus::Critical].into_iter();
    let group = instances.iter().find_map(|(instance, _)| instance.meta.get(GROUP));
    let prefix = name.as_str().split('-').next().unwrap_or_default();
    let status = uniform.find(|status| count(*status) == instances.len()).or(Some(CheckStatus::Warning));
    Some(ServiceRow {
        kind: kind.as_str(),
        group: group.map_or(prefix, String::as_str).to_owned(),
        status,
        state: Some(Health::of_checks(status)),
        instances: instances.len(),
        passing: count(CheckStatus::Passing),
        mesh: kind.is_gateway() || view.is_in_mesh(&name),
        protocol: protocol(view, name.as_str()),
        name,
    })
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
