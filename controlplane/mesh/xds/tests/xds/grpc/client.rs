//! An ADS client that prints responses as `cds a=1 b=2 -c`. [`Client::expect`] acknowledges the response,
//! [`Client::take`] does not.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::message;
use weft_testkit::{AdsClient, Xds, grpc_channel};
use weft_xds::session::Protocol;
use weft_xds::set::ResourceType;

use crate::support::{kind, show_body};

/// The time without a response that counts as silence.
const SILENCE: Duration = Duration::from_millis(150);

pub const BOTH: [Protocol; 2] = [Protocol::Delta, Protocol::Sotw];

pub fn node(id: &str) -> Node {
    message!(Node { id: id.to_owned() })
}

/// The fields of an xDS response that the tests compare.
#[derive(Debug)]
pub struct Got {
    response: DeltaDiscoveryResponse,
    pub nonce: String,
    pub version: String,
    /// The version of each resource by name; only with incremental xDS.
    pub versions: HashMap<String, String>,
    pub shown: String,
}

pub struct Client {
    pub ads: AdsClient,
    xds: Xds,
}

impl Client {
    pub async fn connect(address: SocketAddr, protocol: Protocol, id: &str) -> Self {
        Self::open(grpc_channel(address).await, protocol, Some(node(id)), None).await
    }

    pub async fn open(channel: Channel, protocol: Protocol, node: Option<Node>, token: Option<&str>) -> Self {
        let xds = match protocol {
            Protocol::Delta => Xds::Delta,
            Protocol::Sotw => Xds::StateOfTheWorld,
        };
        Self { ads: AdsClient::open(channel, xds, node, token, Vec::new()).await, xds }
    }

    /// Requests all resources of a type with a request that names none.
    pub async fn subscribe_all(&mut self, of: &str) {
        self.subscribe(of, &[]).await;
    }

    pub async fn subscribe(&mut self, of: &str, names: &[&str]) {
        self.ads.send(AdsClient::subscription(kind(of).kind().type_url, names)).await;
    }

    pub async fn unsubscribe(&mut self, of: &str, names: &[&str]) {
        let resource_names_unsubscribe = names.iter().map(|name| (*name).to_owned()).collect();
        let request = AdsClient::subscription(kind(of).kind().type_url, &[]);
        self.ads.send(message!(DeltaDiscoveryRequest { resource_names_unsubscribe, ..request })).await;
    }

    /// Receives an xDS response, compares it with the expected one, and acknowledges it.
    pub async fn expect(&mut self, shown: &str) -> Got {
        let got = self.take().await.expect("a response");
        assert_eq!(got.shown, shown);
        self.ack(&got).await;
        got
    }

    /// Panics if an xDS response arrives within [`SILENCE`].
    pub async fn expect_silence(&mut self) {
        if let Ok(got) = timeout(SILENCE, self.ads.receive()).await {
            panic!("unexpected response {got:?}");
        }
    }

    /// Expects that the ADS stream ends with this gRPC status code, and returns the status message.
    pub async fn expect_end(&mut self, code: Code) -> String {
        let status = self.take().await.expect_err("the end of the stream");
        assert_eq!(status.code(), code, "{status}");
        status.message().to_owned()
    }

    pub async fn take(&mut self) -> Result<Got, Status> {
        let response = self.ads.response().await?;
        let of = ResourceType::from_type_url(&response.type_url).unwrap();
        let mut shown = vec![of.kind().short.to_owned()];
        let mut versions = HashMap::new();
        for resource in &response.resources {
            let any = resource.resource.as_ref().unwrap();
            assert_eq!(any.type_url, response.type_url);
            let text = show_body(of, &any.value);
            if self.xds == Xds::Delta {
                assert!(text.starts_with(&format!("{}=", resource.name)));
                versions.insert(resource.name.clone(), resource.version.clone());
            }
            shown.push(text);
        }
        shown.extend(response.removed_resources.iter().map(|name| format!("-{name}")));
        let nonce = response.nonce.clone();
        let version = response.system_version_info.clone();
        Ok(Got { response, nonce, version, versions, shown: shown.join(" ") })
    }

    pub async fn ack(&mut self, got: &Got) {
        self.ads.ack(&got.response).await;
    }

    pub async fn nack(&mut self, got: &Got, message: &str) {
        self.ads.nack(&got.response, message).await;
    }
}
