//! The gRPC listeners, with and without TLS: they serve ADS, certificates for weft's own proxies, and shared rate limits.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::listener_tls::{self, TlsListener};

/// The interval and the timeout of HTTP/2 keepalive pings to gRPC clients.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(20));

/// Runs [`serve`], and with it all connections, on another runtime.
pub(crate) async fn serve_on(
    runtime: Handle,
    listener: TcpListener,
    tls_listener: Option<Arc<TlsListener>>,
    routes: Routes,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let listener = listener.into_std()?;
    let serving = async { serve(TcpListener::from_std(listener)?, tls_listener, routes, stop).await };
    AbortOnDropHandle::new(runtime.spawn(serving)).await?
}

/// Serves gRPC on a listener until `stop` is cancelled; then streams end and connections drain.
async fn serve(
    listener: TcpListener,
    tls_listener: Option<Arc<TlsListener>>,
    routes: Routes,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let server = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE.0))
        .http2_keepalive_timeout(Some(KEEPALIVE.1))
        .add_routes(routes);
    match tls_listener {
        Some(tls_listener) => {
            let incoming = listener_tls::incoming(listener, tls_listener);
            server.serve_with_incoming_shutdown(incoming, stop.cancelled()).await?;
        }
        None => {
            // xDS updates are small: Nagle's algorithm would delay them.
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            server.serve_with_incoming_shutdown(incoming, stop.cancelled()).await?;
        }
    }
    Ok(())
}
