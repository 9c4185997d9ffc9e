//! The handshake of a WebSocket over HTTP/1.1 (RFC 6455, 4), as strict as real clients and servers are.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::response::Builder;
use http::{Request, Response};

/// The headers of a client's request. The key is the example of the RFC.
pub const HEADERS: [(&str, &str); 4] = [
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
];

/// The value of `sec-websocket-accept` that this client expects.
pub const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

/// A server's response to a request for a WebSocket: status 101, or 400 if the request is invalid.
pub fn response<B>(request: &Request<B>) -> Builder {
    let value = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let key = value("sec-websocket-key");
    let is_valid = request.method() == "GET"
        && HEADERS[..3].iter().all(|(name, wanted)| value(name).eq_ignore_ascii_case(wanted))
        && STANDARD.decode(key).is_ok_and(|key| key.len() == 16)
        && ["content-length", "transfer-encoding"].iter().all(|name| value(name).is_empty());
    if !is_valid {
        return Response::builder().status(400);
    }
    let accept = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11").as_bytes());
    let response = Response::builder().status(101).header("connection", "upgrade").header("upgrade", "websocket");
    response.header("sec-websocket-accept", STANDARD.encode(accept))
}
