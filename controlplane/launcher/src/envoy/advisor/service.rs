//! The four gRPC streams that Envoy opens to its advisor.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use prost::Message;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use weft_http::{Handler, Server, accept_unix};
use weft_proto::envoy::access_log_service::StreamAccessLogsMessage;
use weft_proto::envoy::access_log_service::stream_access_logs_message::LogEntries;
use weft_proto::envoy::discovery::DiscoveryResponse;
use weft_proto::envoy::endpoint::ClusterStats;
use weft_proto::envoy::load_stats::LoadStatsResponse;
use weft_proto::message;
use weft_resilience::wire::CLUSTER_HEADER;

use super::switches::RENEW_EVERY;
use super::{Advisor, admission};

const MESSAGE_MAX: usize = 64 << 20;

pub(super) type Responses<T> = mpsc::Sender<Result<T, Status>>;

/// `LoadStatsRequest` without its node, which lists all of Envoy's extensions in each report.
#[derive(Message)]
struct LoadReport {
    #[prost(message, repeated, tag = "2")]
    cluster_stats: Vec<ClusterStats>,
}

pub(super) async fn serve(advisor: &Arc<Advisor>, socket: std::os::unix::net::UnixListener) -> io::Result<Infallible> {
    socket.set_nonblocking(true)?;
    let socket = UnixListener::from_std(socket)?;

    let mut builder = weft_http::grpc_builder();
    // Envoy resets the stream of each abandoned request.
    builder.http2().max_pending_accept_reset_streams(100_000).max_local_error_reset_streams(None);
    let mut server = Server::new(builder, Duration::MAX);
    loop {
        let stream = Box::new(accept_unix(&socket).await);
        let advisor = Arc::clone(advisor);
        let handler = Handler::new(move |request| {
            route(Arc::clone(&advisor), request.map(Body::new)).map(|response| Ok(response.map(weft_http::Body::new)))
        });
        server.spawn(stream, handler);
    }
}

async fn route(advisor: Arc<Advisor>, request: http::Request<Body>) -> http::Response<Body> {
    match request.uri().path().rsplit('/').next() {
        Some("StreamLoadStats") => {
            stream(request, Box::new(|reports, to| take_load(advisor, reports, to).boxed())).await
        }
        Some("StreamAccessLogs") => stream(request, Box::new(|logs, to| take_logs(advisor, logs, to).boxed())).await,
        Some("StreamRuntime") => stream(request, Box::new(|acks, to| send_switches(advisor, acks, to).boxed())).await,
        Some("Process") => {
            let cluster = request.headers().get(CLUSTER_HEADER).and_then(|name| name.to_str().ok());
            let cluster = cluster.unwrap_or_default().to_owned();
            let admit = |messages, to| async move { admission::admit(&advisor, &cluster, messages, to).await }.boxed();
            stream(request, Box::new(admit)).await
        }
        Some(_) | None => Status::unimplemented("the advisor has no such method").into_http(),
    }
}

async fn take_load(
    advisor: Arc<Advisor>,
    mut reports: Streaming<LoadReport>,
    to: Responses<LoadStatsResponse>,
) -> Option<()> {
    let mut asked = None;
    loop {
        let interval = advisor.add_load(&reports.message().await.ok()??.cluster_stats);
        if asked.replace(interval) != Some(interval) {
            let response = message!(LoadStatsResponse {
                send_all_clusters: true,
                report_endpoint_granularity: true,
                load_reporting_interval: Some(super::wire_duration(interval)),
            });
            to.send(Ok(response)).await.ok()?;
        }
    }
}

async fn take_logs(
    advisor: Arc<Advisor>,
    mut logs: Streaming<StreamAccessLogsMessage>,
    _open: Responses<()>,
) -> Option<()> {
    loop {
        match logs.message().await.ok()??.log_entries {
            Some(LogEntries::HttpLogs(entries)) => advisor.add_times(&entries.log_entry),
            Some(LogEntries::TcpLogs(entries)) => advisor.add_callers(&entries.log_entry),
            Some(_) | None => {}
        }
    }
}

async fn send_switches(advisor: Arc<Advisor>, mut acks: Streaming<()>, to: Responses<DiscoveryResponse>) -> Option<()> {
    let mut changes = advisor.switches.subscribe();
    acks.message().await.ok()??;

    for version in 1.. {
        let switches = changes.borrow_and_update().clone();
        to.send(Ok(switches.response(version))).await.ok()?;

        let renew_at = Instant::now() + RENEW_EVERY;
        loop {
            tokio::select! {
                ack = acks.message() => ack.ok()??,
                _ = changes.changed() => break,
                () = sleep_until(renew_at), if switches.expires() => break,
            }
        }
    }
    None
}

/// The task of a stream. The stream ends with it.
type Task<In, Out> = Box<dyn FnOnce(Streaming<In>, Responses<Out>) -> BoxFuture<'static, Option<()>> + Send>;

async fn stream<In, Out>(request: http::Request<Body>, task: Task<In, Out>) -> http::Response<Body>
where
    In: Message + Default + 'static,
    Out: Message + 'static,
{
    let mut grpc = Grpc::new(ProstCodec::<Out, In>::default()).max_decoding_message_size(MESSAGE_MAX);
    grpc.streaming(Spawn(Some(task)), request).await
}

struct Spawn<In, Out>(Option<Task<In, Out>>);

impl<In, Out: Send + 'static> StreamingService<In> for Spawn<In, Out> {
    type Response = Out;
    type ResponseStream = BoxStream<'static, Result<Out, Status>>;
    type Future = Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<In>>) -> Self::Future {
        let (sender, mut responses) = mpsc::channel(2);
        if let Some(task) = self.0.take() {
            weft_tasks::spawn(task(request.into_inner(), sender).map(drop));
        }
        ready(Ok(Response::new(futures::stream::poll_fn(move |context| responses.poll_recv(context)).boxed())))
    }
}
