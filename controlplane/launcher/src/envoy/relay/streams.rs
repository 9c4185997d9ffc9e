//! Joins each ADS stream of Envoy with a new one to the control plane. When one of the two ends, so does the other, and
//! Envoy tries again as it would without the relay.

use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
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
/// How long the relay waits for Envoy's answer to a renewal before it continues.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The maximum size of a request. It is generous, because the control plane enforces a lower one.
const REQUEST_MAX: usize = 64 << 20;

type Responses = mpsc::Sender<Result<DeltaDiscoveryResponse, Status>>;

/// A stream that Envoy has opened.
struct EnvoyStream {
    request: Request<Streaming<DeltaDiscoveryRequest>>,
    responses: Responses,
}

/// The ADS service, which hands each new stream to [`relay_all`].
struct Service(mpsc::Sender<EnvoyStream>);

/// Accepts Envoy's connections, and relays its streams to the control plane at `addresses`.
pub(super) async fn serve(socket: UnixListener, addresses: &[String], tls: Option<&TlsSettings>) {
    let (sender, streams) = mpsc::channel(1);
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
        () = relay_all(streams, addresses, tls) => {}
    }
}

/// Relays one stream after the other, since Envoy has only one at a time. Each stream goes to the next address.
async fn relay_all(mut streams: mpsc::Receiver<EnvoyStream>, addresses: &[String], tls: Option<&TlsSettings>) {
    let mut secrets = Secrets::default();
    let mut control_plane = ControlPlane { addresses: Vec::new(), tls: None, token: None };

    for address in addresses.iter().cycle() {
        let Some(EnvoyStream { request, responses }) = streams.recv().await else { return };
        control_plane.token = request.metadata().get("x-consul-token").cloned();

        let relayed = async {
            read_tls(&mut control_plane, tls)?;
            relay(&mut secrets, request.into_inner(), &responses, &control_plane, address).await
        };
        tokio::select! {
            Err(status) = relayed => {
                let _ = responses.send(Err(status)).await;
            }
            () = responses.closed() => {}
        }
    }
}

/// Reads the files for TLS with the control plane. If that fails, their previous content stays in use.
fn read_tls(control_plane: &mut ControlPlane, settings: Option<&TlsSettings>) -> Result<(), Status> {
    let Some(settings) = settings else { return Ok(()) };
    match Tls::new(settings, &Env::default()) {
        Ok(tls) => control_plane.tls = Some((tls.config(), settings.server_name.clone())),
        Err(failure) if control_plane.tls.is_none() => return Err(Status::unavailable(failure.to_string())),
        Err(_) => {}
    }
    Ok(())
}

/// Forwards messages in both directions, rewritten by `secrets`, and sends Envoy the certificate files that have changed.
///
/// Always returns the status with which Envoy's stream ends, which may be OK. Failed sends are ignored: if one side has gone,
/// the next read from that side has the reason.
async fn relay(
    secrets: &mut Secrets,
    mut from_envoy: Streaming<DeltaDiscoveryRequest>,
    to_envoy: &Responses,
    control_plane: &ControlPlane,
    address: &str,
) -> Result<Infallible, Status> {
    let first_request = next_message(&mut from_envoy).await?;

    // This comes before connecting, so that Envoy gets renewed certificates even while the control plane is down.
    // What the last stream has left open goes first, because a bad renewal in it would make Envoy reject the new ones.
    let unfinished = secrets.begin_stream();
    let first_request = secrets.rewrite_request(first_request);
    let mut later_requests = renew(unfinished, secrets, &mut from_envoy, to_envoy).await?;

    let renewals = secrets.check_files();
    later_requests.extend(renew(renewals, secrets, &mut from_envoy, to_envoy).await?);

    let opened = control_plane.open_ads(address, vec![first_request]).await;
    let (to_agent, mut from_agent) = opened.map_err(|error| Status::unavailable(format!("{address}: {error:#}")))?;
    for request in later_requests {
        let _ = to_agent.send(request).await;
    }

    let mut file_checks = interval(CHECK_EVERY);
    file_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            request = next_message(&mut from_envoy) => {
                let _ = to_agent.send(secrets.rewrite_request(request?)).await;
            }
            response = next_message(&mut from_agent) => {
                let _ = to_envoy.send(Ok(secrets.rewrite_response(response?))).await;
            }
            _ = file_checks.tick() => {
                let renewals = secrets.check_files();
                for request in renew(renewals, secrets, &mut from_envoy, to_envoy).await? {
                    let _ = to_agent.send(request).await;
                }
            }
        }

        // xDS can report a fault only in a NACK, so subscribe again to get a response that can be answered.
        if let Some(request) = secrets.report_changed_faults() {
            let _ = to_agent.send(request).await;
        }
    }
}

/// Sends Envoy one renewal at a time, and returns the requests for the control plane that have arrived meanwhile.
///
/// Envoy stores even a secret that it rejects, and then rejects the other secrets of that listener too. So a rejected
/// renewal is rolled back before the next one is sent.
async fn renew(
    renewals: Vec<DeltaDiscoveryResponse>,
    secrets: &mut Secrets,
    from_envoy: &mut Streaming<DeltaDiscoveryRequest>,
    to_envoy: &Responses,
) -> Result<Vec<DeltaDiscoveryRequest>, Status> {
    let mut requests = Vec::new();
    for renewal in renewals {
        let nonce = renewal.nonce.clone();
        requests.extend(exchange(renewal, secrets, from_envoy, to_envoy).await?);

        if let Some(rollback) = secrets.rollback(&nonce) {
            requests.extend(exchange(rollback, secrets, from_envoy, to_envoy).await?);
        }
    }
    Ok(requests)
}

/// Sends Envoy a response, and returns its rewritten requests up to the answer.
async fn exchange(
    response: DeltaDiscoveryResponse,
    secrets: &mut Secrets,
    from_envoy: &mut Streaming<DeltaDiscoveryRequest>,
    to_envoy: &Responses,
) -> Result<Vec<DeltaDiscoveryRequest>, Status> {
    let nonce = response.nonce.clone();
    let _ = to_envoy.send(Ok(response)).await;

    let deadline = Instant::now() + ANSWER_WITHIN;
    let mut requests = Vec::new();
    while let Ok(request) = timeout_at(deadline, next_message(from_envoy)).await {
        let request = secrets.rewrite_request(request?);
        let is_answer = request.response_nonce == nonce;
        requests.push(request);
        if is_answer {
            break;
        }
    }
    Ok(requests)
}

/// Reads a message. The regular end of the stream is an error with the status OK.
async fn next_message<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    stream.message().await?.ok_or_else(|| Status::ok(""))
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
        let stream = EnvoyStream { request, responses: sender };
        self.0.send(stream).await.map_err(|_| Status::unavailable("the relay has ended"))?;
        Ok(Response::new(futures::stream::poll_fn(move |context| responses.poll_recv(context)).boxed()))
    }
}
