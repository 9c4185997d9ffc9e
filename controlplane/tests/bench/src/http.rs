//! An HTTP/1.1 client with one connection and one request at a time.

use std::net::SocketAddr;
use std::pin::Pin;

use anyhow::{Context, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

/// A connection to a REST API.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The future that drives the connection. `send` polls it, because a separate task would cost the load generator as
    /// much CPU as the request.
    wire: Pin<Box<http1::Connection<TokioIo<TcpStream>, Full<Bytes>>>>,
    has_ended: bool,
    host: String,
    token: Option<&'static str>,
}

/// A successful response.
pub(crate) struct Answer {
    /// The header `X-Consul-Index`, or 0 without it.
    pub(crate) index: u64,
    pub(crate) body: Bytes,
}

impl Connection {
    /// Connects, with Nagle's algorithm off.
    pub(crate) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        let (sender, wire) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, wire: Box::pin(wire), has_ended: false, host: address.to_string(), token: None })
    }

    /// Sends this ACL token with each request.
    pub(crate) fn with_token(self, token: Option<&'static str>) -> Self {
        Self { token, ..self }
    }

    /// Sends a request and reads the whole response. A status other than 200 is an error with the response body.
    pub(crate) async fn send(&mut self, method: &str, path: &str, body: impl Into<Bytes>) -> anyhow::Result<Answer> {
        self.send_expecting(&[200], method, path, body).await
    }

    /// The same, with the statuses that are no error.
    pub(crate) async fn send_expecting(
        &mut self,
        statuses: &[u16],
        method: &str,
        path: &str,
        body: impl Into<Bytes>,
    ) -> anyhow::Result<Answer> {
        let mut request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.host)
            .body(Full::new(body.into()))?;
        if let Some(token) = self.token {
            request.headers_mut().insert("x-consul-token", http::HeaderValue::from_static(token));
        }
        let sender = &mut self.sender;
        let mut exchange = std::pin::pin!(async {
            sender.ready().await?;
            let response = sender.send_request(request).await?;
            let status = response.status();
            let index = response.headers().get("x-consul-index").and_then(|value| value.to_str().ok()?.parse().ok());
            Ok::<_, hyper::Error>((status, index, response.into_body().collect().await?.to_bytes()))
        });
        let answered = tokio::select! {
            biased;
            answered = &mut exchange => Some(answered),
            // After the connection has closed, the last response may still be unread.
            _ = &mut self.wire, if !self.has_ended => None,
        };
        let (status, index, body) = match answered {
            Some(answered) => answered?,
            None => {
                self.has_ended = true;
                exchange.await?
            }
        };
        if !statuses.contains(&status.as_u16()) {
            bail!("{method} {path}: {status} {}", String::from_utf8_lossy(&body));
        }
        Ok(Answer { index: index.unwrap_or(0), body })
    }

    /// Sends a GET, and returns the index and the JSON body.
    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<(u64, Value)> {
        let answer = self.send("GET", path, Bytes::new()).await?;
        Ok((answer.index, serde_json::from_slice(&answer.body)?))
    }

    /// Sends a PUT with a JSON body.
    pub(crate) async fn put(&mut self, path: &str, body: &Value) -> anyhow::Result<()> {
        self.send("PUT", path, body.to_string()).await.map(drop)
    }
}
