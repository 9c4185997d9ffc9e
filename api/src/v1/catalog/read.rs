//! Reads of the catalog.

use weft_model::acl::AccessLevel;
use weft_model::catalog::{Indexed, Node};
use weft_model::{NodeName, ServiceName};
use weft_state::{Instance, StateView};

use super::imported::Catalog;
use crate::access;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::filter::{CATALOG_ROW, NODE, SERVICE, retain};
use crate::v1::select::{node_fits, sort_near, tags_fit};
use crate::wire::catalog::{CatalogRows, Form, NodeServices, NodeServicesRow, catalog_value};
use crate::wire::node::{NodeRows, node_value};
use crate::wire::service::service_value;

/// Lists all nodes.
pub(crate) fn nodes(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let filter = call.filter(&NODE)?;
    let catalog = Catalog::of(call, view);
    let mut nodes = catalog.nodes();
    let acl_filter = catalog.acl_filter()?;
    acl_filter.retain(&mut nodes, |found| access::node(found.value.name.as_str(), AccessLevel::Read));
    nodes.retain(|node| node_fits(call, &node.value));
    retain(filter.as_ref(), &mut nodes, node_value);
    sort_near(call, view, &mut nodes, |node| &node.value.name);
    Ok(catalog.answer(NodeRows(nodes)))
}

/// Lists all service names with their tags.
pub(crate) fn services(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let filter = call.filter(&CATALOG_ROW)?;
    let catalog = Catalog::of(call, view);
    let mut services = catalog.services(|node| node_fits(call, node));
    let acl_filter = catalog.acl_filter()?;
    services.retain(|name, _| call.scope.lists(view.state(), name.as_str()));
    services.retain(|name, _| acl_filter.shows(&access::service(name.as_str(), AccessLevel::Read)));

    // The filter selects instances. A service is listed if any match, and only with their tags.
    if let Some(filter) = filter {
        services.retain(|name, tags| {
            let mut instances = catalog.instances(name);
            instances.retain(|instance| node_fits(call, &instance.node.value));
            retain(Some(&filter), &mut instances, catalog_value);
            *tags = instances.iter().flat_map(|instance| instance.service.value.tags.iter().cloned()).collect();
            !instances.is_empty()
        });
    }
    Ok(Answer::json(services))
}

/// Lists the instances of a service.
pub(crate) fn service(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name: ServiceName = call.path_name("Missing service name")?.into();
    instances(call, view, Catalog::of(call, view).instances(&name))
}

/// Lists the mesh endpoints of a service.
pub(crate) fn connect(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let name: ServiceName = call.path_name("Missing service name")?.into();
    instances(call, view, Catalog::of(call, view).connect_instances(&name))
}

fn instances(call: &ApiCall, view: &StateView<'_>, mut instances: Vec<Instance>) -> ApiResult {
    let filter = call.filter(&CATALOG_ROW)?;
    let catalog = Catalog::of(call, view);
    catalog.acl_filter()?.instances(&mut instances);
    instances.retain(|instance| node_fits(call, &instance.node.value) && tags_fit(call, &instance.service.value));
    catalog.complete(&mut instances, |instance| &mut instance.service);
    retain(filter.as_ref(), &mut instances, catalog_value);
    sort_near(call, view, &mut instances, |instance| &instance.node.value.name);
    Ok(catalog.answer(CatalogRows(instances)))
}

/// Returns a node with its instances by ID; `null` if the node does not exist.
pub(crate) fn node(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    match on_node(call, view, Form::ById)? {
        Some(found) => Ok(Catalog::of(call, view).answer(found)),
        None => Ok(Answer::json(())),
    }
}

/// Returns a node with the list of its instances.
pub(crate) fn node_services(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    match on_node(call, view, Form::List)? {
        Some(found) => Ok(Catalog::of(call, view).answer(found)),
        None => Ok(Answer::json(NodeServicesRow::<()>::default())),
    }
}

/// The node that the path names, with its readable services; `None` if it is missing or hidden by ACLs.
fn on_node(call: &ApiCall, view: &StateView<'_>, form: Form) -> Result<Option<NodeServices>, crate::error::ApiError> {
    let name = call.path_name("Missing node name")?;
    let filter = call.filter(&SERVICE)?;
    let catalog = Catalog::of(call, view);
    let acl_filter = catalog.acl_filter()?;

    let Some(node) = find(&catalog, name) else { return Ok(None) };
    if !acl_filter.shows(&access::node(node.value.name.as_str(), AccessLevel::Read)) {
        return Ok(None);
    }

    let mut services = catalog.node_services(&node.value.name);
    services.retain(|service| call.scope.lists(view.state(), service.value.name.as_str()));
    acl_filter.retain(&mut services, |service| access::service(service.value.name.as_str(), AccessLevel::Read));
    catalog.complete(&mut services, |service| service);
    super::central::add_checks(call, view, &node.value.name, &mut services);
    retain(filter.as_ref(), &mut services, service_value);
    Ok(Some(NodeServices { node, services, form }))
}

/// Finds a node by name or by a prefix of its ID.
fn find(catalog: &Catalog<'_, '_>, name: &str) -> Option<Indexed<Node>> {
    const SHORTEST_ID: usize = 4;
    if let Some(node) = catalog.node(&NodeName::from(name)) {
        return Some(node);
    }
    let like_id = name.len() >= SHORTEST_ID && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    if !like_id {
        return None;
    }
    let prefix = name.to_ascii_lowercase();
    let mut matching =
        catalog.nodes().into_iter().filter(|node| node.value.id.to_ascii_lowercase().starts_with(&prefix));
    // An ambiguous prefix of a node ID matches no node.
    let node = matching.next()?;
    if matching.next().is_some() { None } else { Some(node) }
}
