//! The Gateway API: HTTPRoute and GRPCRoute, whose parents are Services (GAMMA) or Gateways.
//!
//! ```text
//! route ─> rules ─> routes of a service-router ─┬─ of the parent Service                        (mesh.rs)
//!                                               └─ of a port of the Gateway, behind an http-route (gateway.rs)
//! ```

mod backends;
mod deployment;
mod gateway;
mod hostnames;
mod listeners;
mod mesh;
mod route;
mod rule;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde_json::json;

pub(crate) use deployment::Deployed;
pub(crate) use listeners::{Certificates, own_gateways, read_certificates};

use crate::cluster::Cluster;
use crate::config::conditions::Conditions;
use crate::config::destinations::Destinations;
use crate::config::entries::Entries;
use crate::config::{Outcome, Update};
use crate::kubernetes::resource::{GATEWAY_API, GATEWAY_CLASS, REFERENCE_GRANT};
use crate::kubernetes::watch::in_namespace;
use crate::kubernetes::{Key, Object, items, text};
use crate::names::GATEWAY_CONTROLLER;
use crate::settings::Settings;
use gateway::PlannedGateway;
use route::Route;

/// The objects of the Gateway API that are weft's, with what the plan has found out about them.
pub(crate) struct Planned {
    classes: Vec<Arc<Object>>,
    gateways: Vec<PlannedGateway>,
    routes: Vec<Route>,
}

/// What the parts of the plan read and write.
struct Planner<'a, 'd, 'e> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    destinations: &'a mut Destinations<'d>,
    entries: &'a mut Entries<'e>,
}

/// Adds the config entries of all routes and Gateways.
pub(crate) fn plan(
    settings: &Settings,
    cluster: &Cluster,
    certificates: &Certificates,
    destinations: &mut Destinations<'_>,
    entries: &mut Entries<'_>,
) -> Planned {
    let mut planner = Planner { settings, cluster, destinations, entries };
    let mut routes = Route::all(settings, cluster);
    // The mesh comes first, because it needs equal protocols, and a Gateway accepts any.
    mesh::plan(&mut planner, &mut routes);
    let gateways = gateway::plan(&mut planner, certificates, &mut routes);
    Planned { classes: cluster.all(&GATEWAY_CLASS).filter(|class| is_own(class)).cloned().collect(), gateways, routes }
}

impl Planned {
    pub(crate) fn updates(&self, outcome: &Outcome<'_>) -> Vec<Update> {
        let class = |object: &Arc<Object>| {
            let conditions = Conditions { object, former: &object.status["conditions"], now: outcome.now };
            let status = json!({"conditions": [conditions.unless("Accepted", None)]});
            Update { resource: GATEWAY_CLASS, object: Arc::clone(object), status, finalizers: None, faults: Vec::new() }
        };
        let gateways = self.gateways.iter().map(|gateway| gateway.update(outcome));
        self.classes
            .iter()
            .map(class)
            .chain(gateways)
            .chain(self.routes.iter().map(|route| route.update(outcome)))
            .collect()
    }
}

fn is_own(class: &Object) -> bool {
    class.spec["controllerName"] == GATEWAY_CONTROLLER
}

/// Whether an object of the kind `from.0` in the namespace `from.1` may refer to a Service or a Secret.
fn may_refer(cluster: &Cluster, from: (&str, &str), (kind, to): (&str, &Key)) -> bool {
    let grants = |grant: &Object| {
        let mut sources = items(&grant.spec["from"]).iter();
        let mut targets =
            items(&grant.spec["to"]).iter().filter(|it| text(&it["group"]).is_empty() && it["kind"] == kind);
        sources.any(|it| it["group"] == GATEWAY_API && it["kind"] == from.0 && it["namespace"] == from.1)
            && targets.any(|it| it["name"].is_null() || it["name"] == to.name)
    };
    from.1 == to.namespace
        || in_namespace(&cluster.table(&REFERENCE_GRANT), &to.namespace).any(|(_, grant)| grants(grant))
}

/// A reference to another object, with the defaults of its place.
struct Reference<'a> {
    group: &'a str,
    kind: &'a str,
    key: Key,
}

impl<'a> Reference<'a> {
    /// `default` are the group and the kind of a reference that names none.
    fn read(reference: &'a serde_json::Value, from: &Object, default: (&'a str, &'a str)) -> Self {
        Self {
            group: reference["group"].as_str().map_or(default.0, |group| if group == "core" { "" } else { group }),
            kind: reference["kind"].as_str().unwrap_or(default.1),
            key: Key::new(reference["namespace"].as_str().unwrap_or(from.namespace()), text(&reference["name"])),
        }
    }

    fn is(&self, resource: &crate::kubernetes::Resource) -> bool {
        self.group == resource.group && self.kind == resource.kind
    }
}
