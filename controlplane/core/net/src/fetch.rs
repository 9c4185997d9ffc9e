//! Fetches the JSON documents of auth methods and of JWT issuers: with a time limit and a size limit, without
//! redirects. `ca` is the PEM text of the trusted CAs; if it is empty, the system's CAs are trusted.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, Uri};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use tokio::time::timeout;
use weft_model::secret::Secret;

use crate::http_client::{self, Dialer, Failure, Options};
use crate::tls::{self, Trust};

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_MAX_BYTES: usize = 1 << 20;

/// Validates a URL and the CA certificates for it, without sending a request.
pub fn check(url: &str, ca: &str) -> Result<(), FetchError> {
    parse(url)?;
    if !ca.is_empty() && !is_valid_ca(ca) {
        return Err(FetchError::InvalidCa);
    }
    Ok(())
}

/// Whether a PEM text has at least one certificate and only valid ones.
#[must_use]
pub fn is_valid_ca(ca: &str) -> bool {
    let mut found = CertificateDer::pem_slice_iter(ca.as_bytes()).peekable();
    found.peek().is_some() && found.all(|certificate| certificate.is_ok())
}

fn parse(url: &str) -> Result<Uri, FetchError> {
    let uri: Uri = url.parse().map_err(|_| FetchError::InvalidUrl { url: url.to_owned() })?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err(FetchError::UnsupportedScheme { url: url.to_owned() });
    }
    uri.host().ok_or_else(|| FetchError::MissingHost { url: url.to_owned() })?;
    Ok(uri)
}

/// Sends a GET request and returns the body of the response, whose status must be 2xx.
pub async fn get(url: &str, ca: &str) -> Result<Bytes, FetchError> {
    with_timeout(url, exchange(Method::GET, url, ca, None, Bytes::new())).await
}

/// Sends a GET request with a bearer token, and returns the body of the 2xx response.
pub async fn get_as(url: &str, ca: &str, token: &Secret) -> Result<Bytes, FetchError> {
    with_timeout(url, exchange(Method::GET, url, ca, Some(token), Bytes::new())).await
}

/// Sends a JSON document with a bearer token, and returns the body of the 2xx response.
pub async fn post(url: &str, ca: &str, token: &Secret, body: &Value) -> Result<Bytes, FetchError> {
    with_timeout(url, exchange(Method::POST, url, ca, Some(token), body.to_string().into())).await
}

/// Sends any request, and returns the response whatever its status.
pub async fn send(request: Request<Vec<u8>>, ca: &str) -> Result<Response<Vec<u8>>, FetchError> {
    let url = request.uri().to_string();
    let response = with_timeout(&url, round_trip(request.map(Bytes::from), ca)).await?;
    Ok(response.map(Vec::from))
}

async fn with_timeout<T>(url: &str, exchange: impl Future<Output = Result<T, Failure>>) -> Result<T, FetchError> {
    match timeout(TIMEOUT, exchange).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(error)) => Err(FetchError::Request { url: url.to_owned(), error }),
        Err(_) => Err(FetchError::TimedOut { url: url.to_owned() }),
    }
}

async fn exchange(method: Method, url: &str, ca: &str, token: Option<&Secret>, body: Bytes) -> Result<Bytes, Failure> {
    let mut request = Request::builder()
        .method(method)
        .uri(parse(url)?)
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/json");
    if let Some(token) = token {
        let mut value = HeaderValue::from_str(&format!("Bearer {}", token.reveal()))?;
        value.set_sensitive(true);
        request = request.header(AUTHORIZATION, value);
    }

    let response = round_trip(request.body(body)?, ca).await?;
    if !response.status().is_success() {
        return Err(format!("unexpected HTTP status {}", response.status()).into());
    }
    Ok(response.into_body())
}

async fn round_trip(request: Request<Bytes>, ca: &str) -> Result<Response<Bytes>, Failure> {
    let trust = if ca.is_empty() { Trust::System } else { Trust::Pem(ca) };
    let tls = Box::pin(async move { tls::client(trust).await.map_err(|error| error.to_string()) });
    let options = Options { dialer: Dialer::Plain, server_name: "", tls };

    let (head, body) = http_client::send(request.map(Full::new), options).await?.into_parts();
    let body = Limited::new(body, ANSWER_MAX_BYTES).collect().await?.to_bytes();
    Ok(Response::from_parts(head, body))
}

/// Why a document could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("error parsing CA certificate: no PEM certificate found")]
    InvalidCa,
    #[error("{url:?} is not a URL")]
    InvalidUrl { url: String },
    #[error("{url:?} is not an http or https URL")]
    UnsupportedScheme { url: String },
    #[error("{url:?} has no host")]
    MissingHost { url: String },
    #[error("error requesting {url}: {error}")]
    Request { url: String, error: Failure },
    #[error("error requesting {url}: no response within {} seconds", TIMEOUT.as_secs())]
    TimedOut { url: String },
}

weft_model::into_message!(FetchError);
