//! The phase `reply`: sends a local reply, a response that the proxy makes itself.

use std::io::Write as _;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::time::timeout;

use super::serve::After;
use crate::access_log::Flags;
use crate::conn::Conn;
use crate::http1::head::value;

/// How long a client may take to accept a local reply.
const SEND_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct LocalReply {
    pub(super) status: u16,
    pub(super) text: String,
    pub(super) location: Option<String>,
    /// The lines of further headers.
    pub(super) headers: Vec<u8>,
    /// The method of the request is `HEAD`: the response has no body.
    pub(super) is_head: bool,
    /// The request is a gRPC call: the client expects a gRPC status.
    pub(super) is_grpc: bool,
    /// The status for a gRPC call; `None`: it follows from the HTTP status.
    pub(super) grpc_status: Option<u32>,
    /// How long an injected fault delays the reply.
    pub(super) delay: Duration,
    /// The response flags and details for the access log.
    pub(super) flags: Flags,
    pub(super) details: &'static str,
}

impl LocalReply {
    pub(super) fn new(status: u16, text: &str) -> Self {
        Self {
            status,
            text: text.to_owned(),
            location: None,
            headers: Vec::new(),
            is_head: false,
            is_grpc: false,
            grpc_status: None,
            delay: Duration::ZERO,
            flags: Flags::NONE,
            details: "direct_response",
        }
    }

    /// Sends the local reply to the client. `stays`: the client's connection stays open.
    pub(super) async fn send(&self, client: &mut Conn, stays: bool) -> After {
        self.write(client, stays);
        match timeout(SEND_MAX, client.end()).await {
            Ok(Ok(())) if stays => After::Stays,
            Ok(Ok(())) => After::Ends,
            Ok(Err(_)) | Err(_) => After::Breaks,
        }
    }

    /// Writes the head and body of the reply to the client's output buffer. `stays` keeps the connection open.
    fn write(&self, client: &mut Conn, stays: bool) {
        let Self { status, text, .. } = self;
        // Writing to a vector cannot fail, so the results of `write!` are ignored.
        let mut head = Vec::with_capacity(256);

        if self.is_grpc {
            // gRPC reports errors in the headers of an empty response with status 200.
            let grpc_status = self.grpc_status.unwrap_or_else(|| grpc(*status));
            let message = percent_encoded(text);
            let _ = write!(head, "HTTP/1.1 200 OK\r\ngrpc-status: {grpc_status}\r\ngrpc-message: {message}\r\n");
            head.extend_from_slice(b"content-length: 0\r\n");
        } else {
            let reason = http::StatusCode::from_u16(*status).ok().and_then(|status| status.canonical_reason());
            let _ = write!(head, "HTTP/1.1 {status} {}\r\n", reason.unwrap_or(""));
            if !is_bodiless(*status) {
                let _ = write!(head, "content-length: {}\r\n", text.len());
            }
        }

        if (self.is_grpc || !text.is_empty()) && value(&self.headers, "content-type").is_none() {
            let content_type = if self.is_grpc { "application/grpc" } else { "text/plain" };
            let _ = write!(head, "content-type: {content_type}\r\n");
        }
        if let Some(path) = &self.location {
            let _ = write!(head, "location: {path}\r\n");
        }
        if self.flags.intersects(Flags::UPSTREAM_OVERFLOW) {
            head.extend_from_slice(b"x-envoy-overloaded: true\r\n");
        }
        head.extend_from_slice(&self.headers);
        head.extend_from_slice(if stays { b"connection: keep-alive\r\n\r\n" } else { b"connection: close\r\n\r\n" });

        client.write_head(&head, self.body().is_empty());
        client.output.extend_from_slice(self.body().as_bytes());
    }

    /// The body of the local reply, which is empty for `HEAD` requests, gRPC calls and some statuses.
    pub(super) const fn body(&self) -> &str {
        if self.is_head || self.is_grpc || is_bodiless(self.status) { "" } else { self.text.as_str() }
    }
}

/// Whether responses with this status have neither a body nor a length (RFC 9110, 6.4.1).
const fn is_bodiless(status: u16) -> bool {
    matches!(status, 204 | 304)
}

/// Encodes the message of a gRPC status, as gRPC demands for all but visible ASCII characters.
fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The gRPC status for an HTTP status, as in Envoy.
const fn grpc(status: u16) -> u32 {
    match status {
        400 => 13,
        401 => 16,
        403 => 7,
        404 => 12,
        429 | 502..=504 => 14,
        _ => 2,
    }
}
