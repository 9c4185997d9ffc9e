//! The delta ADS session of a simulated sidecar, without IO. Of a resource it reads only the name, the version and the
//! references to other resources. It never unsubscribes, because no step removes an upstream.

use std::collections::BTreeMap;

use anyhow::Context;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::DeltaDiscoveryRequest;
use weft_proto::message;

use super::Event;
use super::wire::{all, at, text};
use crate::mesh::ProxyKind;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Cluster,
    Endpoints,
    Listener,
    Routes,
    Secret,
    Filter,
    Runtime,
}

/// In the order of the variants.
const TYPE_URLS: [(Kind, &str); 7] = [
    (Kind::Cluster, "type.googleapis.com/envoy.config.cluster.v3.Cluster"),
    (Kind::Endpoints, "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"),
    (Kind::Listener, "type.googleapis.com/envoy.config.listener.v3.Listener"),
    (Kind::Routes, "type.googleapis.com/envoy.config.route.v3.RouteConfiguration"),
    (Kind::Secret, "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"),
    (Kind::Filter, "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig"),
    (Kind::Runtime, "type.googleapis.com/envoy.service.runtime.v3.Runtime"),
];

pub(super) struct Session {
    proxy: ProxyKind,
    /// The version of each resource of the subscribed kinds; `None` until the resource arrives.
    versions: BTreeMap<Kind, BTreeMap<String, Option<String>>>,
}

/// What a response has brought, and the requests that answer it.
pub(super) struct Received {
    pub(super) requests: Vec<DeltaDiscoveryRequest>,
    pub(super) resources: usize,
    pub(super) event: Option<Event>,
}

impl Kind {
    const fn is_wildcard(self) -> bool {
        matches!(self, Self::Cluster | Self::Listener)
    }

    fn request(self) -> DeltaDiscoveryRequest {
        message!(DeltaDiscoveryRequest { type_url: TYPE_URLS[self as usize].1.to_owned() })
    }
}

impl Session {
    pub(super) fn new(proxy: ProxyKind) -> Self {
        // Envoy asks for listeners when its clusters are complete.
        let kinds = [Kind::Cluster].into_iter().chain((proxy == ProxyKind::Own).then_some(Kind::Listener));
        Self { proxy, versions: kinds.map(|kind| (kind, BTreeMap::new())).collect() }
    }

    /// The first requests of a stream. They name the known versions, except that of the small runtime layer: its
    /// response shows that the server has resumed the stream.
    pub(super) fn begin(&mut self, node: Node) -> Vec<DeltaDiscoveryRequest> {
        self.versions.insert(Kind::Runtime, [("weft".to_owned(), None)].into());
        let mut node = Some(node);
        let requests = self.versions.iter().map(|(kind, versions)| {
            let known = versions.iter().filter_map(|(name, version)| Some((name.clone(), version.clone()?)));
            message!(DeltaDiscoveryRequest {
                node: node.take(),
                resource_names_subscribe: if kind.is_wildcard() {
                    Vec::new()
                } else {
                    versions.keys().cloned().collect()
                },
                initial_resource_versions: known.collect(),
                ..kind.request()
            })
        });
        requests.collect()
    }

    /// Acknowledges an encoded `DeltaDiscoveryResponse`, and subscribes to what its resources refer to.
    pub(super) fn receive(&mut self, response: &[u8]) -> anyhow::Result<Received> {
        let [type_url, nonce] = [4, 5].map(|field| text(response, &[field]).unwrap_or_default());
        let (kind, _) = TYPE_URLS.into_iter().find(|(_, known)| *known == type_url).context("unknown type URL")?;
        let acknowledgement = message!(DeltaDiscoveryRequest { response_nonce: nonce.to_owned(), ..kind.request() });
        let mut received = Received { requests: vec![acknowledgement], resources: 0, event: None };
        let versions = self.versions.entry(kind).or_default();
        let mut wanted = Vec::new();
        for resource in all(response, 2) {
            let [version, name] = [1, 3].map(|field| text(resource, &[field]).unwrap_or_default());
            let body = at(resource, &[2, 2]).unwrap_or_default();
            versions.insert(name.to_owned(), Some(version.to_owned()));
            received.resources += 1;
            match kind {
                Kind::Cluster => {
                    received.event = Some(Event::Cluster);
                    wanted.extend(endpoints_of(name, body).map(|name| (Kind::Endpoints, name)));
                }
                Kind::Listener => wanted.extend(references_of(body)),
                Kind::Secret if name == "leaf" => received.event = Some(Event::Certificate),
                Kind::Endpoints | Kind::Routes | Kind::Secret | Kind::Filter | Kind::Runtime => {}
            }
        }
        for removed in all(response, 6) {
            versions.remove(str::from_utf8(removed)?);
        }
        if kind == Kind::Cluster {
            wanted.push((Kind::Secret, "roots"));
            wanted.extend((self.proxy == ProxyKind::Envoy).then_some((Kind::Secret, "leaf")));
        }
        received.requests.extend(self.subscribe(wanted));
        if !self.versions.contains_key(&Kind::Listener) && self.has_all() {
            self.versions.insert(Kind::Listener, BTreeMap::new());
            received.requests.push(Kind::Listener.request());
        }
        Ok(received)
    }

    /// Whether the sidecar has its listeners, and everything else that it has asked for.
    pub(super) fn is_complete(&self) -> bool {
        self.versions.contains_key(&Kind::Listener) && self.has_all()
    }

    fn has_all(&self) -> bool {
        self.versions.values().all(|versions| !versions.is_empty() && versions.values().all(Option::is_some))
    }

    /// The requests for those of the resources that have no subscription yet.
    fn subscribe(&mut self, wanted: Vec<(Kind, &str)>) -> impl Iterator<Item = DeltaDiscoveryRequest> + use<> {
        let mut added = BTreeMap::<Kind, Vec<String>>::new();
        for (kind, name) in wanted {
            let versions = self.versions.entry(kind).or_default();
            if !versions.contains_key(name) {
                versions.insert(name.to_owned(), None);
                added.entry(kind).or_default().push(name.to_owned());
            }
        }
        added
            .into_iter()
            .map(|(kind, names)| message!(DeltaDiscoveryRequest { resource_names_subscribe: names, ..kind.request() }))
    }
}

/// The name of a cluster's endpoints, from `eds_cluster_config.service_name`.
fn endpoints_of<'a>(name: &'a str, cluster: &'a [u8]) -> Option<&'a str> {
    Some(text(at(cluster, &[3])?, &[2]).unwrap_or(name))
}

/// The routes and the filter settings that the HTTP connection managers of a listener refer to.
fn references_of(listener: &[u8]) -> impl Iterator<Item = (Kind, &str)> {
    let filter_chains = all(listener, 3);
    let default_filter_chain = all(listener, 25);
    let filters = filter_chains.chain(default_filter_chain).flat_map(|chain| all(chain, 3));
    let is_http = |filter: &&[u8]| text(filter, &[4, 1]).is_some_and(|url| url.ends_with(".HttpConnectionManager"));
    filters.filter(is_http).filter_map(|filter| at(filter, &[4, 2])).flat_map(|manager| {
        let route_config_name = text(manager, &[3, 2]).map(|name| (Kind::Routes, name));
        let with_config_discovery = all(manager, 5).filter(|filter| at(filter, &[5]).is_some());
        with_config_discovery.filter_map(|filter| Some((Kind::Filter, text(filter, &[1])?))).chain(route_config_name)
    })
}
