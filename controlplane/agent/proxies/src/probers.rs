//! The streams on which proxies wait for the tasks of `weft verify`. A proxy has one stream, and its token is checked again
//! for each task.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};
use weft_calls::Handlers;
use weft_host::{PROBE, PROBE_MAX, ProbeQuery};
use weft_mesh::ProxyId;
use weft_probe::task::{MESSAGE_BYTES_MAX, Reply, Task};
use weft_proto::probe::probe_service_server::{ProbeService, ProbeServiceServer};
use weft_proto::probe::{ProbeReply, ProbeTask};
use weft_state::Store;
use weft_xds::authenticator::Authenticator;

/// How long a stream may wait before it names its proxy.
const INTRODUCTION_MAX: Duration = Duration::from_secs(10);
/// The number of tasks that may wait to be sent to one proxy.
const WAITING_MAX: usize = 64;

/// The tonic server of the service.
pub type ProbeStreams = InterceptedService<ProbeServiceServer<Probers>, Authenticator>;

/// The probers that are connected to this server. Cheap to clone.
#[derive(Clone)]
pub struct Probers {
    streams: Arc<Mutex<HashMap<ProxyId, mpsc::Sender<Box<Job>>>>>,
    authenticator: Authenticator,
    store: Arc<Store>,
}

struct Job {
    task: Task,
    reply: oneshot::Sender<Reply>,
}

impl Probers {
    #[must_use]
    pub fn new(authenticator: Authenticator, store: Arc<Store>) -> Self {
        Self { streams: Arc::default(), authenticator, store }
    }

    #[must_use]
    pub fn service(&self) -> ProbeStreams {
        let server = ProbeServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        InterceptedService::new(server, self.authenticator.clone())
    }

    /// Passes on the tasks of all servers.
    pub fn serve(&self, member: &mut Handlers) {
        member.add(PROBE, self, async |probers, query| Ok(probers.run(query).await));
    }

    async fn run(&self, query: ProbeQuery) -> Option<Reply> {
        let ProbeQuery { node, id, task } = query;
        let jobs = self.streams.lock().get(&ProxyId { node, id })?.clone();

        let (reply, replied) = oneshot::channel();
        if jobs.try_send(Box::new(Job { task, reply })).is_err() {
            return Some(Reply::Unable("too many probes are waiting".to_owned()));
        }
        match timeout(PROBE_MAX, replied).await {
            Ok(reply) => reply.ok(),
            Err(_) => Some(Reply::Unable("it does not answer".to_owned())),
        }
    }
}

#[tonic::async_trait]
impl ProbeService for Probers {
    type ServeStream = BoxStream<'static, Result<ProbeTask, Status>>;

    async fn serve(&self, request: Request<Streaming<ProbeReply>>) -> Result<Response<Self::ServeStream>, Status> {
        let (metadata, extensions, mut replies) = request.into_parts();
        let call = Request::from_parts(metadata, extensions, ());
        let late = |_| Status::deadline_exceeded("the stream has sent no message");
        let first = timeout(INTRODUCTION_MAX, replies.message()).await.map_err(late)??.unwrap_or_default();
        let (proxy, _) = self.authenticator.authenticate(&call, &first.proxy_id, &first.node_name)?;

        // This ends the proxy's previous stream.
        let (sender, jobs) = mpsc::channel(WAITING_MAX);
        self.streams.lock().insert(proxy.clone(), sender);

        let session = Session { probers: self.clone(), proxy, call, replies, jobs, pending: BTreeMap::new(), sent: 0 };
        let tasks = stream::unfold(session, |mut session| async move {
            let task = session.next_task().await?;
            Some((Ok(task), session))
        });
        Ok(Response::new(tasks.boxed()))
    }
}

struct Session {
    probers: Probers,
    proxy: ProxyId,
    call: Request<()>,
    replies: Streaming<ProbeReply>,
    jobs: mpsc::Receiver<Box<Job>>,
    pending: BTreeMap<u64, oneshot::Sender<Reply>>,
    sent: u64,
}

impl Session {
    /// Delivers replies until there is a task to send. `None` ends the stream.
    async fn next_task(&mut self) -> Option<ProbeTask> {
        loop {
            let reply = tokio::select! {
                job = self.jobs.recv() => return self.begin(*job?),
                reply = self.replies.message() => reply.ok()??,
                () = self.probers.store.waits_ended() => return None,
            };
            if let Some(waiting) = self.pending.remove(&reply.number) {
                // The request may have ended meanwhile.
                let _ = waiting.send(weft_codec::json::from_slice(&reply.json).ok()?);
            }
        }
    }

    fn begin(&mut self, job: Job) -> Option<ProbeTask> {
        self.probers.authenticator.authenticate(&self.call, self.proxy.id.as_str(), self.proxy.node.as_str()).ok()?;

        self.pending.retain(|_, waiting| !waiting.is_closed());
        self.sent += 1;
        self.pending.insert(self.sent, job.reply);
        Some(ProbeTask { number: self.sent, json: weft_codec::json::to_vec(&job.task).ok()?.into() })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The entry may already belong to a newer stream, whose channel is open.
        self.jobs.close();
        let mut streams = self.probers.streams.lock();
        if streams.get(&self.proxy).is_some_and(mpsc::Sender::is_closed) {
            streams.remove(&self.proxy);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_call_keeps_its_bytes() {
        super::PROBE.assert_wire_format();
    }
}
