//! The connection and the ADS stream to the control plane.

use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tower::service_fn;
use weft_proto::envoy::discovery::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};

use crate::control_plane::{ControlPlane, describe};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// HTTP/2 keep-alive: the control plane is pinged after this time without a message.
const ALIVE_EVERY: Duration = Duration::from_secs(10);
const ALIVE_MAX: Duration = Duration::from_secs(5);

/// The number of xDS requests that may wait for a control plane that does not read. Beyond it, no resources are
/// applied.
const WAITING_MAX: usize = 64;

/// The maximum size of an xDS response, enough for the configuration of a proxy with thousands of upstreams.
const MESSAGE_MAX: usize = 256 << 20;

impl ControlPlane {
    /// Connects to `address`, and opens an ADS stream with its first requests.
    ///
    /// # Errors
    /// The control plane cannot be reached, is not trusted, or rejects the stream.
    pub async fn open_ads(
        &self,
        address: &str,
        first: Vec<DeltaDiscoveryRequest>,
    ) -> anyhow::Result<(mpsc::Sender<DeltaDiscoveryRequest>, Streaming<DeltaDiscoveryResponse>)> {
        subscribe(connect(self, address).await?, self.token.clone(), first).await
    }
}

/// Connects to the control plane at `address`: `HOST:PORT`.
///
/// # Errors
/// The control plane cannot be reached, or its certificate is not trusted.
pub(crate) async fn connect(control_plane: &ControlPlane, address: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_MAX)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(ALIVE_EVERY)
        .keep_alive_timeout(ALIVE_MAX)
        .keep_alive_while_idle(true);
    let Some((config, name)) = control_plane.tls.clone() else { return Ok(endpoint.connect().await?) };

    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let name = ServerName::try_from(name.unwrap_or_else(|| host.trim_matches(['[', ']']).to_owned()))?;

    let address = address.to_owned();
    let connector = service_fn(move |_| {
        let config = Arc::clone(&config);
        let name = name.clone();
        let address = address.clone();
        async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            TlsConnector::from(config).connect(name, stream).await.map(TokioIo::new)
        }
    });
    Ok(endpoint.connect_with_connector(connector).await?)
}

/// Opens the ADS stream to the control plane with its first requests. Later requests are sent through the returned
/// channel.
///
/// # Errors
/// The control plane rejects the stream.
pub(crate) async fn subscribe(
    channel: Channel,
    token: Option<AsciiMetadataValue>,
    first: Vec<DeltaDiscoveryRequest>,
) -> anyhow::Result<(mpsc::Sender<DeltaDiscoveryRequest>, Streaming<DeltaDiscoveryResponse>)> {
    let (sender, requests) = mpsc::channel(WAITING_MAX);
    for request in first {
        sender.send(request).await?;
    }
    let mut request = Request::new(ReceiverStream::new(requests));
    if let Some(token) = token {
        request.metadata_mut().insert("x-consul-token", token);
    }
    let mut client = AggregatedDiscoveryServiceClient::new(channel).max_decoding_message_size(MESSAGE_MAX);
    let responses = client.delta_aggregated_resources(request).await;
    let responses = responses.map_err(|status| anyhow::anyhow!(describe(&status)))?;
    Ok((sender, responses.into_inner()))
}
