//! A delta ADS client that stores and acknowledges all resources.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use prost::{Message, Name};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use tonic::{Status, Streaming};
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::listener::Listener;

/// xDS resources of one type by name.
pub type Held<M> = BTreeMap<String, M>;

/// The versions of xDS resources by type URL and name.
pub type Versions = BTreeMap<String, BTreeMap<String, String>>;

/// One ADS stream of one proxy.
pub struct Stream {
    requests: mpsc::Sender<DeltaDiscoveryRequest>,
    responses: Streaming<DeltaDiscoveryResponse>,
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
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
        let (requests, receiver) = mpsc::channel(64);
        let mut client = AggregatedDiscoveryServiceClient::new(channel);
        let node = Node { id: id.into(), cluster: id.into(), ..Node::default() };
        let names = |url: &str| held.get(url).map(|names| names.keys().cloned().collect()).unwrap_or_default();
        let first = |url: String, resource_names_subscribe: Vec<String>| DeltaDiscoveryRequest {
            node: Some(node.clone()),
            initial_resource_versions: held.get(&url).cloned().unwrap_or_default().into_iter().collect(),
            type_url: url,
            resource_names_subscribe,
            ..DeltaDiscoveryRequest::default()
        };
        requests.send(first(Cluster::type_url(), vec![])).await.unwrap();
        requests.send(first(Listener::type_url(), vec![])).await.unwrap();
        requests.send(first(Secret::type_url(), vec!["roots".into(), "leaf".into()])).await.unwrap();
        let endpoints: Vec<String> = names(&ClusterLoadAssignment::type_url());
        if !endpoints.is_empty() {
            requests.send(first(ClusterLoadAssignment::type_url(), endpoints)).await.unwrap();
        }
        let responses = client.delta_aggregated_resources(ReceiverStream::new(receiver)).await;
        let responses = responses.unwrap().into_inner();
        Self { requests, responses, held: BTreeMap::new(), received: 0, log: Vec::new() }
    }

    /// Receives an xDS response and acknowledges it.
    pub async fn take(&mut self) -> Result<(), Status> {
        let response =
            self.responses.message().await?.ok_or_else(|| Status::cancelled("the stream ended without a status"))?;
        self.received += response.resources.len();
        let names: Vec<_> = response.resources.iter().map(|resource| resource.name.clone()).collect();
        self.log.push((response.type_url.clone(), names.clone()));
        let held = self.held.entry(response.type_url.clone()).or_default();
        for resource in response.resources {
            held.insert(resource.name, (resource.version, resource.resource.unwrap_or_default().value));
        }
        for name in &response.removed_resources {
            held.remove(name);
        }
        let acknowledgement = DeltaDiscoveryRequest {
            type_url: response.type_url.clone(),
            response_nonce: response.nonce,
            ..DeltaDiscoveryRequest::default()
        };
        // Sending the xDS acknowledgement fails if the stream is ending. The next read returns the reason.
        drop(self.requests.send(acknowledgement).await);
        if response.type_url == Cluster::type_url() {
            self.subscribe_endpoints(names).await;
        }
        Ok(())
    }

    async fn subscribe_endpoints(&mut self, clusters: Vec<String>) {
        let names: Vec<_> = clusters.into_iter().filter(|name| name != "local_app").collect();
        if names.is_empty() {
            return;
        }
        let request = DeltaDiscoveryRequest {
            type_url: ClusterLoadAssignment::type_url(),
            resource_names_subscribe: names,
            ..DeltaDiscoveryRequest::default()
        };
        drop(self.requests.send(request).await);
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
