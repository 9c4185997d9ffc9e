//! A route of any kind, and its status for each parent.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Reference, status_list};
use crate::cluster::Cluster;
use crate::config::conditions::{Conditions, Fault};
use crate::config::{Outcome, Update};
use crate::kubernetes::resource::{GATEWAY, GRPC_ROUTE, HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE};
use crate::kubernetes::{Object, Resource, items};
use crate::names::GATEWAY_CONTROLLER;
use crate::settings::Settings;

pub(super) struct Route {
    pub(super) resource: Resource,
    pub(super) object: Arc<Object>,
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
}

impl Route {
    /// All routes, from the oldest to the newest, which is their order among equal matches.
    pub(super) fn all(settings: &Settings, cluster: &Cluster) -> Vec<Self> {
        let of_kind = |resource: Resource| {
            let objects = cluster.all(&resource).filter(|object| settings.watches(object.namespace()));
            objects.map(move |object| Self { resource, object: Arc::clone(object), parents: BTreeMap::new() })
        };
        let mut routes: Vec<_> = [HTTP_ROUTE, GRPC_ROUTE, TLS_ROUTE, TCP_ROUTE].into_iter().flat_map(of_kind).collect();
        routes.sort_by_cached_key(|route| route.object.age());
        routes
    }

    /// Whether the route is for requests, and not for connections.
    pub(super) fn is_http(&self) -> bool {
        [HTTP_ROUTE, GRPC_ROUTE].contains(&self.resource)
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.resource == GRPC_ROUTE
    }

    /// The references to parents, each with its position and its fields.
    pub(super) fn parent_references(&self) -> impl Iterator<Item = (usize, Reference<'_>, &Value)> {
        let all = items(&self.object.spec["parentRefs"]).iter().enumerate();
        all.map(|(position, parent)| {
            (position, Reference::read(parent, &self.object, (GATEWAY.group, GATEWAY.kind)), parent)
        })
    }

    pub(super) fn update(&self, outcome: &Outcome<'_>) -> Update {
        let object = &*self.object;
        let (own, mut parents): (Vec<_>, Vec<_>) = items(&object.status["parents"])
            .iter()
            .cloned()
            .partition(|parent| parent["controllerName"] == GATEWAY_CONTROLLER);
        let mut faults = Vec::new();
        for (position, attachment) in &self.parents {
            let reference = &object.spec["parentRefs"][position];
            let former = own.iter().find(|former| former["parentRef"] == *reference);
            let conditions =
                Conditions { object, former: former.map_or(&Value::Null, |it| &it["conditions"]), now: outcome.now };
            let of_servers = || outcome.refused.get(&attachment.source).map(|why| Fault::new("UnsupportedValue", why));
            let refusal = attachment.refusal.clone().or_else(of_servers);
            let mut all = vec![
                conditions.unless("Accepted", refusal.as_ref()),
                conditions.unless("ResolvedRefs", attachment.unresolved.as_ref()),
            ];
            let invalid_rule = attachment.invalid_rule.as_ref().filter(|_| refusal.is_none());
            all.extend(
                invalid_rule.map(|fault| conditions.stated("PartiallyInvalid", true, fault.reason, &fault.message)),
            );
            faults.extend(
                [refusal.as_ref(), attachment.unresolved.as_ref(), invalid_rule].into_iter().flatten().cloned(),
            );
            parents.push(json!({"parentRef": reference, "controllerName": GATEWAY_CONTROLLER, "conditions": all}));
        }
        let status = status_list(object, "parents", &parents);
        Update { resource: self.resource, object: Arc::clone(&self.object), status, finalizers: None, faults }
    }
}
