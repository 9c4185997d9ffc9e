//! gRPC for clients that speak HTTP/1.1, like Envoy's gRPC HTTP/1.1 bridge. Such clients read no trailers, which hold
//! the status of a call. So the response is held back until the trailers have come, and its head tells the status.

use crate::http1::head::value;

/// The longest response body that is held back until its trailers have come.
pub(super) const BODY_MAX: usize = 1 << 20;

/// Whether the trailers of a gRPC response report a failed call.
pub(super) fn has_failed(trailers: Option<&[u8]>) -> bool {
    trailers.and_then(|trailers| value(trailers, "grpc-status")).is_some_and(|status| status != b"0")
}

/// Assembles the whole response to a gRPC call over HTTP/1.1, with the gRPC status from the trailers in its head.
/// `head` ends with its empty line.
///
/// A failed call gets the HTTP status 503.
pub(super) fn response(head: &[u8], body: &[u8], trailers: &[u8]) -> Vec<u8> {
    let mut lines = head.strip_suffix(b"\r\n").unwrap_or(head);
    let mut out = Vec::with_capacity(head.len() + body.len() + trailers.len() + 64);
    if has_failed(Some(trailers)) {
        out.extend_from_slice(b"HTTP/1.1 503 Service Unavailable\r\n");
        let first = lines.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        lines = &lines[first..];
    }
    out.extend_from_slice(lines);

    if value(lines, "content-length").is_none() {
        out.extend_from_slice(format!("content-length: {}\r\n", body.len()).as_bytes());
    }
    for name in ["grpc-status", "grpc-message"] {
        if let Some(value) = value(trailers, name) {
            for part in [name.as_bytes(), b": ", value, b"\r\n"] {
                out.extend_from_slice(part);
            }
        }
    }

    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_has_the_status_of_the_call() {
        let head = b"HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\n\r\n";
        let written =
            |trailers: &str| String::from_utf8_lossy(&response(head, b"body", trailers.as_bytes())).into_owned();
        let fine =
            "HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ncontent-length: 4\r\ngrpc-status: 0\r\n\r\nbody";
        assert_eq!(written("x: 1\r\ngrpc-status: 0\r\n"), fine);
        let failed = "HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/grpc\r\ncontent-length: 4\r\n\
                      grpc-status: 5\r\ngrpc-message: no\r\n\r\nbody";
        assert_eq!(written("grpc-status: 5\r\ngrpc-message: no\r\n"), failed);
    }
}
