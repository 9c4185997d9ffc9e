//! The Gateway API: HTTPRoute, GRPCRoute and TCPRoute, whose parents are Services (GAMMA) or Gateways, and the
//! TLSRoutes and BackendTLSPolicies of Gateways.
//!
//! ```text
//! route ─> rules ─> routes of a service-router ─┬─ of the parent Service                        (mesh.rs)
//!                                               └─ of a port of the Gateway, behind an http-route (ports.rs)
//! ```

mod authorities;
pub(crate) mod backends;
mod certificates;
mod class;
mod connections;
mod deployment;
pub(crate) mod entrances;
pub(crate) mod exposure;
mod ext_authz;
mod gateway;
pub(crate) mod hostnames;
pub(crate) mod ingress;
pub(crate) mod listeners;
mod matches;
mod mesh;
mod ports;
mod route;
mod rule;
#[cfg(test)]
mod tests;
mod tls_policy;
pub(crate) mod traffic_policy;

use std::sync::Arc;

use serde_json::{Value, json};

pub(crate) use certificates::{Certificates, needed_certificates, read_certificates};
pub(crate) use class::FINALIZER as CLASS_FINALIZER;
pub(crate) use deployment::Deployed;
pub(crate) use listeners::own_gateways;
pub(crate) use traffic_policy::validate as validate_traffic_policy;

use crate::cluster::Cluster;
use crate::config::destinations::Destinations;
use crate::config::entries::Entries;
use crate::config::{Update, WriteResults};
use crate::kubernetes::Key;
use crate::kubernetes::api::{GatewayClass, GrantSource, GrantTarget, ObjectRef, ParentStatus};
use crate::kubernetes::resource::GATEWAY_API;
use crate::kubernetes::watch::in_namespace;
use crate::lenient::WithJson;
use crate::names::GATEWAY_CONTROLLER;
use crate::settings::Settings;
use gateway::PlannedGateway;
use route::Route;
use tls_policy::TlsPolicies;
use traffic_policy::TrafficPolicies;

/// The objects of the Gateway API that are weft's, with what the plan has found out about them.
pub(crate) struct Planned {
    classes: Vec<Arc<GatewayClass>>,
    gateways: Vec<PlannedGateway>,
    routes: Vec<Route>,
    ingresses: Vec<ingress::PlannedClass>,
    policies: TlsPolicies,
    traffic_policies: TrafficPolicies,
}

/// What the parts of the plan read and write.
struct Planner<'a, 'd, 'e> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    destinations: &'a mut Destinations<'d>,
    entries: &'a mut Entries<'e>,
    policies: TlsPolicies,
    traffic_policies: TrafficPolicies,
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
    let traffic_policies = TrafficPolicies::new(settings, cluster, entries);
    let mut planner = Planner { settings, cluster, destinations, entries, policies, traffic_policies };
    let mut routes = Route::all(settings, cluster);
    // The mesh comes first, because it needs equal protocols, and a Gateway accepts any.
    mesh::plan(&mut planner, &mut routes);
    let mut gateways = gateway::plan(&mut planner, certificates, &mut routes);
    let ingresses = ingress::plan(&mut planner, certificates, &mut gateways);
    let classes = cluster.gateway_classes.values().filter(|object| class::is_own(object)).cloned().collect();
    Planned {
        classes,
        gateways,
        routes,
        ingresses,
        policies: planner.policies,
        traffic_policies: planner.traffic_policies,
    }
}

impl Planned {
    pub(crate) fn updates(&self, results: &WriteResults<'_>) -> Vec<Update> {
        let class = |object: &Arc<GatewayClass>| {
            let is_used = self.gateways.iter().any(|gateway| gateway.object.spec.gateway_class_name == object.name());
            class::update(object, is_used, results)
        };
        let real = self.gateways.iter().filter(|gateway| gateway.object.spec.ingress_class.is_none());
        let gateways = real.map(|gateway| gateway.update(results));
        self.classes
            .iter()
            .map(class)
            .chain(gateways)
            .chain(self.ingresses.iter().flat_map(|class| class.updates(&self.gateways, results)))
            .chain(self.routes.iter().map(|route| route.update(results)))
            .chain(self.policies.updates(&self.gateways, results))
            .chain(self.traffic_policies.updates(&self.gateways, results))
            .collect()
    }
}

/// The status with a list that several controllers write; `null` if only its order differs, because another controller may
/// keep its items last too.
fn status_list(field: &str, stored: &[WithJson<ParentStatus>], list: &[Value]) -> Value {
    if stored.len() == list.len() && list.iter().all(|item| stored.iter().any(|stored| stored.json == *item)) {
        Value::Null
    } else {
        json!({field: list})
    }
}

/// Divides such a list into the items of weft, and those of other controllers, which are written back unchanged.
fn split_by_controller(stored: &[WithJson<ParentStatus>]) -> (Vec<&ParentStatus>, Vec<Value>) {
    let mut ours = Vec::new();
    let mut others = Vec::new();
    for item in stored {
        if item.controller_name == GATEWAY_CONTROLLER {
            ours.push(&**item);
        } else {
            others.push(item.json.clone());
        }
    }
    (ours, others)
}

/// Whether an object of the Gateway API may refer to an object of the core group. Across namespaces, that needs a ReferenceGrant.
fn may_refer(cluster: &Cluster, from_kind: &str, from_namespace: &str, to_kind: &str, to: &Key) -> bool {
    if from_namespace == to.namespace {
        return true;
    }

    let is_source = |source: &GrantSource| {
        source.group == GATEWAY_API && source.kind == from_kind && source.namespace == from_namespace
    };
    let is_target = |target: &GrantTarget| {
        target.group.is_empty() && target.kind == to_kind && target.name.as_ref().is_none_or(|name| *name == to.name)
    };
    in_namespace(&cluster.grants, &to.namespace)
        .any(|(_, grant)| grant.spec.from.iter().any(is_source) && grant.spec.to.iter().any(is_target))
}

/// A reference to another object, with the defaults of its place.
struct Reference<'a> {
    group: &'a str,
    kind: &'a str,
    key: Key,
}

impl<'a> Reference<'a> {
    /// Completes a reference with the namespace of the object that has it, and with the default group and kind of its field.
    fn read(reference: &'a ObjectRef, namespace: &str, default_group: &'a str, default_kind: &'a str) -> Self {
        let group = reference.group.as_deref().unwrap_or(default_group);
        Self {
            group: if group == "core" { "" } else { group },
            kind: reference.kind.as_deref().unwrap_or(default_kind),
            key: Key::new(reference.namespace.as_deref().unwrap_or(namespace), &reference.name),
        }
    }

    fn is(&self, resource: &crate::kubernetes::Resource) -> bool {
        self.group == resource.group && self.kind == resource.kind
    }
}
