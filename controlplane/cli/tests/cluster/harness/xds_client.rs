//! An xDS client that acknowledges a response only when the test asks for it.

use std::time::Duration;

use futures::channel::mpsc;
use tokio::time::timeout;
use tonic::Streaming;
use tonic::transport::Endpoint;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};

/// The time limit for each xDS response.
const RESPONSE: Duration = Duration::from_secs(60);

/// An xDS stream of the sidecar of `web`, which is registered on the server `n1`.
pub(crate) struct XdsClient {
    requests: mpsc::Sender<DeltaDiscoveryRequest>,
    responses: Streaming<DeltaDiscoveryResponse>,
}

/// An xDS response with resources of one type.
pub(crate) struct XdsResponse {
    type_url: String,
    nonce: String,
    /// The response's xDS resources in protobuf encoding, in which strings are readable.
    pub(crate) text: String,
}

impl XdsClient {
    /// Connects to the server at this address, and subscribes to xDS resources of one type. Without names, it
    /// subscribes to all of them.
    pub(crate) async fn open(address: &str, type_url: String, names: &[&str]) -> Self {
        let resource_names_subscribe = names.iter().map(|name| (*name).to_owned()).collect();
        let first = DeltaDiscoveryRequest { type_url, resource_names_subscribe, ..DeltaDiscoveryRequest::default() };
        Self::begin(address, first).await
    }

    /// Connects as a proxy that has a resource of this type, and returns the error with which the server ends the stream.
    pub(crate) async fn refusal_of_resuming(address: &str, type_url: String) -> String {
        let initial_resource_versions = [("held".to_owned(), "1".to_owned())].into();
        let first = DeltaDiscoveryRequest { type_url, initial_resource_versions, ..DeltaDiscoveryRequest::default() };
        let mut client = Self::begin(address, first).await;
        let response = timeout(RESPONSE, client.responses.message()).await.expect("the server answers");
        response.expect_err("the server sends no resources").message().to_owned()
    }

    async fn begin(address: &str, first: DeltaDiscoveryRequest) -> Self {
        let node_name = Value { kind: Some(Kind::StringValue("n1".to_owned())) };
        let metadata = Struct { fields: [("node_name".to_owned(), node_name)].into() };
        let node = Node { id: "web-sidecar-proxy".to_owned(), metadata: Some(metadata), ..Node::default() };
        let (mut requests, sent) = mpsc::channel(8);
        requests.try_send(DeltaDiscoveryRequest { node: Some(node), ..first }).unwrap();
        let channel = Endpoint::from_shared(format!("http://{address}:8502")).unwrap().connect().await.unwrap();
        let mut client = AggregatedDiscoveryServiceClient::new(channel);
        let opened = timeout(RESPONSE, client.delta_aggregated_resources(sent)).await.expect("the server answers");
        Self { requests, responses: opened.unwrap().into_inner() }
    }

    pub(crate) async fn response(&mut self) -> XdsResponse {
        let response = timeout(RESPONSE, self.responses.message()).await.expect("the server sends a response");
        let response = response.unwrap().expect("the server keeps the stream open");
        let bodies = response.resources.iter().filter_map(|resource| resource.resource.as_ref());
        let text = bodies.map(|body| String::from_utf8_lossy(&body.value)).collect();
        XdsResponse { type_url: response.type_url, nonce: response.nonce, text }
    }

    pub(crate) fn acknowledge(&mut self, response: XdsResponse) {
        let XdsResponse { type_url, nonce, .. } = response;
        let request = DeltaDiscoveryRequest { type_url, response_nonce: nonce, ..DeltaDiscoveryRequest::default() };
        self.requests.try_send(request).unwrap();
    }
}
