//! The connections of one listener. Nothing here is generic, so that hyper's server is compiled once for all kinds of
//! streams, and in this crate.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use axum::Router;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tower::util::MapRequest;
use tracing::debug;

use super::{Caller, ConnectionPermit, Limits};

/// The stream on which HTTP is served: TCP, TLS or a Unix socket.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Transport for T {}

/// Serves a router on the connections of one listener, with one task for each.
pub(super) struct Connections {
    router: Router,
    builder: auto::Builder<TokioExecutor>,
    graceful: GracefulShutdown,
    shutdown_grace: Duration,
    /// A channel that closes when the listener stops.
    open: watch::Sender<()>,
    tasks: JoinSet<()>,
}

impl Connections {
    pub(super) fn new(router: Router, limits: &Limits) -> Self {
        Self {
            router,
            builder: builder(limits),
            graceful: GracefulShutdown::new(),
            shutdown_grace: limits.shutdown_grace,
            open: watch::Sender::new(()),
            tasks: JoinSet::new(),
        }
    }

    /// Serves one connection after its handshake. Errors end only this connection. `client` is `None` on a Unix socket.
    pub(super) fn spawn(
        &mut self,
        handshake: BoxFuture<'static, io::Result<Box<dyn Transport>>>,
        client: Option<(IpAddr, ConnectionPermit)>,
    ) {
        let (caller, permit) = client.map(|(address, permit)| (Caller(address.to_canonical()), permit)).unzip();
        let service = MapRequest::new(self.router.clone(), move |request| from_caller(request, caller));
        let service = TowerToHyperService::new(service);
        let (builder, watcher, mut open) = (self.builder.clone(), self.graceful.watcher(), self.open.subscribe());
        let serve = move |stream: Box<dyn Transport>| {
            let connection = builder.serve_connection(TokioIo::new(stream), service).into_owned();
            watcher.watch(connection).boxed()
        };
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(async move {
            let _permit = permit;
            let shaken = tokio::select! {
                shaken = handshake => shaken,
                // On shutdown, drop connections that are still in the TLS handshake: they have no running requests.
                _ = open.changed() => return,
            };
            let stream = match shaken {
                Ok(stream) => stream,
                Err(error) => return debug!(%error, "connection handshake failed"),
            };
            if let Err(error) = serve(stream).await {
                debug!(%error, "connection closed with an error");
            }
        });
    }

    /// Waits for running requests up to the grace period, and closes the remaining connections.
    pub(super) async fn close(mut self) {
        drop(self.open);
        if tokio::time::timeout(self.shutdown_grace, self.graceful.shutdown()).await.is_err() {
            debug!("closing connections whose requests did not finish within the shutdown grace period");
        }
        self.tasks.shutdown().await;
    }
}

fn from_caller(mut request: http::Request<Incoming>, caller: Option<Caller>) -> http::Request<Incoming> {
    if let Some(caller) = caller {
        request.extensions_mut().insert(caller);
    }
    request
}

fn builder(limits: &Limits) -> auto::Builder<TokioExecutor> {
    // The smallest buffer that hyper accepts for HTTP/1.
    const HEAD_LEAST_BYTES: usize = 8192;
    const STREAMS_MAX: u32 = 200;
    let head_max_bytes = limits.head_max_bytes.max(HEAD_LEAST_BYTES);
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_read_timeout)
        .max_buf_size(head_max_bytes);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(head_max_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(Some(limits.header_read_timeout));
    if limits.http1 { builder } else { builder.http2_only() }
}
