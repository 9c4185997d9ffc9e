//! What `/v1/config` computes for API gateways: the `Status` of gateways and routes, and `bound-api-gateway`.

use std::collections::BTreeMap;

use weft_mesh::Mesh;
use weft_mesh::gateway::{self, BOUND, BoundListener, Condition};
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ApiGateway, ConfigEntry};
use weft_state::StateView;

use crate::wire::api_gateway::{BoundApiGateway, BoundListenerRow, BoundRoute, GatewayCondition, GatewayStatus};

/// The `Status` of a config entry; `None` if its kind has none.
pub(super) fn status(mesh: &Mesh, view: &StateView<'_>, entry: &ConfigEntry) -> Option<GatewayStatus> {
    let condition = |Condition { kind, holds, reason, message, resource }| {
        let status = if holds { "True" } else { "False" };
        GatewayCondition { kind, status, reason, message, resource }
    };
    let conditions: Vec<_> = gateway::conditions(mesh, view, entry).into_iter().map(condition).collect();
    if conditions.is_empty() { None } else { Some(GatewayStatus { conditions }) }
}

/// The `bound-api-gateway` for an `api-gateway` entry.
pub(super) fn bound(mesh: &Mesh, view: &StateView<'_>, entry: &Indexed<ConfigEntry>) -> BoundApiGateway {
    let reference = |route: &ConfigEntry| BoundRoute { kind: route.kind().as_str(), name: route.name().to_owned() };
    let listeners = entry.value.document::<ApiGateway>().map(|document| gateway::bind(mesh, view, document));
    let listeners = listeners.unwrap_or_default();

    // For each service, the routes that lead to it.
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for route in listeners.iter().flat_map(|bound| &bound.routes) {
        for service in gateway::route_services(route) {
            let routes = services.entry(service).or_default();
            if !routes.contains(&reference(route)) {
                routes.push(reference(route));
            }
        }
    }

    let listener = |bound: &BoundListener<'_>| BoundListenerRow {
        name: bound.listener.name.clone(),
        routes: bound.routes.iter().map(|route| reference(route)).collect(),
        certificates: bound.certificates.iter().copied().cloned().collect(),
    };
    BoundApiGateway {
        kind: BOUND,
        name: entry.value.name().to_owned(),
        listeners: listeners.iter().map(listener).collect(),
        services,
        create_index: entry.create_index,
        modify_index: entry.modify_index,
    }
}
