//! The client side of an HTTP/2 connection.

use futures::future::BoxFuture;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::task::JoinHandle;

use crate::{Body, Stream};

/// The settings of a connection, with hyper's defaults.
#[must_use]
pub fn http2_client() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new());
    builder
}

/// Begins HTTP/2, and returns the sender of requests and the task that runs the connection. `peer` is for the log.
pub fn connect_http2(
    builder: Builder<TokioExecutor>,
    stream: Stream,
    peer: &str,
) -> BoxFuture<'_, hyper::Result<(SendRequest<Body>, JoinHandle<()>)>> {
    Box::pin(async move {
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
        let peer = peer.to_owned();
        let driver = weft_tasks::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%peer, %error, "a connection to a server has ended");
            }
        });
        Ok((sender, driver))
    })
}
