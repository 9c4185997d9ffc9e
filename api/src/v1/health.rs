//! `/v1/health`: checks, and service instances with their checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_model::catalog::{Indexed, Node, ServiceKind};
use weft_model::health::{Check, CheckStatus};
use weft_model::{NodeName, ServiceName};
use weft_state::{Instance, StateView};

use super::catalog::imported::Catalog;
use super::select::{node_fits, sort_near, tags_fit};
use crate::answer::ApiResult;
use crate::call::ApiCall;
use crate::filter::{CHECK, HEALTH_ROW, retain};
use crate::wire::check::{CheckRows, check_value};
use crate::wire::health::{HealthRows, health_value};

/// The worst status of these checks; passing if there are none.
pub(super) fn worst(checks: &[Indexed<Check>]) -> CheckStatus {
    checks.iter().map(|check| check.value.status).max().unwrap_or(CheckStatus::Passing)
}

/// Lists all checks of a node.
pub(crate) fn node(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name = call.path_name("Missing node name")?;
    let mut checks = Catalog::of(call, view).node_checks(&name.into());
    checks.retain(|check| call.scope.lists_check(view.state(), &check.value));
    checks_answer(call, view, checks)
}

/// Lists the checks of a service's instances, without the checks of their nodes.
pub(crate) fn checks(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name: ServiceName = call.path_name("Missing service name")?.into();
    let mut checks = Vec::new();
    for instance in Catalog::of(call, view).instances(&name) {
        if node_fits(call, &instance.node.value) {
            checks.extend(instance.checks.into_iter().filter(|check| !check.value.service_id.is_empty()));
        }
    }
    checks_answer(call, view, checks)
}

/// Lists all checks with a given status.
pub(crate) fn state(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let wanted = call.path_name("Missing check state")?;
    let any = wanted == "any";
    let status = CheckStatus::parse(wanted);
    let mut checks = Catalog::of(call, view).checks();
    checks.retain(|check| call.scope.lists_check(view.state(), &check.value));
    checks.retain(|check| any || status == Some(check.value.status));

    if call.query.has("node-meta") {
        let nodes: BTreeMap<NodeName, Arc<Node>> =
            Catalog::of(call, view).nodes().into_iter().map(|node| (node.value.name.clone(), node.value)).collect();
        checks.retain(|check| nodes.get(&check.value.node).is_some_and(|node| node_fits(call, node)));
    }
    checks_answer(call, view, checks)
}

/// Lists the instances of a service.
pub(crate) fn service(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name: ServiceName = call.path_name("Missing service name")?.into();
    instances_answer(call, view, Catalog::of(call, view).instances(&name))
}

/// Lists the mesh endpoints of a service.
pub(crate) fn connect(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name: ServiceName = call.path_name("Missing service name")?.into();
    instances_answer(call, view, Catalog::of(call, view).connect_instances(&name))
}

/// Lists the ingress gateways that expose a service.
pub(crate) fn ingress(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name: ServiceName = call.path_name("Missing service name")?.into();
    let mut instances = Vec::new();
    for gateway in view.ingress_gateways_to(&name) {
        let named = view.instances(&gateway);
        instances
            .extend(named.into_iter().filter(|instance| instance.service.value.kind == ServiceKind::IngressGateway));
    }

    // Ingress gateways are never imported.
    if !instances.is_empty() && Catalog::of(call, view).is_imported() {
        instances.clear();
    }
    instances_answer(call, view, instances)
}

/// Answers with the instances that the token may read and that the query selects, sorted by `near`.
fn instances_answer(call: &ApiCall, view: &StateView<'_>, mut instances: Vec<Instance>) -> ApiResult {
    let passing_only = call.flag("passing")?;
    let filter = call.filter(&HEALTH_ROW)?;
    let catalog = Catalog::of(call, view);

    catalog.acl_filter()?.instances(&mut instances);
    instances.retain(|instance| {
        node_fits(call, &instance.node.value)
            && tags_fit(call, &instance.service.value)
            && (!passing_only || all_passing(instance))
    });

    catalog.complete(&mut instances, |instance| &mut instance.service);
    retain(filter.as_ref(), &mut instances, health_value);
    sort_near(call, view, &mut instances, |instance| &instance.node.value.name);
    Ok(catalog.answer(HealthRows(instances)))
}

fn all_passing(instance: &Instance) -> bool {
    instance.checks.iter().all(|check| check.value.status == CheckStatus::Passing)
}

fn checks_answer(call: &ApiCall, view: &StateView<'_>, mut checks: Vec<Indexed<Check>>) -> ApiResult {
    let catalog = Catalog::of(call, view);
    catalog.acl_filter()?.checks(&mut checks);
    retain(call.filter(&CHECK)?.as_ref(), &mut checks, check_value);
    sort_near(call, view, &mut checks, |check| &check.value.node);
    Ok(catalog.answer(CheckRows(checks)))
}
