//! Envoy's access log service. The token of a stream is checked for each message, by the rules of xDS streams, so a proxy
//! reports only the calls of its own service.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use weft_mesh::Mesh;
use weft_model::catalog::Indexed;
use weft_model::trial::Trial;
use weft_policy::observed::{Refusal, ReportingProxy, TappedRequest, TrialPair};
use weft_policy::remembered::Reporter;
use weft_proto::envoy::access_log_entry::HttpAccessLogEntry;
use weft_proto::envoy::access_log_service::access_log_service_server::{AccessLogService, AccessLogServiceServer};
use weft_proto::envoy::access_log_service::stream_access_logs_message::{Identifier, LogEntries};
use weft_proto::envoy::access_log_service::{StreamAccessLogsMessage, StreamAccessLogsResponse};
use weft_state::{StateView, Store};
use weft_xds::authenticator::{Authenticator, node_name};
use weft_xds::resources::agent_log;

use super::LocalAccessLogs;
use super::entry::Reader;
use crate::recorder::Recorder;

/// The size limit of a message in bytes. Envoy sends 16 KiB and one more entry, and 60 KB about itself.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// How long a stream may wait before it says which proxy sends it.
const IDENTIFIER_MAX: Duration = Duration::from_secs(10);

/// The tonic server of the service. Cheap to clone.
pub type ProxyAccessLogs = InterceptedService<AccessLogServiceServer<Receiver>, Authenticator>;

pub struct Receiver {
    logs: LocalAccessLogs,
    recorder: Recorder,
    authenticator: Authenticator,
    store: Arc<Store>,
    mesh: Arc<Mesh>,
}

pub fn service(
    logs: LocalAccessLogs,
    recorder: Recorder,
    authenticator: Authenticator,
    store: Arc<Store>,
    mesh: Arc<Mesh>,
) -> ProxyAccessLogs {
    let server =
        AccessLogServiceServer::new(Receiver { logs, recorder, authenticator: authenticator.clone(), store, mesh });
    InterceptedService::new(server.max_decoding_message_size(MESSAGE_BYTES_MAX), authenticator)
}

/// What the first message of a stream says about the stream.
struct Sender {
    call: Request<()>,
    id: String,
    node_name: String,
    log: Log,
}

#[derive(Clone, Copy)]
enum Log {
    Refusals,
    Tap,
    PlainCallers,
    Outside,
    UnknownKeys,
}

#[tonic::async_trait]
impl AccessLogService for Receiver {
    async fn stream_access_logs(
        &self,
        request: Request<Streaming<StreamAccessLogsMessage>>,
    ) -> Result<Response<StreamAccessLogsResponse>, Status> {
        let (metadata, extensions, mut messages) = request.into_parts();
        let receive = async {
            let late = |_| Status::deadline_exceeded("the stream has sent no message");
            let first = timeout(IDENTIFIER_MAX, messages.message()).await.map_err(late)??.unwrap_or_default();
            let sender = Sender::of(Request::from_parts(metadata, extensions, ()), first.identifier)?;
            self.receive(&sender, first.log_entries)?;
            while let Some(message) = messages.message().await? {
                self.receive(&sender, message.log_entries)?;
            }
            Ok(Response::new(StreamAccessLogsResponse::default()))
        };
        tokio::select! {
            ended = receive => ended,
            () = self.store.waits_ended() => Err(Status::unavailable("the server is shutting down")),
        }
    }
}

impl Sender {
    fn of(call: Request<()>, identifier: Option<Identifier>) -> Result<Self, Status> {
        let Some(Identifier { node: Some(node), log_name, .. }) = identifier else {
            return Err(Status::invalid_argument("the first message has no identifier with the proxy's node"));
        };
        let log = match log_name.as_str() {
            agent_log::REFUSALS => Log::Refusals,
            agent_log::TAP => Log::Tap,
            agent_log::PLAIN_CALLERS => Log::PlainCallers,
            weft_names::outside::LOG => Log::Outside,
            agent_log::UNKNOWN_KEYS => Log::UnknownKeys,
            _ => {
                return Err(Status::invalid_argument(
                    "log_name is unknown: expected \"refusals\", \"plain\", \"outside\", \"unknown-keys\" or \"tap\"",
                ));
            }
        };
        Ok(Self { call, node_name: node_name(&node).to_owned(), id: node.id, log })
    }
}

impl Receiver {
    fn receive(&self, sender: &Sender, entries: Option<LogEntries>) -> Result<(), Status> {
        let (proxy, service) = self.authenticator.authenticate(&sender.call, &sender.id, &sender.node_name)?;
        let state = self.store.current();
        let view = StateView::new(&state);
        let reporting = ReportingProxy { node: proxy.node.clone(), id: proxy.id.to_string() };
        let reader = Reader::new(&self.mesh, &view, reporting, &service, weft_host::now());

        match (sender.log, entries) {
            (Log::Refusals, Some(LogEntries::HttpLogs(logs))) => {
                self.record(logs.log_entry.iter().filter_map(|entry| reader.refused_request(entry)).collect());
            }
            (Log::Refusals, Some(LogEntries::TcpLogs(logs))) => {
                self.record(logs.log_entry.iter().filter_map(|entry| reader.refused_connection(entry)).collect());
            }
            (Log::Tap, Some(LogEntries::HttpLogs(logs))) => {
                let mut requests = Vec::new();
                for entry in &logs.log_entry {
                    let Some(request) = reader.tapped(entry) else { continue };
                    if let Some(trial) = request.to.as_ref().and_then(|to| view.trial_of(to)) {
                        self.count(trial, entry, &request);
                    }
                    requests.push(request);
                }
                self.logs.taps.offer(&service, &requests);
            }
            (Log::PlainCallers, Some(LogEntries::TcpLogs(logs))) => {
                let trial = view.trial_of(&service);
                let now = weft_host::now();
                let reporter = Reporter { mesh: &self.mesh, view: &view, node: &proxy.node, service: &service, now };

                for connection in logs.log_entry.iter().filter_map(|entry| reader.plain_connection(entry)) {
                    let (called, port) = connection.called.map(|called| (called.ip(), called.port())).unzip();
                    // This table lists only the callers that strict mode would refuse.
                    if view.admitting_network(&service, connection.from, port).is_none() {
                        self.logs.plain_callers.lock().add(&service, connection, now);
                    }
                    self.recorder.note([reporter.plain_call_from(connection.from, called, port)]);

                    if let Some(trial) = trial
                        && let Some(tried) = trial.value.services.get(&service)
                        && tried.refuses_plain(Some(connection.from), port)
                    {
                        self.logs.trial.lock().add_plain(trial.create_index, &service, connection.is_new);
                    }
                }
            }
            (Log::Outside, Some(LogEntries::TcpLogs(logs))) => {
                let mut table = self.logs.outside.lock();
                for entry in &logs.log_entry {
                    if let Some((host, address)) = table.read(&service, entry, weft_host::now()) {
                        self.recorder.note_connection(&service, host, Some(address));
                    }
                }
            }
            (Log::UnknownKeys, Some(LogEntries::HttpLogs(_))) => {
                if let Some(registration) = view.own_service(&proxy.node, &proxy.id) {
                    self.logs.unknown_keys.note(&view, &service, registration.value.kind);
                }
            }
            (_, Some(_) | None) => {}
        }
        Ok(())
    }

    /// Counts a request if the proxy of a service in the trial has judged it.
    fn count(&self, trial: &Indexed<Trial>, entry: &HttpAccessLogEntry, request: &TappedRequest) {
        let to = request.to.as_ref().filter(|to| request.is_inbound && trial.value.services.contains_key(*to));
        if let Some((to, would_allow)) = to.zip(agent_log::trial_result(entry, trial.create_index)) {
            let pair = TrialPair { to: to.clone(), from: request.from.clone(), peer: request.peer.clone() };
            self.logs.trial.lock().add(trial.create_index, pair, request, would_allow);
        }
    }

    /// Counts refusals, and logs those that are due.
    fn record(&self, refusals: Vec<Refusal>) {
        let now = weft_host::now();
        for refusal in refusals {
            let Some(count) = self.logs.refusals.lock().add(refusal.clone(), now) else { continue };
            let Refusal { pair, revision, address, proxy, .. } = refusal;
            tracing::info!(
                target: "weft::refusals",
                from = pair.from.as_ref().map(|from| from.as_str()),
                peer = pair.peer,
                to = pair.to.as_str(),
                rule = pair.rule,
                revision,
                address,
                proxy = proxy.id,
                count,
                "call refused"
            );
        }
    }
}
