//! A delta ADS session without IO: the received resources, the subscriptions, and the requests to the control plane.
//!
//! A response is read (`receive`), its resources are applied, and only then it is acknowledged or rejected (`reply`).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use weft_proto::Any;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Resource as WireResource};
use weft_proto::google::rpc::Status;
use weft_proto::message;

use crate::config::{Kind, Resources};

/// `INVALID_ARGUMENT`
const REFUSED: i32 = 3;

#[derive(Default)]
pub(crate) struct Session {
    pub(crate) resources: Resources,
    /// The log index of the last response that this process has received, if its server has told it.
    pub(crate) index: Option<u64>,
    /// The number of streams that have ended or failed since that response.
    pub(crate) attempts: usize,
    copies: BTreeMap<Kind, BTreeMap<String, Copy>>,
    subscribed: BTreeMap<Kind, BTreeSet<String>>,
    /// Whether the encoded resources are kept, too, so that they can be saved to disk.
    has_messages: bool,
    /// The kinds of xDS resources that have changed since the last [`Session::take_changed`].
    changed: BTreeSet<Kind>,
}

/// A resource as the control plane has sent it.
struct Copy {
    version: String,
    /// The encoded resource. `None`: it is not kept.
    message: Option<Bytes>,
}

/// A response of the control plane that this proxy has not acknowledged or rejected yet.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) type_url: String,
    /// The names of the resources that the response adds, changes or removes.
    pub(crate) names: BTreeSet<String>,
    nonce: String,
    /// Why resources were rejected, each with its name.
    pub(crate) faults: Vec<String>,
}

impl Session {
    /// A delta ADS session that keeps the encoded resources, which [`Session::messages`] returns.
    pub(crate) fn with_messages() -> Self {
        Self { has_messages: true, ..Self::default() }
    }

    /// The first requests of an ADS stream. They name the versions of known resources, so that these are not sent
    /// again.
    pub(crate) fn begin(&mut self, node: &Node) -> Vec<DeltaDiscoveryRequest> {
        // Forgets resources that nothing refers to. A new stream has no subscriptions that would have to be cancelled.
        drop(self.update_subscriptions());
        self.subscribed.clear();
        let mut node = Some(node.clone());
        let mut first = Vec::new();

        // The revoked holders come with the roots, and must not arrive after a rule that admits their service.
        let mut kinds = Kind::ALL;
        kinds.sort_by_key(|kind| *kind != Kind::Secret);
        for kind in kinds {
            let names: BTreeSet<String> = self.resources.wanted(kind).into_iter().collect();
            if names.is_empty() && !kind.is_wildcard() {
                continue;
            }
            first.push(message!(DeltaDiscoveryRequest {
                node: node.take(),
                type_url: kind.type_url(),
                resource_names_subscribe: names.iter().cloned().collect(),
                initial_resource_versions: self.versions(kind),
            }));
            self.subscribed.insert(kind, names);
        }
        first
    }

    fn versions(&self, kind: Kind) -> HashMap<String, String> {
        let copies = self.copies.get(&kind).into_iter().flatten();
        copies.map(|(name, copy)| (name.clone(), copy.version.clone())).collect()
    }

    /// The kinds of xDS resources that have changed since the last call of this function.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<Kind> {
        std::mem::take(&mut self.changed)
    }

    /// All resources of a kind in one response, which [`Session::receive`] can read again.
    pub(crate) fn messages(&self, kind: Kind) -> DeltaDiscoveryResponse {
        let copies = self.copies.get(&kind).into_iter().flatten();
        let resource = |(name, copy): (&String, &Copy)| {
            let any = message!(Any { type_url: kind.type_url(), value: copy.message.as_ref()?.to_vec() });
            let name = name.clone();
            let version = copy.version.clone();
            Some(message!(WireResource { name, version, resource: Some(any) }))
        };
        message!(DeltaDiscoveryResponse { type_url: kind.type_url(), resources: copies.filter_map(resource).collect() })
    }

    /// Forgets a resource, so that the control plane sends it again.
    pub(crate) fn forget(&mut self, kind: Kind, name: &str) {
        self.resources.remove(kind, name);
        self.copies.entry(kind).or_default().remove(name);
        self.changed.insert(kind);
    }

    /// Stores and removes the resources of a delta xDS response. Returns their names and faults, for the ACK or NACK.
    ///
    /// A rejected listener, route configuration, filter or cluster fails closed, because its previous version may allow
    /// what the new one forbids. For rejected endpoints and secrets, the previous version stays in use.
    pub(crate) fn receive(&mut self, response: DeltaDiscoveryResponse) -> Received {
        let DeltaDiscoveryResponse { resources, removed_resources, type_url, nonce, .. } = response;
        let mut received = Received { type_url, names: BTreeSet::new(), nonce, faults: Vec::new() };
        let Some(kind) = Kind::of(&received.type_url) else {
            received.faults.push("the proxy has not subscribed to resources of this type".to_owned());
            return received;
        };

        let copies = self.copies.entry(kind).or_default();
        self.changed.insert(kind);
        let subscribed = self.subscribed.get(&kind);
        for resource in resources {
            let name = resource.name;
            // Ignore a resource that was sent before the control plane knew that the subscription is cancelled. It may
            // be outdated when the proxy subscribes again.
            if !kind.is_wildcard() && !subscribed.is_some_and(|subscribed| subscribed.contains(&name)) {
                continue;
            }

            received.names.insert(name.clone());
            let bytes = resource.resource.map(|any| any.value).unwrap_or_default();
            match self.resources.read(kind, &name, &bytes) {
                Ok(read) => {
                    self.resources.insert(name.clone(), read);
                    let message = self.has_messages.then(|| Bytes::from(bytes));
                    let mut version = resource.version;
                    if kind == Kind::Filter
                        && let Some(filter) = self.resources.filters.get(&name)
                        && !filter.faults.is_empty()
                    {
                        received.faults.extend(filter.faults.iter().map(|fault| format!("{name}: {fault}")));
                        // The filter is used despite its faults. Forget its version, which the control plane would take
                        // for an ACK after a reconnect.
                        version = String::new();
                    }
                    copies.insert(name, Copy { version, message });
                }
                Err(fault) => {
                    self.resources.refuse(kind, &name);
                    // The version of a rejected resource is forgotten, so that the control plane sends the resource
                    // again after a reconnect.
                    copies.remove(&name);
                    received.faults.push(format!("{name}: {fault}"));
                }
            }
        }

        for name in removed_resources {
            self.resources.remove(kind, &name);
            copies.remove(&name);
            received.names.insert(name);
        }
        received
    }

    /// Acknowledges or rejects a response of the control plane once its resources are in use. `unserved`: why listeners
    /// do not serve, by name. Only listeners of this response are reported, because the control plane attributes an
    /// error to the resources of the response.
    pub(crate) fn reply(received: Received, unserved: &BTreeMap<String, String>) -> DeltaDiscoveryRequest {
        let is_listener = Kind::of(&received.type_url) == Some(Kind::Listener);
        let listener_faults = unserved.iter().filter(|(name, _)| is_listener && received.names.contains(*name));
        let listener_faults = listener_faults.map(|(name, fault)| format!("{name}: {fault}"));
        let faults: Vec<_> = received.faults.iter().cloned().chain(listener_faults).collect();
        let refused = message!(Status { code: REFUSED, message: faults.join("; ") });
        message!(DeltaDiscoveryRequest {
            type_url: received.type_url,
            response_nonce: received.nonce,
            error_detail: (!faults.is_empty()).then_some(refused),
        })
    }

    /// Subscribes again to resources that the proxy has already received, so that the control plane sends them again.
    pub(crate) fn resubscribe(kind: Kind, names: Vec<String>) -> DeltaDiscoveryRequest {
        message!(DeltaDiscoveryRequest { type_url: kind.type_url(), resource_names_subscribe: names })
    }

    /// Subscribes to the resources that other resources refer to, and cancels subscriptions to those that nothing
    /// refers to.
    pub(crate) fn update_subscriptions(&mut self) -> Vec<DeltaDiscoveryRequest> {
        let mut requests = Vec::new();
        for kind in Kind::ALL.into_iter().filter(|kind| !kind.is_wildcard()) {
            let wanted: BTreeSet<String> = self.resources.wanted(kind).into_iter().collect();
            let subscribed = self.subscribed.entry(kind).or_default();
            if wanted == *subscribed {
                continue;
            }
            let dropped: Vec<String> = subscribed.difference(&wanted).cloned().collect();
            for name in &dropped {
                self.resources.remove(kind, name);
                self.copies.entry(kind).or_default().remove(name);
                self.changed.insert(kind);
            }
            requests.push(message!(DeltaDiscoveryRequest {
                type_url: kind.type_url(),
                resource_names_subscribe: wanted.difference(subscribed).cloned().collect(),
                resource_names_unsubscribe: dropped,
            }));
            *subscribed = wanted;
        }
        requests
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::envoy::cluster::Cluster;
    use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType};
    use weft_proto::envoy::discovery::Resource as Wire;

    use super::*;

    fn clusters(names: &[&str], discovery: DiscoveryType) -> DeltaDiscoveryResponse {
        let resources = names.iter().map(|name| {
            let cluster = message!(Cluster {
                name: (*name).to_owned(),
                cluster_discovery_type: Some(ClusterDiscoveryType::Type(discovery.into())),
            });
            message!(Wire {
                name: (*name).to_owned(),
                version: "1".to_owned(),
                resource: Some(weft_proto::any(&cluster)),
            })
        });
        message!(DeltaDiscoveryResponse {
            type_url: Kind::Cluster.type_url(),
            nonce: "7".to_owned(),
            resources: resources.collect(),
        })
    }

    #[test]
    fn subscriptions_follow_the_references_of_resources() {
        let mut session = Session::default();
        assert_eq!(session.begin(&Node::default()).len(), 2);
        let received = session.receive(clusters(&["a", "b"], DiscoveryType::Eds));
        let reply = Session::reply(received, &BTreeMap::new());
        assert_eq!((reply.response_nonce.as_str(), reply.error_detail), ("7", None));
        let subscribed = session.update_subscriptions();
        assert_eq!(subscribed[0].resource_names_subscribe, ["a", "b"]);
        assert_eq!(session.update_subscriptions(), []);
        let gone = message!(DeltaDiscoveryResponse {
            removed_resources: vec!["a".to_owned()],
            ..clusters(&[], DiscoveryType::Eds)
        });
        session.receive(gone);
        assert_eq!(session.update_subscriptions()[0].resource_names_unsubscribe, ["a"]);
        let again = session.begin(&Node::default());
        assert_eq!(again[0].initial_resource_versions.keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(again[1].resource_names_subscribe, ["b"]);
    }

    #[test]
    fn a_rejected_cluster_is_named_and_has_no_endpoints() {
        let mut session = Session::default();
        session.receive(clusters(&["a"], DiscoveryType::Eds));
        let received = session.receive(clusters(&["a"], DiscoveryType::Static));
        let reply = Session::reply(received, &BTreeMap::new());
        assert!(reply.error_detail.unwrap().message.starts_with("a: "));
        assert!(session.resources.clusters["a"].inline_endpoints().unwrap().list.is_empty());
    }
}
