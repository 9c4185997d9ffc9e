//! The resources that the agent has sent, and the subscriptions that follow from them. No IO.

use std::collections::BTreeSet;

use weft_client::failure::{Context, Failure};
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::message;
use weft_xds::resources::proxyless::Summary;
use weft_xds::resources::{LEAF, ROOTS};
use weft_xds::set::ResourceType::{
    self, Cluster, ClusterLoadAssignment, Listener, RouteConfiguration, Runtime, Secret,
};
use weft_xds::set::{PerType, Resource, ResourceSet};

/// The summary comes first, because it shows whether the agent supports gRPC programs.
const TYPES: [ResourceType; 6] = [Runtime, Secret, Cluster, ClusterLoadAssignment, Listener, RouteConfiguration];

#[derive(Default)]
pub(super) struct Cache {
    pub(super) set: ResourceSet,
    /// The names to which the current stream has subscribed; `None` before its first request of a type.
    subscribed: PerType<Option<BTreeSet<String>>>,
    /// Whether a response with listeners has arrived, even an empty one.
    has_listeners: bool,
}

impl Cache {
    /// The first requests of a new stream. They name the cached resources without versions, so the agent sends all of
    /// them again, and counts none as enforced before its ACK.
    pub(super) fn first_requests(&mut self) -> Vec<DeltaDiscoveryRequest> {
        self.subscribed = PerType::default();
        self.requests()
    }

    /// Applies a response, and returns the changes of subscriptions.
    pub(super) fn receive(
        &mut self,
        resource_type: ResourceType,
        response: &DeltaDiscoveryResponse,
    ) -> Result<Vec<DeltaDiscoveryRequest>, Failure> {
        // The only runtime resource is the summary, which an older server reports as removed.
        if resource_type == Runtime && !response.removed_resources.is_empty() {
            return Err(Failure::new("the server does not support gRPC without a sidecar: upgrade it"));
        }

        for body in response.resources.iter().filter_map(|resource| resource.resource.as_ref()) {
            self.set.insert(
                Resource::decode(resource_type, &body.value).context("the agent has sent an invalid resource")?,
            );
        }
        for name in &response.removed_resources {
            self.set.remove(resource_type, name);
        }

        self.has_listeners |= resource_type == Listener;
        Ok(self.requests())
    }

    /// Whether no resource is missing. A running program would take a missing one as removed.
    pub(super) fn is_complete(&self) -> bool {
        let has_all =
            |resource_type| self.wanted(resource_type).iter().all(|name| self.set.get(resource_type, name).is_some());
        self.has_listeners && TYPES.into_iter().all(has_all)
    }

    fn requests(&mut self) -> Vec<DeltaDiscoveryRequest> {
        TYPES.into_iter().filter_map(|resource_type| self.request(resource_type)).collect()
    }

    /// Updates the subscription of one type, and evicts the resources that are no longer needed. Returns the request for the
    /// agent, or `None` if the stream already has this subscription.
    fn request(&mut self, resource_type: ResourceType) -> Option<DeltaDiscoveryRequest> {
        let wanted = self.wanted(resource_type);
        if self.subscribed[resource_type].as_ref() == Some(&wanted) {
            return None;
        }

        let mut request = message!(DeltaDiscoveryRequest { type_url: resource_type.kind().type_url.to_owned() });
        if let Some(subscribed) = &self.subscribed[resource_type] {
            request.resource_names_subscribe = wanted.difference(subscribed).cloned().collect();
            request.resource_names_unsubscribe = subscribed.difference(&wanted).cloned().collect();
            for name in &request.resource_names_unsubscribe {
                self.set.remove(resource_type, name);
            }
        } else {
            // The first request of a stream names the cached resources without versions, so that all are sent again.
            request.resource_names_subscribe = wanted.iter().cloned().collect();
            for cached in self.set.iter(resource_type) {
                request.initial_resource_versions.insert(cached.name().to_string(), String::new());
            }
        }

        self.subscribed[resource_type] = Some(wanted);
        Some(request)
    }

    /// The names to subscribe to: the fixed ones, and those that cached resources refer to. Empty for the types with a
    /// wildcard subscription.
    fn wanted(&self, resource_type: ResourceType) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (kind, name) in [(Runtime, Summary::NAME), (Secret, LEAF), (Secret, ROOTS)] {
            if kind == resource_type {
                names.insert(name.to_owned());
            }
        }

        if let Some(parent_type) = resource_type.kind().parent {
            for reference in self.set.iter(parent_type).flat_map(|parent| parent.refs()) {
                if reference.of == resource_type {
                    names.insert(reference.name.to_string());
                }
            }
        }
        names
    }
}
