//! An ADS stream that follows its server as a proxy does, and counts what it receives.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use prost::{Message, Name};
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::DeltaDiscoveryResponse;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::listener::Listener;
use weft_proto::message;
use weft_testkit::{AdsClient, Xds, grpc_channel};

/// An ADS stream.
pub(crate) struct Client {
    ads: AdsClient,
    /// The numbers of xDS resources and bytes received so far.
    pub(crate) resources: usize,
    pub(crate) bytes: usize,
}

impl Client {
    /// Connects as the proxy `id` and subscribes to all clusters and listeners.
    pub(crate) async fn open(address: SocketAddr, id: &str) -> Self {
        let node = message!(Node { id: id.into(), cluster: id.into() });
        let first = [Cluster::type_url(), Listener::type_url()].map(|type_url| AdsClient::subscription(&type_url, &[]));
        let ads = AdsClient::open(grpc_channel(address).await, Xds::Delta, Some(node), None, first.into()).await;
        Self { ads, resources: 0, bytes: 0 }
    }

    /// Receives and acknowledges the next response, and subscribes to the endpoints of new clusters.
    pub(crate) async fn next(&mut self) -> anyhow::Result<DeltaDiscoveryResponse> {
        let response = self.ads.follow().await?;
        self.resources += response.resources.len();
        self.bytes += response.encoded_len();
        Ok(response)
    }

    /// Receives responses until one has an endpoint with this port, and returns the time of its arrival.
    pub(crate) async fn until_port(&mut self, port: u32) -> anyhow::Result<Instant> {
        loop {
            let response = self.next().await?;
            if response.type_url == ClusterLoadAssignment::type_url() && holds_port(&response, port)? {
                return Ok(Instant::now());
            }
        }
    }

    /// Receives responses until none arrives for `quiet`.
    pub(crate) async fn settle(&mut self, quiet: Duration) -> anyhow::Result<()> {
        while let Ok(response) = tokio::time::timeout(quiet, self.next()).await {
            response?;
        }
        Ok(())
    }
}

fn holds_port(response: &DeltaDiscoveryResponse, port: u32) -> anyhow::Result<bool> {
    for any in response.resources.iter().filter_map(|resource| resource.resource.as_ref()) {
        let assignment = ClusterLoadAssignment::decode(any.value.as_slice())?;
        if format!("{assignment:?}").contains(&format!("PortValue({port})")) {
            return Ok(true);
        }
    }
    Ok(false)
}
