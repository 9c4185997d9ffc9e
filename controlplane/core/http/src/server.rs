//! The server side of HTTP/1.1 and HTTP/2 connections.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::{BoxError, Handler, Stream};

/// The settings of a server's connections.
pub type Builder = auto::Builder<TokioExecutor>;

/// Settings for both versions of HTTP, with hyper's defaults.
#[must_use]
pub fn builder() -> Builder {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new());
    builder.http2().timer(TokioTimer::new());
    builder
}

/// Settings for gRPC: HTTP/2 only, with any number of streams on a connection.
#[must_use]
pub fn grpc_builder() -> Builder {
    let mut builder = builder().http2_only();
    builder.http2().max_concurrent_streams(None);
    builder
}

/// When a connection stops accepting requests.
pub struct Stop<'a> {
    signal: BoxFuture<'a, ()>,
    grace: Duration,
}

impl<'a> Stop<'a> {
    /// After `signal`, running requests have `grace` to finish.
    pub fn when(signal: impl Future<Output = ()> + Send + 'a, grace: Duration) -> Self {
        Self { signal: Box::pin(signal), grace }
    }

    #[must_use]
    pub fn never() -> Self {
        Self::when(std::future::pending(), Duration::ZERO)
    }
}

/// Serves one connection until it ends.
pub fn serve_connection<'a>(
    builder: &'a Builder,
    stream: Stream,
    handler: Handler,
    Stop { signal, grace }: Stop<'a>,
) -> BoxFuture<'a, Result<(), BoxError>> {
    Box::pin(async move {
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), handler));
        tokio::select! {
            biased;
            () = signal => {}
            ended = connection.as_mut() => return ended,
        }
        connection.as_mut().graceful_shutdown();
        timeout(grace, connection)
            .await
            .unwrap_or_else(|_| Err("requests did not finish within the grace period".into()))
    })
}

/// The connections of one listener, with a task for each. Dropping it closes them at once.
pub struct Server {
    builder: Arc<Builder>,
    grace: Duration,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Server {
    #[must_use]
    pub fn new(builder: Builder, grace: Duration) -> Self {
        Self { builder: Arc::new(builder), grace, stop: CancellationToken::new(), tasks: JoinSet::new() }
    }

    /// Serves one connection. Errors end only this connection.
    pub fn spawn(&mut self, stream: Stream, handler: Handler) {
        self.spawn_after(Box::pin(std::future::ready(Ok(stream))), handler);
    }

    /// Like [`Server::spawn`], for a connection that begins with a handshake.
    pub fn spawn_after(&mut self, handshake: BoxFuture<'static, io::Result<Stream>>, handler: Handler) {
        // Polling a token takes its lock, so each connection has its own.
        let builder = Arc::clone(&self.builder);
        let stop = self.stop.child_token();
        let grace = self.grace;
        while self.tasks.try_join_next().is_some() {}
        weft_tasks::spawn_in(&mut self.tasks, async move {
            let stream = match stop.run_until_cancelled(handshake).await {
                Some(Ok(stream)) => stream,
                Some(Err(error)) => return debug!(%error, "connection handshake failed"),
                // A connection that is still in its handshake has no running requests.
                None => return,
            };
            if let Err(error) = serve_connection(&builder, stream, handler, Stop::when(stop.cancelled(), grace)).await {
                debug!(%error, "connection closed with an error");
            }
        });
    }

    /// Waits for running requests up to the grace period, and closes all connections.
    pub async fn close(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}
