//! The ADS service: the tasks, timers and gRPC around a [`Session`] per stream.
//!
//! ```text
//! gRPC call -> service -> task of the stream: requests, sets, timers -> Session -> responses
//! ```
//!
//! TLS, TCP_NODELAY and HTTP/2 keepalive are configured where the listener is created, outside this crate.
//!
//! [`Session`]: crate::session::Session

mod asked;
mod backlog;
mod deadlines;
mod framing;
mod node;
mod request;
mod service;
mod stream;
mod substitutes;
mod task;
mod variant;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use weft_model::envoy::{self, EnvoyVersion};

pub use substitutes::placeholder;

use crate::ledger::Ledger;
use crate::session::{Limits, TooManyNames};
use crate::source::{ResourceSource, StreamRefused};

pub use asked::first_asked;
pub use backlog::Backlog;
pub use node::envoy_version;

/// The limits of the ADS service.
#[derive(Debug, Clone)]
pub struct Config {
    /// The limits of the session of each ADS stream.
    pub limits: Limits,
    /// The maximum size of an xDS request in bytes. A reconnecting client lists all its resources in one request.
    pub request_bytes: usize,
    /// The maximum time from the opening of an ADS stream to its first request.
    pub first_request_timeout: Duration,
    /// The maximum time that an xDS response waits until the client reads it.
    pub send_timeout: Duration,
    /// The maximum time from an xDS response to its ACK or NACK. Envoy acknowledges clusters only after they are warm,
    /// which can take minutes.
    pub ack_timeout: Duration,
    /// The approximate age at which the server ends an ADS stream. The client then reconnects, possibly to another
    /// server, which balances the streams across the servers.
    pub age_max: Option<Duration>,
    /// The oldest Envoy version whose streams are accepted.
    pub envoy_min: EnvoyVersion,
    /// Whether the clients are gRPC's libraries, and not proxies.
    pub serves_grpc_libraries: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            request_bytes: 16 << 20,
            first_request_timeout: Duration::from_secs(15),
            send_timeout: Duration::from_secs(30),
            ack_timeout: Duration::from_secs(300),
            age_max: None,
            envoy_min: envoy::OLDEST,
            serves_grpc_libraries: false,
        }
    }
}

/// The ADS service, for a tonic router. Clones serve the same streams.
pub struct Ads<S> {
    shared: Arc<Shared<S>>,
}

struct Shared<S> {
    source: S,
    ledger: Ledger,
    config: Config,
    backlog: Backlog,
    closing: CancellationToken,
    tasks: TaskTracker,
}

impl<S> Clone for Ads<S> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<S: ResourceSource> Ads<S> {
    /// Creates an ADS service that gets the resource sets of proxies from `source` and records acknowledgements in
    /// `ledger`.
    pub fn new(source: S, ledger: Ledger, config: Config) -> Self {
        Self {
            shared: Arc::new(Shared {
                source,
                ledger,
                config,
                backlog: Backlog::default(),
                closing: CancellationToken::new(),
                tasks: TaskTracker::new(),
            }),
        }
    }

    /// Ends all ADS streams, refuses new ones, and waits until the tasks of all streams have ended.
    pub async fn close(&self) {
        self.shared.closing.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }

    /// The streams that wait for their first resources.
    pub fn backlog(&self) -> Backlog {
        self.shared.backlog.clone()
    }

    /// The number of open ADS streams, including streams that are not authorized yet.
    pub fn streams(&self) -> usize {
        self.shared.tasks.len()
    }
}

impl From<StreamRefused> for Status {
    fn from(refusal: StreamRefused) -> Self {
        let text = refusal.to_string();
        match refusal {
            StreamRefused::UnknownProxy(_) => Status::not_found(text),
            StreamRefused::Denied(_) => Status::permission_denied(text),
            StreamRefused::Unauthenticated(_) => Status::unauthenticated(text),
            StreamRefused::Unavailable(_) => Status::unavailable(text),
        }
    }
}

impl From<TooManyNames> for Status {
    fn from(error: TooManyNames) -> Self {
        Status::resource_exhausted(error.to_string())
    }
}
