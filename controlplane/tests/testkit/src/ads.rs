//! A client of the aggregated discovery service (ADS) for both variants of xDS.
//!
//! Callers see only the messages of incremental xDS. For the state-of-the-world variant, the client translates them.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Display;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use weft_proto::Name;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use weft_proto::envoy::discovery::{
    DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse, Resource,
};
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::google::rpc;
use weft_proto::message;

/// The time limit for the start of a stream, and of [`AdsClient::response`].
const TIMEOUT: Duration = Duration::from_secs(60);

/// A variant of the xDS protocol.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Xds {
    Delta,
    StateOfTheWorld,
}

/// Opens a gRPC connection without TLS to `HOST:PORT`.
pub async fn grpc_channel(address: impl Display) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// One ADS stream.
pub struct AdsClient {
    /// The node that the next request names.
    pub node: Option<Node>,
    requests: mpsc::Sender<Sent>,
    responses: BoxStream<'static, Result<DeltaDiscoveryResponse, Status>>,
}

/// A request, and the version of the response if the request acknowledges one.
type Sent = (DeltaDiscoveryRequest, Option<String>);

impl AdsClient {
    /// Opens a stream, and sends the `first` requests without waiting for the server.
    pub async fn open(
        channel: Channel,
        xds: Xds,
        mut node: Option<Node>,
        token: Option<&str>,
        first: Vec<DeltaDiscoveryRequest>,
    ) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let first =
            first.into_iter().map(|request| (message!(DeltaDiscoveryRequest { node: node.take(), ..request }), None));
        let sent = futures::stream::iter(Vec::from_iter(first)).chain(ReceiverStream::new(receiver));
        let mut ads = AggregatedDiscoveryServiceClient::new(channel);
        let opened = async {
            match xds {
                Xds::Delta => {
                    let sent = sent.map(|(request, _)| request);
                    ads.delta_aggregated_resources(call(sent, token)).await.unwrap().into_inner().boxed()
                }
                Xds::StateOfTheWorld => {
                    let sent = sent.map(to_state_of_the_world());
                    let responses = ads.stream_aggregated_resources(call(sent, token)).await.unwrap();
                    responses.into_inner().map_ok(to_delta).boxed()
                }
            }
        };
        let responses = tokio::time::timeout(TIMEOUT, opened).await.expect("the server accepts the stream");
        Self { node, requests, responses }
    }

    /// A request for resources of a type. Without names, it asks for all of them.
    pub fn subscription(type_url: &str, names: &[&str]) -> DeltaDiscoveryRequest {
        let resource_names_subscribe = names.iter().map(|name| (*name).to_owned()).collect();
        message!(DeltaDiscoveryRequest { type_url: type_url.to_owned(), resource_names_subscribe })
    }

    /// Sends a request. If the server has ended the stream, the next response has the reason.
    pub async fn send(&mut self, request: DeltaDiscoveryRequest) {
        self.enqueue(request, None).await;
    }

    pub async fn ack(&mut self, response: &DeltaDiscoveryResponse) {
        self.enqueue(answer(response), Some(response.system_version_info.clone())).await;
    }

    pub async fn nack(&mut self, response: &DeltaDiscoveryResponse, message: &str) {
        let error_detail = Some(message!(rpc::Status { code: 3, message: message.to_owned() }));
        self.send(message!(DeltaDiscoveryRequest { error_detail, ..answer(response) })).await;
    }

    async fn enqueue(&mut self, request: DeltaDiscoveryRequest, accepted: Option<String>) {
        drop(
            self.requests.send((message!(DeltaDiscoveryRequest { node: self.node.take(), ..request }), accepted)).await,
        );
    }

    /// Waits for a response without a time limit. The error is the status with which the stream has ended, even OK.
    pub async fn receive(&mut self) -> Result<DeltaDiscoveryResponse, Status> {
        self.responses.next().await.unwrap_or_else(|| Err(Status::ok("")))
    }

    /// Like [`Self::receive`], but panics after a minute.
    pub async fn response(&mut self) -> Result<DeltaDiscoveryResponse, Status> {
        tokio::time::timeout(TIMEOUT, self.receive()).await.expect("a response or the end of the stream")
    }

    /// Does what a proxy does: receives a response, acknowledges it, and subscribes to the endpoints of its clusters.
    pub async fn follow(&mut self) -> Result<DeltaDiscoveryResponse, Status> {
        let response = self.receive().await?;
        self.ack(&response).await;
        if response.type_url == Cluster::type_url() {
            let names = response.resources.iter().map(|cluster| cluster.name.as_str());
            let names: Vec<_> = names.filter(|name| *name != "local_app").collect();
            if !names.is_empty() {
                self.send(Self::subscription(&ClusterLoadAssignment::type_url(), &names)).await;
            }
        }
        Ok(response)
    }
}

fn answer(response: &DeltaDiscoveryResponse) -> DeltaDiscoveryRequest {
    message!(DeltaDiscoveryRequest {
        response_nonce: response.nonce.clone(),
        ..AdsClient::subscription(&response.type_url, &[])
    })
}

fn call<T>(requests: T, token: Option<&str>) -> Request<T> {
    let mut request = Request::new(requests);
    if let Some(token) = token {
        request.metadata_mut().insert("x-consul-token", token.parse().unwrap());
    }
    request
}

/// In the state-of-the-world variant, each request repeats all names, the last nonce and the last accepted version.
fn to_state_of_the_world() -> impl FnMut(Sent) -> DiscoveryRequest {
    let mut types = HashMap::<String, (BTreeSet<String>, String, String)>::new();
    move |(request, accepted)| {
        let (names, nonce, version) = types.entry(request.type_url.clone()).or_default();
        names.extend(request.resource_names_subscribe);
        names.retain(|name| !request.resource_names_unsubscribe.contains(name));
        if !request.response_nonce.is_empty() {
            *nonce = request.response_nonce;
        }
        if let Some(accepted) = accepted {
            *version = accepted;
        }
        message!(DiscoveryRequest {
            node: request.node,
            resource_names: names.iter().cloned().collect(),
            response_nonce: nonce.clone(),
            version_info: version.clone(),
            type_url: request.type_url,
            error_detail: request.error_detail,
        })
    }
}

/// The resources of a state-of-the-world response have neither names nor versions.
fn to_delta(response: DiscoveryResponse) -> DeltaDiscoveryResponse {
    let resources = response.resources.into_iter().map(|any| message!(Resource { resource: Some(any) }));
    message!(DeltaDiscoveryResponse {
        resources: resources.collect(),
        type_url: response.type_url,
        nonce: response.nonce,
        system_version_info: response.version_info,
    })
}
