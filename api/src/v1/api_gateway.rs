//! What `/v1/config` computes for API gateways: the `Status` of gateways and routes, and `bound-api-gateway`.

use serde_json::{Map, Value, json};
use weft_mesh::Mesh;
use weft_mesh::gateway::{self, BOUND, BoundListener, Condition};
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ApiGateway, ConfigEntry};
use weft_state::StateView;

/// The `Status` of a config entry; `None` if its kind has none.
pub(super) fn status(mesh: &Mesh, view: &StateView<'_>, entry: &ConfigEntry) -> Option<Value> {
    let condition = |condition: Condition| {
        let status = if condition.holds { "True" } else { "False" };
        json!({
            "Type": condition.kind, "Status": status, "Reason": condition.reason, "Message": condition.message,
            "Resource": condition.resource,
        })
    };
    let conditions: Vec<Value> = gateway::conditions(mesh, view, entry).into_iter().map(condition).collect();
    (!conditions.is_empty()).then(|| json!({ "Conditions": conditions }))
}

/// The `bound-api-gateway` for an `api-gateway` entry.
pub(super) fn bound(mesh: &Mesh, view: &StateView<'_>, entry: &Indexed<ConfigEntry>) -> Value {
    let reference = |route: &ConfigEntry| json!({ "Kind": route.kind().as_str(), "Name": route.name() });
    let listeners = entry.value.document::<ApiGateway>().map(|document| gateway::bind(mesh, view, document));
    let listeners = listeners.unwrap_or_default();

    // For each service, the routes that lead to it.
    let mut services = Map::new();
    for route in listeners.iter().flat_map(|bound| &bound.routes) {
        for service in gateway::route_services(route) {
            let routes = services.entry(service.to_string()).or_insert_with(|| json!([])).as_array_mut();
            if let Some(routes) = routes
                && !routes.contains(&reference(route))
            {
                routes.push(reference(route));
            }
        }
    }

    let listener = |bound: &BoundListener<'_>| {
        let routes: Vec<Value> = bound.routes.iter().map(|route| reference(route)).collect();
        json!({ "Name": bound.listener.name, "Routes": routes, "Certificates": bound.certificates })
    };
    json!({
        "Kind": BOUND, "Name": entry.value.name(), "Listeners": listeners.iter().map(listener).collect::<Vec<_>>(),
        "Services": services, "CreateIndex": entry.create_index, "ModifyIndex": entry.modify_index,
    })
}
