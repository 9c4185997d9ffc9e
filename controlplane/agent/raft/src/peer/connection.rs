//! A connection to one peer. It is opened when it is first needed, and again after it is lost.
//!
//! After a failure, requests fail at once for a short pause, so that callers do not wait for a server that
//! was just found unreachable. The pause doubles up to half a second, so a server that returns is soon
//! noticed.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt, Shared, ready};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use weft_base::backoff::Backoff;
use weft_model::mutant::{Mutant, active};

use super::Tls;
use super::connect::connect;
use super::grpc_client::GrpcClient;
use crate::transport::TransportError;

const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

/// How often a continuing outage of a peer is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

type ConnectResult = Result<Arc<GrpcClient>, TransportError>;
pub(super) type Opening = Shared<BoxFuture<'static, ConnectResult>>;

pub(super) struct Connection {
    address: String,
    tls: Arc<Tls>,
    inner: Mutex<Inner>,
}

struct Inner {
    state: State,
    backoff: Backoff,
    used: Instant,
    /// When the peer's current outage was last logged.
    logged_at: Option<Instant>,
}

enum State {
    Idle,
    Connecting(Opening),
    Open(Arc<GrpcClient>),
    Failed { error: TransportError, until: Instant },
}

impl Connection {
    pub(super) fn new(address: String, tls: Arc<Tls>) -> Arc<Self> {
        let inner = Inner { state: State::Idle, backoff: RETRY, used: Instant::now(), logged_at: None };
        Arc::new(Self { address, tls, inner: Mutex::new(inner) })
    }

    /// The open connection to the peer, or the one that is being opened.
    pub(super) fn open(self: &Arc<Self>) -> Opening {
        let mut inner = self.inner.lock();
        let now = Instant::now();
        inner.used = now;
        match &inner.state {
            State::Open(client) if !client.is_closed() => return done(Ok(Arc::clone(client))),
            State::Failed { error, until } if now < *until => return done(Err(error.clone())),
            State::Connecting(opening) => return opening.clone(),
            State::Idle | State::Open(_) | State::Failed { .. } => {}
        }
        let opening = self.start();
        inner.state = State::Connecting(opening.clone());
        opening
    }

    /// Whether the connection to the peer has not been used after `since`.
    pub(super) fn is_unused(&self, since: Instant) -> bool {
        self.inner.lock().used < since
    }

    /// Starts to connect to the peer. The attempt continues when the caller has given up.
    fn start(self: &Arc<Self>) -> Opening {
        let connection = Arc::downgrade(self);
        let address = self.address.clone();
        let tls = Arc::clone(&self.tls);
        if active(Mutant::TaskLeakOnReconnect) {
            weft_tasks::spawn(std::future::pending::<()>());
        }
        let task = tokio::spawn(async move {
            let opened = connect(&address, &tls).await.map(Arc::new);
            store_result(&connection, &opened);
            opened
        });
        let address = self.address.clone();
        let joined = AbortOnDropHandle::new(task).map(move |joined| {
            joined.unwrap_or_else(|_| Err(TransportError::Unreachable(format!("{address}: this server is stopping"))))
        });
        joined.boxed().shared()
    }

    /// Logs the beginning, the continuation and the end of a peer's outage, not each attempt to connect.
    fn log_outage(&self, inner: &mut Inner, opened: &ConnectResult) {
        match opened {
            Ok(_) => {
                if inner.logged_at.take().is_some() {
                    tracing::info!(server = self.address, "connected to the server again");
                }
            }
            Err(_) if inner.logged_at.is_some_and(|logged_at| logged_at.elapsed() < LOG_INTERVAL) => {}
            Err(error) => {
                let (TransportError::Unreachable(why) | TransportError::Unknown(why) | TransportError::Refused(why)) =
                    error;
                tracing::warn!("cannot connect to server {why}");
                inner.logged_at = Some(Instant::now());
            }
        }
    }
}

/// Stores the new connection to the peer, or the error and the pause before the next attempt.
fn store_result(connection: &Weak<Connection>, opened: &ConnectResult) {
    let Some(connection) = connection.upgrade() else { return };
    let mut inner = connection.inner.lock();
    connection.log_outage(&mut inner, opened);
    inner.state = match opened {
        Ok(client) => {
            inner.backoff.reset();
            State::Open(Arc::clone(client))
        }
        Err(error) => State::Failed { error: error.clone(), until: Instant::now() + inner.backoff.pause() },
    };
}

fn done(opened: ConnectResult) -> Opening {
    ready(opened).boxed().shared()
}
