//! An ADS stream that stores and acknowledges all resources.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use prost::{Message, Name};
use tokio::time::timeout;
use tonic::Status;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::DeltaDiscoveryRequest;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::listener::Listener;
use weft_proto::message;
use weft_testkit::{AdsClient, Xds, grpc_channel};

/// xDS resources of one type by name.
pub type Held<M> = BTreeMap<String, M>;

/// The versions of xDS resources by type URL and name.
pub type Versions = BTreeMap<String, BTreeMap<String, String>>;

/// One ADS stream of one proxy.
pub struct Stream {
    client: AdsClient,
    held: BTreeMap<String, BTreeMap<String, (String, Vec<u8>)>>,
    /// The number of xDS resources received, repetitions included.
    pub received: usize,
    /// Each xDS response: its resource type, and the names of its resources.
    pub log: Vec<(String, Vec<String>)>,
}

impl Stream {
    /// Connects as the proxy `id` and asks for all clusters and listeners, the endpoints of its
    /// clusters, and both secrets.
    pub async fn open(address: SocketAddr, id: &str) -> Self {
        Self::reopen(address, id, &Versions::new()).await
    }

    /// Like [`Stream::open`], with the resource versions of an earlier stream.
    pub async fn reopen(address: SocketAddr, id: &str, held: &Versions) -> Self {
        let node = message!(Node { id: id.into(), cluster: id.into() });
        Self::of_node(address, node, held).await
    }

    /// Like [`Stream::reopen`], for a proxy that describes itself with this xDS node.
    pub async fn of_node(address: SocketAddr, node: Node, held: &Versions) -> Self {
        let names = |url: &str| held.get(url).map(|names| names.keys().cloned().collect()).unwrap_or_default();
        let first = |url: String, resource_names_subscribe: Vec<String>| {
            message!(DeltaDiscoveryRequest {
                initial_resource_versions: held.get(&url).cloned().unwrap_or_default().into_iter().collect(),
                type_url: url,
                resource_names_subscribe,
            })
        };
        let mut requests = vec![
            first(Cluster::type_url(), vec![]),
            first(Listener::type_url(), vec![]),
            first(Secret::type_url(), vec!["roots".into(), "leaf".into()]),
        ];
        let endpoints: Vec<String> = names(&ClusterLoadAssignment::type_url());
        if !endpoints.is_empty() {
            requests.push(first(ClusterLoadAssignment::type_url(), endpoints));
        }
        let client = AdsClient::open(grpc_channel(address).await, Xds::Delta, Some(node), None, requests).await;
        Self { client, held: BTreeMap::new(), received: 0, log: Vec::new() }
    }

    /// Receives an xDS response and acknowledges it.
    pub async fn take(&mut self) -> Result<(), Status> {
        let response = self.client.follow().await?;
        self.received += response.resources.len();
        let names: Vec<_> = response.resources.iter().map(|resource| resource.name.clone()).collect();
        self.log.push((response.type_url.clone(), names));
        let held = self.held.entry(response.type_url.clone()).or_default();
        for resource in response.resources {
            held.insert(resource.name, (resource.version, resource.resource.unwrap_or_default().value));
        }
        for name in &response.removed_resources {
            held.remove(name);
        }
        Ok(())
    }

    /// Receives xDS responses until the stored resources of a type are as wanted.
    pub async fn until<M: Message + Name + Default>(&mut self, wanted: impl Fn(&Held<M>) -> bool) -> Held<M> {
        let waiting = async {
            loop {
                let held = self.held::<M>();
                if wanted(&held) {
                    return held;
                }
                self.take().await.unwrap();
            }
        };
        timeout(Duration::from_secs(30), waiting).await.expect("the wanted resources did not come")
    }

    /// Receives xDS responses until none arrives for this long.
    pub async fn quiet(&mut self, pause: Duration) {
        while let Ok(taken) = timeout(pause, self.take()).await {
            taken.unwrap();
        }
    }

    /// Receives xDS responses until the stream ends. Returns the stream's gRPC status.
    pub async fn ended(&mut self) -> Status {
        loop {
            if let Err(status) = self.take().await {
                return status;
            }
        }
    }

    /// The stored xDS resources of a type.
    pub fn held<M: Message + Name + Default>(&self) -> Held<M> {
        let held = self.held.get(&M::type_url()).into_iter().flatten();
        held.map(|(name, (_, body))| (name.clone(), M::decode(body.as_slice()).unwrap())).collect()
    }

    /// The versions of all stored xDS resources.
    pub fn versions(&self) -> Versions {
        let of_type = |held: &BTreeMap<String, (String, Vec<u8>)>| {
            held.iter().map(|(name, (version, _))| (name.clone(), version.clone())).collect()
        };
        self.held.iter().map(|(url, held)| (url.clone(), of_type(held))).collect()
    }
}
