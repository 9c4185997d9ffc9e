//! Joins each ADS stream of Envoy with a new one to the control plane. When one of the two ends, so does the other, and
//! Envoy tries again as it would without the relay.

use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tonic::{Request, Response, Status, Streaming};
use weft_client::env::Env;
use weft_client::{Tls, TlsSettings};
use weft_http::{Handler, Server, accept_unix};
use weft_proto::envoy::discovery::aggregated_discovery_service_server::{
    AggregatedDiscoveryService, AggregatedDiscoveryServiceServer,
};
use weft_proto::envoy::discovery::{
    DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse,
};
use weft_proxy_lite::ControlPlane;

use super::secrets::Secrets;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The control plane has a lower limit.
const REQUEST_MAX: usize = 64 << 20;

type Responses = mpsc::Sender<Result<DeltaDiscoveryResponse, Status>>;

/// A stream that Envoy has opened.
type Call = (Request<Streaming<DeltaDiscoveryRequest>>, Responses);

struct Service(mpsc::Sender<Call>);

pub(super) async fn serve(socket: UnixListener, addresses: &[String], tls: Option<&TlsSettings>) {
    let (sender, calls) = mpsc::channel(1);
    let service = AggregatedDiscoveryServiceServer::new(Service(sender)).max_decoding_message_size(REQUEST_MAX);
    let accepting = async {
        let mut server = Server::new(weft_http::grpc_builder(), Duration::MAX);
        loop {
            let stream = Box::new(accept_unix(&socket).await);
            server.spawn(stream, Handler::of_service(service.clone(), |_| {}).with_grpc_timeout());
        }
    };
    tokio::select! {
        () = accepting => {}
        () = relay_all(calls, addresses, tls) => {}
    }
}

/// Envoy has one stream at a time.
async fn relay_all(mut calls: mpsc::Receiver<Call>, addresses: &[String], tls: Option<&TlsSettings>) {
    let mut secrets = Secrets::default();
    let mut control_plane = ControlPlane { addresses: Vec::new(), tls: None, token: None };
    for address in addresses.iter().cycle() {
        let Some((request, responses)) = calls.recv().await else { return };
        control_plane.token = request.metadata().get("x-consul-token").cloned();
        let relayed = async {
            read_tls(&mut control_plane, tls)?;
            relay(&mut secrets, (request.into_inner(), &responses), &control_plane, address).await
        };
        tokio::select! {
            Err(status) = relayed => drop(responses.send(Err(status)).await),
            () = responses.closed() => {}
        }
    }
}

/// Reads the files for TLS with the control plane. If that fails, their former content stays.
fn read_tls(control_plane: &mut ControlPlane, settings: Option<&TlsSettings>) -> Result<(), Status> {
    let Some(settings) = settings else { return Ok(()) };
    match Tls::new(settings, &Env::default()) {
        Ok(tls) => control_plane.tls = Some((tls.config(), settings.server_name.clone())),
        Err(failure) if control_plane.tls.is_none() => return Err(Status::unavailable(failure.to_string())),
        Err(_) => {}
    }
    Ok(())
}

/// The error is the status with which Envoy's stream ends, which may be OK.
async fn relay(
    secrets: &mut Secrets,
    (mut of_envoy, to_envoy): (Streaming<DeltaDiscoveryRequest>, &Responses),
    control_plane: &ControlPlane,
    address: &str,
) -> Result<Infallible, Status> {
    // If the other side of a channel has gone, the next message from that side has the reason.
    let ended = || Status::ok("");
    let first = of_envoy.message().await?.ok_or_else(ended)?;
    // Renewals also arrive while no control plane answers.
    for response in secrets.begin() {
        let _ = to_envoy.send(Ok(response)).await;
    }
    let opened = control_plane.open_ads(address, vec![secrets.request(first)]).await;
    let (to_agent, mut of_agent) = opened.map_err(|error| Status::unavailable(format!("{address}: {error:#}")))?;
    let mut checks = interval(CHECK_EVERY);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            request = of_envoy.message() => drop(to_agent.send(secrets.request(request?.ok_or_else(ended)?)).await),
            response = of_agent.message() => drop(to_envoy.send(Ok(secrets.response(response?.ok_or_else(ended)?))).await),
            _ = checks.tick() => for response in secrets.check() {
                let _ = to_envoy.send(Ok(response)).await;
            },
        }
        if let Some(request) = secrets.report() {
            let _ = to_agent.send(request).await;
        }
    }
}

#[tonic::async_trait]
impl AggregatedDiscoveryService for Service {
    type StreamAggregatedResourcesStream = BoxStream<'static, Result<DiscoveryResponse, Status>>;
    type DeltaAggregatedResourcesStream = BoxStream<'static, Result<DeltaDiscoveryResponse, Status>>;

    async fn stream_aggregated_resources(
        &self,
        _: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::StreamAggregatedResourcesStream>, Status> {
        Err(Status::unimplemented("the relay of weft connect envoy expects incremental xDS"))
    }

    async fn delta_aggregated_resources(
        &self,
        request: Request<Streaming<DeltaDiscoveryRequest>>,
    ) -> Result<Response<Self::DeltaAggregatedResourcesStream>, Status> {
        let (sender, mut responses) = mpsc::channel(16);
        self.0.send((request, sender)).await.map_err(|_| Status::unavailable("the relay has ended"))?;
        Ok(Response::new(futures::stream::poll_fn(move |context| responses.poll_recv(context)).boxed()))
    }
}
