//! Request bodies: read up to the endpoint's size limit, then decoded by the rules of the model crate.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;
use weft_model::decode::{self, DecodeError, Flavor};
use weft_model::{Fault, hcl};

use crate::error::ApiError;
use crate::json;

/// The size limit of a request body, and how long it may take to arrive.
#[derive(Clone, Copy)]
pub(crate) struct Limit {
    pub(crate) bytes: usize,
    pub(crate) patience: Duration,
}

/// Reads a complete body. A declared length above the limit is refused before anything is read; a body without a
/// declared length is refused once it exceeds the limit.
pub(crate) async fn read(mut body: Body, declared: Option<u64>, limit: Limit) -> Result<Bytes, ApiError> {
    if let Some(length) = declared.filter(|length| *length > limit.bytes as u64) {
        return Err(too_large(&format!("({length} bytes)"), limit));
    }
    let outcome = timeout(limit.patience, Limited::new(&mut body, limit.bytes).collect()).await;
    match outcome {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.downcast_ref::<LengthLimitError>().is_some() => {
            discard(body);
            Err(too_large("", limit))
        }
        Ok(Err(error)) => Err(ApiError::bad_request(format!("Request body could not be read: {error}"))),
        Err(_) => Err(ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("Request body did not arrive within {:?}", limit.patience),
        )),
    }
}

/// Reads the rest of a refused body for a moment. A connection that closes with unread data is reset, and its client may
/// never see the response.
pub(crate) fn discard(mut body: Body) {
    const LINGER: Duration = Duration::from_millis(500);
    let draining = timeout(LINGER, async move { while let Some(Ok(_)) = body.frame().await {} });
    weft_tasks::spawn(async { drop(draining.await) });
}

fn too_large(length: &str, limit: Limit) -> ApiError {
    let text = format!("Request body{length} too large, max size: {} bytes.", limit.bytes);
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text)
}

/// Decodes the body of an agent, catalog or intention endpoint. Error texts begin with `prefix`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8], prefix: &str) -> Result<T, ApiError> {
    let refused = |error: DecodeError| {
        ApiError::bad_request(format!("{prefix}: {error}{}", place(&error, bytes))).faults(&error.faults())
    };
    typed(value(bytes, prefix)?).map_err(refused)
}

/// Decodes a JSON value that is already parsed. Error texts begin with `prefix`.
pub(crate) fn decode_value<T: DeserializeOwned>(document: Value, prefix: &str) -> Result<T, ApiError> {
    typed(document).map_err(|error| ApiError::bad_request(format!("{prefix}: {error}")).faults(&error.faults()))
}

fn typed<T: DeserializeOwned>(document: Value) -> Result<T, DecodeError> {
    // As in Go, `null` is a document without fields.
    let document = if document.is_null() { Value::Object(serde_json::Map::new()) } else { document };
    decode::from_value(document, Flavor::Body)
}

/// The line and column of the first fault in a body. Only for bodies of several lines: those are files that people
/// edit, while programs send a single line.
pub(crate) fn place(error: &DecodeError, body: &[u8]) -> String {
    let faults = error.faults();
    let first =
        faults.0.first().map(Fault::place).filter(|place| !place.is_empty() && body.trim_ascii().contains(&b'\n'));
    let document = first.and_then(|_| hcl::parse(&decode::text(body).ok()?).ok());
    first.zip(document).map_or_else(String::new, |(path, document)| format!(" ({})", document.places.find(path)))
}

/// Parses the request body as JSON. Error texts begin with `prefix`.
pub(crate) fn value(bytes: &[u8], prefix: &str) -> Result<Value, ApiError> {
    let refused = |error: String| ApiError::bad_request(format!("{prefix}: {error}"));
    // Uploaded files may have a byte order mark or another encoding.
    let text = decode::text(bytes).map_err(|error| refused(error.to_string()))?;
    json::parse(text.as_bytes()).map_err(refused)
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn a_body_that_never_arrives_times_out() {
        let limit = Limit { bytes: 10, patience: Duration::from_millis(10) };
        let never = Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>());
        let refusal = read(never, None, limit).await.map_err(|refusal| refusal.status);
        assert_eq!(refusal, Err(StatusCode::REQUEST_TIMEOUT));
    }

    #[tokio::test]
    async fn a_body_may_be_as_large_as_the_limit() {
        let limit = Limit { bytes: 10, patience: Duration::from_secs(1) };
        assert!(read(Body::from("0123456789"), None, limit).await.is_ok());
        let texts = [None, Some(11)].map(|declared| read(Body::from("0123456789a"), declared, limit));
        let [undeclared, declared] = texts;
        assert_eq!(undeclared.await.unwrap_err().text, "Request body too large, max size: 10 bytes.");
        assert_eq!(declared.await.unwrap_err().text, "Request body(11 bytes) too large, max size: 10 bytes.");
    }
}
