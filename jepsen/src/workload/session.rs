//! The state of one worker of a test workload: its process id, its client and its random numbers. It also records the
//! operations.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use uuid::Uuid;

use crate::client::{Client, Connect, Failure, Reply, Request};
use crate::history::{MarkerKind, Meta, OpResult, Pending, Recorder};

/// A worker of a test workload. After each operation that [`Session::end`] records as failed or indeterminate, it gets
/// a new process id and a randomly chosen server of its datacenter; its random numbers continue.
pub struct Session {
    pub recorder: Recorder,
    pub rng: StdRng,
    /// The worker's number within its workload.
    pub worker: usize,
    connect: Arc<dyn Connect>,
    client: Box<dyn Client>,
    process: u64,
    timeout: Duration,
    keeps_server: bool,
}

/// The id of a request that may be repeated (`X-Weft-Request-Id`).
#[derive(Clone, Copy, Debug)]
pub struct RequestId {
    id: Uuid,
    /// The number of operations that the test run had started when the request id was created.
    given: u64,
}

/// A request may be repeated until this many operations have started after it. weft remembers the responses to the last
/// 1024 request ids, and executes an older request again, which is not an error. This limit is lower than 1024, because
/// more operations may start while the repetition is in progress.
const REMEMBERED: u64 = 700;

/// The response to a request, or the reason why there is none.
pub type ReplyResult = Result<Reply, Failure>;

impl Session {
    /// Creates a worker that is connected to `server` at first.
    #[must_use]
    pub fn new(
        recorder: Recorder,
        connect: Arc<dyn Connect>,
        server: &str,
        worker: usize,
        seed: u64,
        timeout: Duration,
    ) -> Self {
        let client = connect.client(server);
        let process = recorder.new_process();
        Self {
            recorder,
            rng: StdRng::seed_from_u64(seed),
            worker,
            connect,
            client,
            process,
            timeout,
            keeps_server: false,
        }
    }

    /// The server that the worker is connected to.
    #[must_use]
    pub fn server(&self) -> &str {
        self.client.server()
    }

    /// Whether a server belongs to the worker's datacenter.
    #[must_use]
    pub fn shares_datacenter_with(&self, server: &str) -> bool {
        self.connect.datacenter_of(server) == self.connect.datacenter_of(self.server())
    }

    /// The worker's current process id in the history.
    #[must_use]
    pub fn process(&self) -> u64 {
        self.process
    }

    /// The timeout of the worker's requests.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Records the invocation of an operation of this `kind` on `key`.
    pub fn invoke(&self, kind: &str, key: &str, input: Value) -> Pending {
        self.recorder.invoke(self.process, self.client.server(), kind, key, input)
    }

    /// Sends one request.
    pub async fn ask(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> ReplyResult {
        let timeout = self.timeout;
        self.ask_within(method, path, body, timeout).await
    }

    /// Sends one request with this timeout.
    pub async fn ask_within(
        &mut self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> ReplyResult {
        self.send(Request { method, path: path.to_owned(), headers: Vec::new(), body: body.into(), timeout }).await
    }

    /// Creates an id for a request that may be repeated.
    pub fn new_request_id(&mut self) -> RequestId {
        RequestId { id: Uuid::from_u64_pair(self.rng.random(), self.rng.random()), given: self.recorder.invoked() }
    }

    /// Whether the servers certainly still remember the response to the request with this id, given that each operation
    /// uses at most one id.
    #[must_use]
    pub fn remembered(&self, request_id: RequestId) -> bool {
        self.recorder.invoked().saturating_sub(request_id.given) < REMEMBERED
    }

    /// Sends a request with this request id.
    pub async fn ask_as(
        &mut self,
        request_id: RequestId,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> ReplyResult {
        let timeout = self.timeout;
        self.ask_as_within(request_id, method, path, body, timeout).await
    }

    /// Sends a request with this request id and timeout.
    pub async fn ask_as_within(
        &mut self,
        request_id: RequestId,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> ReplyResult {
        let headers = vec![("x-weft-request-id".to_owned(), request_id.id.to_string())];
        self.send(Request { method, path: path.to_owned(), headers, body: body.into(), timeout }).await
    }

    /// Whether the system under test applies a request with an id at most once.
    #[must_use]
    pub fn once(&self) -> bool {
        self.connect.once()
    }

    /// Sends a request.
    pub async fn send(&mut self, request: Request) -> ReplyResult {
        self.client.request(request).await
    }

    /// Connects the worker to a randomly chosen server, which may be the same one, and keeps its process id. Use this
    /// only to repeat a request with an id, within one operation.
    pub fn switch_server(&mut self) {
        let servers = self.connect.datacenter_of(self.server());
        if !self.keeps_server && !servers.is_empty() {
            let drawn = self.rng.random_range(0..servers.len());
            self.client = self.connect.client(&servers[drawn]);
        }
    }

    /// Records the end of an operation. Unless it succeeded, the worker gets a new process id and a randomly chosen
    /// server, which may be the same one. After [`Session::keep_server`] it always keeps its server.
    pub fn end(&mut self, pending: Pending, outcome: OpResult, meta: Meta) {
        let moves = !matches!(outcome, OpResult::Ok(_));
        pending.end(outcome, meta);
        if moves {
            self.new_process();
        }
    }

    /// Records a response in an unknown format: a marker, and an indeterminate operation.
    pub fn unexpected(&mut self, pending: Pending, what: &str) {
        self.recorder.mark(MarkerKind::Unexpected, format!("{}: {what}", self.server()));
        self.end(pending, OpResult::Info(format!("unexpected: {what}")), Meta::default());
    }

    /// Keeps the worker on its server from now on, for the final reads.
    pub fn keep_server(&mut self) {
        self.keeps_server = true;
    }

    /// Gives the worker a new process id and connects it to a randomly chosen member of its datacenter. After
    /// [`Session::keep_server`] it keeps its server.
    pub fn new_process(&mut self) {
        let servers = self.connect.datacenter_of(self.server());
        if self.keeps_server {
            let server = self.client.server().to_owned();
            self.client = self.connect.client(&server);
        } else if !servers.is_empty() {
            let drawn = self.rng.random_range(0..servers.len());
            self.client = self.connect.client(&servers[drawn]);
        }
        self.process = self.recorder.new_process();
    }
}
