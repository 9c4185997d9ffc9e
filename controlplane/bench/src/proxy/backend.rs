//! The application behind the sidecars: it answers each request with 1 KiB.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};

use super::{Protocol, http1, http2, loopback};

/// Starts the application in the current tokio runtime, and returns its address.
pub(crate) async fn start(protocol: Protocol) -> anyhow::Result<SocketAddr> {
    let listener = TcpListener::bind(loopback(0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(protocol, stream));
        }
    });
    Ok(address)
}

async fn serve(protocol: Protocol, stream: TcpStream) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    match protocol {
        Protocol::Http1 | Protocol::Tcp => http1::serve(stream).await,
        Protocol::Http2 => http2::serve(stream).await,
    }
}
