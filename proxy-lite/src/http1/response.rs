//! The head of a response: parsed, and written for the client.

use std::borrow::Cow;

use httparse::Status;
use memchr::memchr;
use tokio::time::Instant;
use weft_resilience::Outcome;
use weft_resilience::wire::{SHED_HEADER, UNDELIVERED_HEADER};

use super::ParseError;
use super::body::{Body, Framing, Source};
use super::fields::Fields;
use super::grpc_web::Encoding;
use super::request::{line, slots};
use super::websocket::Handshake;
use crate::access_log::agent::RULE_HEADER;
use crate::routes::Expired;

/// The maximum length of a response's head in bytes.
const HEAD_MAX: usize = 256 << 10;

/// The properties of the request on which its response depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestInfo {
    /// The method of the request is `HEAD`: the response has no body.
    pub(crate) is_head: bool,
    /// The body of the request has no minimum rate: it is a gRPC stream, or comes from the mesh.
    pub(crate) may_pause: bool,
    /// `None`: the request asks for no WebSocket.
    pub(crate) websocket: Option<Handshake>,
    /// The client waits for `100 Continue` before it sends the body.
    pub(crate) expects_continue: bool,
    /// The client speaks HTTP/1.0, which has no chunked encoding.
    pub(crate) is_old: bool,
    /// Whether the client's connection stays open.
    pub(crate) keeps_alive: bool,
    /// The request came on an HTTP/2 stream, whose end is also the end of the response.
    pub(crate) is_on_stream: bool,
    /// The client speaks gRPC over HTTP/1.1: see `request/grpc_bridge.rs`.
    pub(crate) is_bridged: bool,
    /// The client speaks gRPC-Web, and expects a response in this form.
    pub(crate) grpc_web: Option<Encoding>,
    /// The client gets no header with the name of a rule: it is another proxy, which would believe the application, or it is
    /// outside the mesh.
    pub(crate) is_inbound: bool,
    /// The value with which the called sidecar marks its own replies; `None`: no mark is believed.
    pub(crate) mark: Option<[u8; 8]>,
    /// When a gRPC call ends, however far it has come, and by which limit.
    pub(crate) deadline: Option<(Instant, Expired)>,
}

/// An ordinary request on a connection that stays open.
#[cfg(any(test, feature = "fuzz"))]
pub(super) const ORDINARY: RequestInfo = RequestInfo {
    is_head: false,
    may_pause: false,
    websocket: None,
    expects_continue: false,
    is_old: false,
    keeps_alive: true,
    is_on_stream: false,
    is_bridged: false,
    grpc_web: None,
    is_inbound: false,
    mark: None,
    deadline: None,
};

/// A response whose head has been written for the client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The outcome that the called sidecar has stated in place of a response of its application.
    pub(crate) marked: Option<Outcome>,
    pub(crate) body: Body,
    /// Whether the connection to the endpoint can be reused.
    pub(crate) keeps_alive: bool,
    /// Whether only the end of the client's connection shows the end of the body.
    pub(crate) ends_by_closing: bool,
    pub(crate) framing: Framing,
    /// The length of the response's head in the endpoint's input.
    pub(crate) length: usize,
}

/// Parses the head of an endpoint's response, decides how its body is framed for the client and which connections stay
/// open, and writes the head for the client to `out`. Returns `None` if the head is incomplete.
///
/// `source` says whether the endpoint speaks HTTP/1 or HTTP/2, whose head arrives here as HTTP/1.1 text. `info`
/// describes the client: `is_old` is HTTP/1.0, `is_on_stream` HTTP/2, and `is_bridged` gRPC over HTTP/1.1.
///
/// # Errors
/// The head is invalid or ambiguous.
pub(crate) fn read(
    buffer: &[u8],
    info: RequestInfo,
    source: Source,
    out: &mut Vec<u8>,
) -> Result<Option<Response>, ParseError> {
    let mut slots = slots();
    let mut parsed = httparse::Response::new(&mut []);
    let mut config = httparse::ParserConfig::default();
    config
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_multiple_spaces_in_response_status_delimiters(true);
    let length = match config.parse_response_with_uninit_headers(&mut parsed, buffer, &mut slots) {
        Ok(Status::Complete(length)) => length,
        Ok(Status::Partial) if buffer.len() < HEAD_MAX => return Ok(None),
        Ok(Status::Partial) => return Err("the head of the response is too long"),
        Err(_) => return Err("the response is not valid HTTP"),
    };

    let status = parsed.code.unwrap_or_default();
    let mut fields = Fields::of(parsed.headers)?;
    // The translation changes the length of the body.
    if info.grpc_web.is_some() {
        fields.body = None;
    }
    if status < 100 {
        return Err("the response has an invalid status");
    }
    if status == 101 && info.websocket.is_none() {
        return Err("the response changes the protocol without a request for it");
    }

    // How the body arrives from the endpoint.
    let has_no_body = info.is_head || status < 200 || matches!(status, 204 | 304);
    let body = match (&fields.body, source) {
        _ if has_no_body => Body::Done,
        (_, Source::Stream { has_ended }) => Body::on_stream(has_ended, length, buffer),
        (Some(body), Source::Connection) => body.clone(),
        (None, Source::Connection) => Body::UntilEnd,
    };

    // How the body leaves for the client. Without a length or chunks, only closing the connection shows its end.
    let is_chunked = matches!(body, Body::Chunked(_));
    let has_unknown_length = body == Body::UntilEnd && fields.body.is_none();
    let framing = match source {
        // An HTTP/1.0 client would take the chunk sizes for content.
        _ if info.is_on_stream || info.is_bridged || (info.is_old && is_chunked) => Framing::Plain,
        Source::Stream { .. } if has_unknown_length && !info.is_old => Framing::Chunks,
        Source::Stream { .. } | Source::Connection => Framing::Same,
    };
    let has_chunks = framing == Framing::Chunks || (framing == Framing::Same && is_chunked);
    let ends_by_closing = !info.is_on_stream && !info.is_bridged && !has_chunks && (has_unknown_length || is_chunked);

    // Whether the endpoint's connection can be reused. Some statuses allow no length (RFC 9110, 8.6), and a server
    // that names one anyway may send that many bytes before its next response.
    let allows_no_length = status < 200 || status == 204;
    let may_send_stray_body = allows_no_length && fields.body.as_ref().is_some_and(|declared| !declared.is_done());
    let is_persistent = !fields.closes && (parsed.version == Some(1) || fields.keeps_alive);
    let keeps_alive = is_persistent && body != Body::UntilEnd && !may_send_stray_body && status != 101;

    // Write the status line and the end-to-end headers.
    out.reserve(length + 64);
    let digits = [100, 10, 1].map(|place| b'0' + (status / place % 10) as u8);
    let reason = parsed.reason.unwrap_or_default().as_bytes();
    for part in [b"HTTP/1.1 ", digits.as_slice(), b" ", reason, b"\r\n"] {
        out.extend_from_slice(part);
    }
    let drops_length = allows_no_length || info.grpc_web.is_some();
    let mut marked = None;
    for header in &*parsed.headers {
        // A mark is only valid for one hop. If it were passed on, an earlier caller could repeat a request that has run.
        if let Some(outcome) = marked_by(header.name) {
            if info.mark.is_some_and(|mark| mark == header.value) {
                marked = Some(outcome);
            }
            continue;
        }

        // `RULE_HEADER` names the RBAC rule that denied a request. An application must not forge it for a calling
        // proxy, and clients outside the mesh must not see it. `is_inbound` covers both cases.
        let is_dropped = (info.is_inbound && header.name.eq_ignore_ascii_case(RULE_HEADER))
            || (drops_length && header.name.eq_ignore_ascii_case("content-length"));
        if !is_dropped && fields.passes(header, parsed.headers) {
            line(out, header.name, &unfolded(header.value));
        }
    }

    // Write the hop-by-hop headers. A response to HEAD and a 304 tell the framing that the body would have had.
    let describes_chunks = has_no_body && !allows_no_length && matches!(fields.body, Some(Body::Chunked(_)));
    if has_chunks || (describes_chunks && !info.is_old) {
        line(out, "transfer-encoding", b"chunked");
    } else if source != Source::Connection && !has_no_body && body == Body::Done && fields.body.is_none() {
        line(out, "content-length", b"0");
    }
    if status == 101 {
        line(out, "connection", b"upgrade");
        line(out, "upgrade", &unfolded(fields.upgrade.unwrap_or_default()));
    } else if status >= 200 && (ends_by_closing || !info.keeps_alive) {
        line(out, "connection", b"close");
    } else if info.is_old {
        line(out, "connection", b"keep-alive");
    }
    out.extend_from_slice(b"\r\n");

    // Add or remove `sec-websocket-accept`, as the client's handshake requires.
    if status == 101
        && let Some(handshake) = info.websocket
    {
        handshake.complete(out);
    }
    Ok(Some(Response { status, marked, body, keeps_alive, ends_by_closing, framing, length }))
}

#[inline]
const fn marked_by(header: &str) -> Option<Outcome> {
    if header.eq_ignore_ascii_case(UNDELIVERED_HEADER) {
        Some(Outcome::Undelivered)
    } else if header.eq_ignore_ascii_case(SHED_HEADER) {
        Some(Outcome::Shed)
    } else {
        None
    }
}

/// The value of a header with a space in the place of each fold (RFC 9112, 5.2).
fn unfolded(value: &[u8]) -> Cow<'_, [u8]> {
    if memchr(b'\n', value).is_none() {
        return Cow::Borrowed(value);
    }
    let lines = value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    Cow::Owned(lines.collect::<Vec<_>>().join(&b' '))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn passed(text: &str, info: RequestInfo) -> Result<(Response, String), ParseError> {
        let mut out = Vec::new();
        let response = read(text.as_bytes(), info, Source::Connection, &mut out)?.unwrap();
        Ok((response, String::from_utf8(out).unwrap()))
    }

    #[test]
    fn the_body_of_a_response_depends_on_the_request() {
        let text = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nKeep-Alive: timeout=5\r\n\r\n";
        let (response, written) = passed(text, ORDINARY).unwrap();
        assert_eq!((response.body, response.keeps_alive), (Body::Length(5), true));
        assert_eq!(written, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n");
        let (response, _) = passed(text, RequestInfo { is_head: true, ..ORDINARY }).unwrap();
        assert_eq!((response.body, response.keeps_alive), (Body::Done, true));
        let (response, written) = passed("HTTP/1.1 200 OK\r\n\r\n", ORDINARY).unwrap();
        assert_eq!((response.body, response.keeps_alive), (Body::UntilEnd, false));
        assert!(written.contains("connection: close"));
        let (response, _) = passed("HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", ORDINARY).unwrap();
        assert_eq!((response.body, response.keeps_alive), (Body::Done, true));
    }

    #[test]
    fn a_folded_header_becomes_one_line() {
        let text = "HTTP/1.1  200 OK\r\nA:\r\n b \r\n\tc: d\n e\r\nContent-Length: 0\r\n\r\n";
        assert_eq!(passed(text, ORDINARY).unwrap().1, "HTTP/1.1 200 OK\r\nA: b c: d e\r\nContent-Length: 0\r\n\r\n");
    }

    #[test]
    fn a_response_without_content_loses_its_length_and_its_connection() {
        for (header, is_reused) in
            [("Content-Length: 0", true), ("Content-Length: 5", false), ("Transfer-Encoding: chunked", false)]
        {
            let (response, written) = passed(&format!("HTTP/1.1 204 \r\n{header}\r\n\r\n"), ORDINARY).unwrap();
            assert_eq!((response.keeps_alive, written.as_str()), (is_reused, "HTTP/1.1 204 \r\n\r\n"), "{header}");
        }
    }

    #[test]
    fn http_1_0_gets_no_chunks() {
        let text = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let (response, written) = passed(text, RequestInfo { is_old: true, ..ORDINARY }).unwrap();
        assert!(response.framing == Framing::Plain && response.ends_by_closing && response.keeps_alive);
        assert_eq!(written, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n");
    }

    #[test]
    fn a_response_of_a_stream_gets_a_framing_that_shows_its_end() {
        let passed = |text: &str, info| {
            let stream = Source::Stream { has_ended: true };
            let mut out = Vec::new();
            let response = read(text.as_bytes(), info, stream, &mut out).unwrap().unwrap();
            (response.body, response.framing, response.ends_by_closing, String::from_utf8(out).unwrap())
        };
        let head = "HTTP/1.1 200 OK\r\n\r\n";
        let more = "HTTP/1.1 200 OK\r\n\r\nbody";
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n".to_owned();
        assert_eq!(passed(more, ORDINARY), (Body::UntilEnd, Framing::Chunks, false, chunked));
        let empty = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".to_owned();
        assert_eq!(passed(head, ORDINARY), (Body::Done, Framing::Same, false, empty));
        let closed = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n".to_owned();
        let old = RequestInfo { is_old: true, ..ORDINARY };
        assert_eq!(passed(more, old), (Body::UntilEnd, Framing::Same, true, closed));
        let on_stream = RequestInfo { is_on_stream: true, ..ORDINARY };
        assert_eq!(passed(more, on_stream), (Body::UntilEnd, Framing::Plain, false, head.to_owned()));
        let known = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n";
        assert_eq!(passed(&format!("{known}body"), ORDINARY), (Body::UntilEnd, Framing::Same, false, known.to_owned()));
    }

    #[test]
    fn invalid_and_ambiguous_responses_are_rejected() {
        for text in [
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n",
            "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n 5\r\n\r\n",
            "SSH-2.0\r\n\r\n",
            "HTTP/1.1 000 \r\n\r\n",
        ] {
            assert!(passed(text, ORDINARY).is_err(), "{text}");
        }
    }
}
