//! The Gateway API: HTTPRoute and GRPCRoute, whose parents are Services (GAMMA) or Gateways, and the TLSRoutes,
//! TCPRoutes and BackendTLSPolicies of Gateways.
//!
//! ```text
//! route ─> rules ─> routes of a service-router ─┬─ of the parent Service                        (mesh.rs)
//!                                               └─ of a port of the Gateway, behind an http-route (ports.rs)
//! ```

mod authorities;
mod backends;
mod class;
mod connections;
mod deployment;
mod gateway;
mod hostnames;
mod listeners;
mod mesh;
mod ports;
mod route;
mod rule;
#[cfg(test)]
mod tests;
mod tls_policy;

use std::sync::Arc;

use serde_json::{Value, json};

pub(crate) use class::FINALIZER as CLASS_FINALIZER;
pub(crate) use deployment::Deployed;
pub(crate) use listeners::{Certificates, own_gateways, read_certificates};

use crate::cluster::Cluster;
use crate::config::destinations::Destinations;
use crate::config::entries::Entries;
use crate::config::{Outcome, Update};
use crate::kubernetes::resource::{GATEWAY_API, GATEWAY_CLASS, REFERENCE_GRANT};
use crate::kubernetes::watch::in_namespace;
use crate::kubernetes::{Key, Object, items, text};
use crate::settings::Settings;
use gateway::PlannedGateway;
use route::Route;
use tls_policy::TlsPolicies;

/// The objects of the Gateway API that are weft's, with what the plan has found out about them.
pub(crate) struct Planned {
    classes: Vec<Arc<Object>>,
    gateways: Vec<PlannedGateway>,
    routes: Vec<Route>,
    policies: TlsPolicies,
}

/// What the parts of the plan read and write.
struct Planner<'a, 'd, 'e> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    destinations: &'a mut Destinations<'d>,
    entries: &'a mut Entries<'e>,
    policies: TlsPolicies,
}

/// Adds the config entries of all routes and Gateways.
pub(crate) fn plan(
    settings: &Settings,
    cluster: &Cluster,
    certificates: &Certificates,
    destinations: &mut Destinations<'_>,
    entries: &mut Entries<'_>,
) -> Planned {
    let policies = TlsPolicies::new(cluster, certificates);
    let mut planner = Planner { settings, cluster, destinations, entries, policies };
    let mut routes = Route::all(settings, cluster);
    // The mesh comes first, because it needs equal protocols, and a Gateway accepts any.
    mesh::plan(&mut planner, &mut routes);
    let gateways = gateway::plan(&mut planner, certificates, &mut routes);
    let classes = cluster.all(&GATEWAY_CLASS).filter(|it| class::is_own(it)).cloned().collect();
    Planned { classes, gateways, routes, policies: planner.policies }
}

impl Planned {
    pub(crate) fn updates(&self, outcome: &Outcome<'_>) -> Vec<Update> {
        let class = |object: &Arc<Object>| {
            let is_used = self.gateways.iter().any(|gateway| gateway.object.spec["gatewayClassName"] == object.name());
            class::update(object, is_used, outcome)
        };
        let gateways = self.gateways.iter().map(|gateway| gateway.update(outcome));
        self.classes
            .iter()
            .map(class)
            .chain(gateways)
            .chain(self.routes.iter().map(|route| route.update(outcome)))
            .chain(self.policies.updates(&self.gateways, outcome))
            .collect()
    }
}

/// The status with a list that several controllers write; `null` if only its order differs, because another controller may
/// keep its items last too.
fn status_list(object: &Object, field: &str, list: &[Value]) -> Value {
    let stored = items(&object.status[field]);
    if stored.len() == list.len() && list.iter().all(|item| stored.contains(item)) {
        Value::Null
    } else {
        json!({field: list})
    }
}

/// Whether an object of the kind `from.0` in the namespace `from.1` may refer to an object of the core group.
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
    fn read(reference: &'a Value, from: &Object, default: (&'a str, &'a str)) -> Self {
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
