//! A route of any kind, and its status for each parent.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;

use super::{Reference, split_by_controller, status_list};
use crate::cluster::Cluster;
use crate::config::conditions::{Conditions, Fault};
use crate::config::{Update, WriteResults};
use crate::kubernetes::Key;
use crate::kubernetes::Resource;
use crate::kubernetes::api::{ObjectRef, RouteObject, RouteRule};
use crate::kubernetes::resource::{GATEWAY, GRPC_ROUTE, HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE};
use crate::kubernetes::watch::Table;
use crate::names::GATEWAY_CONTROLLER;
use crate::settings::Settings;

pub(super) struct Route {
    pub(super) resource: Resource,
    pub(super) object: Arc<RouteObject>,
    /// The parents that are weft's, by their position in `parentRefs`.
    pub(super) parents: BTreeMap<usize, Attachment>,
}

/// What a route is to one of its parents.
#[derive(Clone, Debug, Default)]
pub(super) struct Attachment {
    /// The source of the parent's config entries.
    pub(super) source: String,
    /// Why the route has no effect.
    pub(super) refusal: Option<Fault>,
    /// Why a backend gets no requests.
    pub(super) unresolved: Option<Fault>,
    /// Why one of several rules has no effect.
    pub(super) invalid_rule: Option<Fault>,
    /// The position of the first rule that admits requests, but has no backend for them.
    pub(super) rule_without_backend: Option<usize>,
    /// Whether the address lists of any rule admit a client.
    pub(super) has_open_rule: bool,
    /// The services with sidecars that the parent calls for the route.
    pub(super) called: std::collections::BTreeSet<String>,
}

impl Attachment {
    pub(super) fn refused(fault: Fault) -> Self {
        Self { refusal: Some(fault), ..Self::default() }
    }
}

impl Route {
    /// All routes, from the oldest to the newest, which is their order among equal matches.
    pub(super) fn all(settings: &Settings, cluster: &Cluster) -> Vec<Self> {
        let of_kind = |resource: Resource| {
            let objects = cluster
                .routes
                .get(&resource)
                .into_iter()
                .flat_map(Table::values)
                .filter(|object| settings.watches(object.namespace()));
            objects.map(move |object| Self { resource, object: Arc::clone(object), parents: BTreeMap::new() })
        };
        let mut routes: Vec<_> = [HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE].into_iter().flat_map(of_kind).collect();
        routes.sort_by_cached_key(|route| route.object.age());
        routes
    }

    /// A route that exists only in the plan, with the rights of the object `key`.
    pub(super) fn standing_for(resource: Resource, key: &Key, rules: Vec<RouteRule>) -> Self {
        let mut object = RouteObject::default();
        object.metadata.name = Some(key.name.clone());
        object.metadata.namespace = Some(key.namespace.clone());
        object.spec.rules = rules;
        Self { resource, object: Arc::new(object), parents: BTreeMap::new() }
    }

    /// Whether the route is for requests, and not for connections.
    pub(super) fn is_http(&self) -> bool {
        [HTTP_ROUTE, GRPC_ROUTE].contains(&self.resource)
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.resource == GRPC_ROUTE
    }

    /// The references to parents, each with its position and its fields.
    pub(super) fn parent_references(&self) -> impl Iterator<Item = (usize, Reference<'_>, &ObjectRef)> {
        self.object.spec.parent_refs.iter().enumerate().map(|(position, parent)| {
            (position, Reference::read(parent, self.object.namespace(), GATEWAY.group, GATEWAY.kind), &**parent)
        })
    }

    /// The route's status: an item for each parent that is weft's, after the items of other controllers.
    pub(super) fn update(&self, results: &WriteResults<'_>) -> Update {
        let object = &*self.object;
        let stored = object.stored_status().parents;
        let (ours, mut parents) = split_by_controller(&stored);

        let mut faults = Vec::new();
        for (position, attachment) in &self.parents {
            let reference = &object.spec.parent_refs[*position].json;
            let former = ours.iter().find(|former| former.parent_ref == *reference);
            let conditions = Conditions::new(object, former.map_or(&[], |former| &former.conditions), results.now);

            let of_servers = || results.refused.get(&attachment.source).map(|why| Fault::new("UnsupportedValue", why));
            let refusal = attachment.refusal.clone().or_else(of_servers);
            let mut list = vec![
                conditions.unless("Accepted", refusal.as_ref()),
                conditions.unless("ResolvedRefs", attachment.unresolved.as_ref()),
            ];
            faults.extend(refusal.clone());
            faults.extend(attachment.unresolved.clone());
            if refusal.is_none()
                && let Some(fault) = &attachment.invalid_rule
            {
                list.push(conditions.stated("PartiallyInvalid", true, fault.reason, &fault.message));
                faults.push(fault.clone());
            }
            parents.push(json!({"parentRef": reference, "controllerName": GATEWAY_CONTROLLER, "conditions": list}));
        }

        let status = status_list("parents", &stored, &parents);
        Update { resource: self.resource, object: Arc::new(object.without_spec()), status, finalizers: None, faults }
    }
}
