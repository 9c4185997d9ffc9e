//! A minimal HTTP client for auth methods and the keys of JWT issuers: one request per connection, a size limit for
//! the response, no redirects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request, Uri};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;
use weft_model::secret::Secret;

use crate::tls::{self, Trust};

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_MAX_BYTES: usize = 1 << 20;

/// Validates a URL and the CA certificates for it, without sending a request.
pub fn check(url: &str, ca: &str) -> Result<(), String> {
    target(url)?;
    if !ca.is_empty() {
        check_ca(ca).map_err(|()| "error parsing CA certificate: no PEM certificate found".to_owned())?;
    }
    Ok(())
}

/// Checks that a PEM text has at least one certificate and only valid ones.
pub fn check_ca(ca: &str) -> Result<(), ()> {
    let mut found = CertificateDer::pem_slice_iter(ca.as_bytes()).peekable();
    if found.peek().is_none() || found.any(|certificate| certificate.is_err()) { Err(()) } else { Ok(()) }
}

fn target(url: &str) -> Result<(Uri, String, u16, bool), String> {
    let uri: Uri = url.parse().map_err(|_| format!("{url:?} is not a URL"))?;
    let is_tls = match uri.scheme_str() {
        Some("https") => true,
        Some("http") => false,
        _ => return Err(format!("{url:?} is not an http or https URL")),
    };
    let host = uri.host().ok_or_else(|| format!("{url:?} has no host"))?.trim_matches(['[', ']']).to_owned();
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    Ok((uri, host, port, is_tls))
}

/// Sends a GET request and returns the body of the response, whose status must be 2xx.
pub async fn get(url: &str, ca: &str) -> Result<Bytes, String> {
    with_timeout(url, exchange(Method::GET, url, ca, None, Bytes::new())).await
}

/// Sends a GET request with a bearer token, and returns the body of the 2xx response.
pub async fn get_as(url: &str, ca: &str, token: &Secret) -> Result<Bytes, String> {
    with_timeout(url, exchange(Method::GET, url, ca, Some(token), Bytes::new())).await
}

/// Sends a JSON document with a bearer token, and returns the body of the 2xx response.
pub async fn post(url: &str, ca: &str, token: &Secret, body: &Value) -> Result<Bytes, String> {
    with_timeout(url, exchange(Method::POST, url, ca, Some(token), body.to_string().into())).await
}

async fn with_timeout(url: &str, exchange: impl Future<Output = Result<Bytes, String>>) -> Result<Bytes, String> {
    match timeout(TIMEOUT, exchange).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(error)) => Err(format!("error requesting {url}: {error}")),
        Err(_) => Err(format!("error requesting {url}: no response within {} seconds", TIMEOUT.as_secs())),
    }
}

async fn exchange(method: Method, url: &str, ca: &str, token: Option<&Secret>, body: Bytes) -> Result<Bytes, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let (uri, host, port, is_tls) = target(url)?;
    let mut request = Request::builder()
        .method(method)
        .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/json")
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()));
    if let Some(token) = token {
        let mut value = HeaderValue::from_str(&format!("Bearer {}", token.reveal())).map_err(|e| text(&e))?;
        value.set_sensitive(true);
        request = request.header(AUTHORIZATION, value);
    }
    let request = request.body(Full::from(body)).map_err(|error| text(&error))?;
    let stream = TcpStream::connect((host.as_str(), port)).await.map_err(|error| text(&error))?;
    if !is_tls {
        return send(stream, request).await;
    }
    let name = ServerName::try_from(host).map_err(|error| text(&error))?;
    let stream = TlsConnector::from(Arc::new(tls(ca)?)).connect(name, stream).await.map_err(|error| text(&error))?;
    send(stream, request).await
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<Bytes, String> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("unexpected HTTP status {}", response.status()));
    }
    let body = Limited::new(response.into_body(), ANSWER_MAX_BYTES).collect().await;
    Ok(body.map_err(|error| error.to_string())?.to_bytes())
}

fn tls(ca: &str) -> Result<ClientConfig, String> {
    tls::config(if ca.is_empty() { Trust::System } else { Trust::Pem(ca) }, None).map_err(|error| error.to_string())
}
