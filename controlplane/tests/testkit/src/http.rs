//! An HTTP client that reads whole responses.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;

use super::{SECOND, until_ok};

/// The timeout of all HTTP and TCP calls in the tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// A complete response.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub trailers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// Reads a whole HTTP response.
pub(crate) async fn whole(response: Response<Incoming>) -> Result<Reply, String> {
    let (parts, body) = response.into_parts();
    let body = body.collect().await.map_err(|error| format!("reading the body: {error:?}"))?;
    let trailers = body.trailers().cloned().unwrap_or_default();
    Ok(Reply { status: parts.status.as_u16(), headers: parts.headers, trailers, body: body.to_bytes() })
}

/// An HTTP client of one server, which reuses its connections.
#[derive(Clone)]
pub struct Api {
    client: Client<HttpConnector, Full<Bytes>>,
    base: String,
}

impl Api {
    pub fn of(port: u16) -> Self {
        Self::at(&format!("127.0.0.1:{port}"))
    }

    pub fn port(&self) -> u16 {
        self.base.rsplit(':').next().unwrap().parse().unwrap()
    }

    /// An HTTP client of the server at `HOST:PORT`.
    pub fn at(address: &str) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Self { client, base: format!("http://{address}") }
    }

    /// Sends an HTTP request. The result is an error only if no complete response arrives.
    pub async fn send(&self, method: &str, path: &str, body: impl Into<Bytes>) -> Result<Reply, String> {
        self.send_with(method, path, &[], body.into()).await
    }

    /// Sends an HTTP request with these headers.
    pub async fn send_with(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, String> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body)).map_err(|error| error.to_string())?;
        let answer = async { whole(self.client.request(request).await.map_err(|error| format!("{error:?}"))?).await };
        tokio::time::timeout(TIMEOUT, answer)
            .await
            .map_err(|_| format!("{method} {path}: no response within {TIMEOUT:?}"))?
    }

    /// Sends an HTTP request, and returns the body. A status other than 200 is an error.
    pub async fn ok(&self, method: &str, path: &str, body: &str) -> Result<String, String> {
        let reply = self.send(method, path, body.to_owned()).await?;
        if reply.status == 200 { Ok(reply.text()) } else { Err(format!("{} {}", reply.status, reply.text())) }
    }

    /// Repeats an HTTP request until it returns 200. Returns the body, and the time that this took.
    pub async fn until_answered(&self, method: &str, path: &str, body: &str) -> (String, Duration) {
        let what = format!("{} answers {method} {path}", self.base);
        until_ok(&what, 40 * SECOND, async || self.ok(method, path, body).await).await
    }
}
