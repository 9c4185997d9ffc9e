//! The resources that the agent has sent, and the subscriptions that follow from them. No IO.

use std::collections::BTreeSet;

use weft_client::failure::{Context, Failure};
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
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
        of: ResourceType,
        response: &DeltaDiscoveryResponse,
    ) -> Result<Vec<DeltaDiscoveryRequest>, Failure> {
        if of == Runtime && !response.removed_resources.is_empty() {
            return Err(Failure::new("the server does not support gRPC without a sidecar: upgrade it"));
        }
        for body in response.resources.iter().filter_map(|resource| resource.resource.as_ref()) {
            self.set.insert(Resource::decode(of, &body.value).context("the agent has sent an invalid resource")?);
        }
        for name in &response.removed_resources {
            self.set.remove(of, name);
        }
        self.has_listeners |= of == Listener;
        Ok(self.requests())
    }

    /// Whether no resource is missing. A running program would take a missing one as removed.
    pub(super) fn is_complete(&self) -> bool {
        let has_all = |of| self.wanted(of).iter().all(|name| self.set.get(of, name).is_some());
        self.has_listeners && TYPES.into_iter().all(has_all)
    }

    fn requests(&mut self) -> Vec<DeltaDiscoveryRequest> {
        TYPES.into_iter().filter_map(|of| self.request(of)).collect()
    }

    fn request(&mut self, of: ResourceType) -> Option<DeltaDiscoveryRequest> {
        let wanted = self.wanted(of);
        let former = self.subscribed[of].replace(wanted.clone());
        let is_first = former.is_none();
        let former = former.unwrap_or_default();
        for name in former.difference(&wanted) {
            self.set.remove(of, name);
        }
        let cached = self.set.iter(of).filter(|_| is_first);
        (is_first || former != wanted).then(|| DeltaDiscoveryRequest {
            type_url: of.kind().type_url.to_owned(),
            resource_names_subscribe: wanted.difference(&former).cloned().collect(),
            resource_names_unsubscribe: former.difference(&wanted).cloned().collect(),
            initial_resource_versions: cached.map(|resource| (resource.name().to_string(), String::new())).collect(),
            ..DeltaDiscoveryRequest::default()
        })
    }

    /// The names to subscribe to; none for the types with a wildcard.
    fn wanted(&self, of: ResourceType) -> BTreeSet<String> {
        let fixed = [(Runtime, Summary::NAME), (Secret, LEAF), (Secret, ROOTS)];
        let parents = of.kind().parent.into_iter().flat_map(|parent| self.set.iter(parent));
        let children = parents.flat_map(|parent| parent.refs()).map(|child| (child.of, &*child.name));
        children.chain(fixed).filter(|(kind, _)| *kind == of).map(|(_, name)| name.to_owned()).collect()
    }
}
