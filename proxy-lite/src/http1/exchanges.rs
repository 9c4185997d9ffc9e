//! Finds the requests and responses in the bytes of a connection that the proxy only passes on.

use std::collections::VecDeque;

use httparse::Status;
use memchr::memchr;

use super::ParseError;
use super::body::Body;
use super::fields::Fields;
use super::request::slots;

/// The length of a head, and the number of requests without a response, beyond which the observation ends.
const HEAD_MAX: usize = 64 << 10;
const PIPELINED_MAX: usize = 256;

const NO_HTTP: ParseError = "the bytes are not HTTP/1";

/// Both directions of a connection. `T` is what the caller notes about a request. After an error, further bytes have no meaning.
pub(crate) struct Exchanges<T> {
    requests: Messages,
    responses: Messages,
    waiting: Waiting<T>,
}

/// The requests without a complete response.
struct Waiting<T> {
    all: VecDeque<(Method, T)>,
    /// The status of the first one, once its response has begun.
    status: Option<u16>,
}

/// The methods on which the framing of a response depends.
#[derive(Clone, Copy, PartialEq)]
enum Method {
    Head,
    Connect,
    Other,
}

/// One direction.
struct Messages {
    /// An incomplete head, or line of a chunked body.
    rest: Vec<u8>,
    body: Body,
}

/// The length of a head and the body after it; `None`: the head is incomplete.
type Head = Result<Option<(usize, Body)>, ParseError>;

impl<T> Exchanges<T> {
    pub(crate) const fn new() -> Self {
        let waiting = Waiting { all: VecDeque::new(), status: None };
        Self { requests: Messages::new(), responses: Messages::new(), waiting }
    }

    /// Reads bytes of the client. `begins` gets the method and the target of each request.
    pub(crate) fn of_client(
        &mut self,
        bytes: &[u8],
        mut begins: impl FnMut(&str, &str) -> T,
    ) -> Result<(), ParseError> {
        self.requests.read(bytes, &mut self.waiting, |waiting, input| waiting.request(input, &mut begins), |_| ())
    }

    /// Reads bytes of the server. `ends` gets each request whose response is complete, with its status.
    pub(crate) fn of_server(&mut self, bytes: &[u8], mut ends: impl FnMut(T, u16)) -> Result<(), ParseError> {
        let mut end = |waiting: &mut Waiting<T>| {
            if let Some((request, status)) = waiting.answered() {
                ends(request, status);
            }
        };
        self.responses
            .read(bytes, &mut self.waiting, Waiting::response, &mut end)
            .inspect_err(|_| end(&mut self.waiting))
    }

    /// The request whose response has begun, with its status, and the number of those without a response.
    pub(crate) fn end(mut self) -> (Option<(T, u16)>, usize) {
        (self.waiting.answered(), self.waiting.all.len())
    }

    /// Whether each request is complete, and has a complete response.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.all.is_empty() && self.requests.body.is_done() && self.requests.rest.is_empty()
    }
}

impl<T> Waiting<T> {
    fn request(&mut self, input: &[u8], begins: impl FnOnce(&str, &str) -> T) -> Head {
        let mut slots = slots();
        let mut parsed = httparse::Request::new(&mut []);
        let Status::Complete(length) = parsed.parse_with_uninit_headers(input, &mut slots).map_err(|_| NO_HTTP)? else {
            return Ok(None);
        };

        if self.all.len() == PIPELINED_MAX {
            return Err("too many requests wait for their responses");
        }
        let name = parsed.method.unwrap_or_default();
        let method = match name {
            "HEAD" => Method::Head,
            "CONNECT" => Method::Connect,
            _ => Method::Other,
        };
        self.all.push_back((method, begins(name, parsed.path.unwrap_or_default())));
        Ok(Some((length, Fields::of(parsed.headers)?.body.unwrap_or(Body::Done))))
    }

    fn response(&mut self, input: &[u8]) -> Head {
        let (method, _) = self.all.front().ok_or(NO_HTTP)?;
        let mut slots = slots();
        let mut parsed = httparse::Response::new(&mut []);
        let head = httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, input, &mut slots);
        let Status::Complete(length) = head.map_err(|_| NO_HTTP)? else { return Ok(None) };

        let status = parsed.code.filter(|status| *status >= 100).ok_or(NO_HTTP)?;
        self.status = Some(status).filter(|status| *status == 101 || *status >= 200);
        if status == 101 || (*method == Method::Connect && status / 100 == 2) {
            return Err("another protocol follows");
        }

        let has_none = *method == Method::Head || status < 200 || matches!(status, 204 | 304);
        Ok(Some((
            length,
            if has_none { Body::Done } else { Fields::of(parsed.headers)?.body.unwrap_or(Body::UntilEnd) },
        )))
    }

    fn answered(&mut self) -> Option<(T, u16)> {
        let status = self.status.take()?;
        Some((self.all.pop_front()?.1, status))
    }
}

impl Messages {
    const fn new() -> Self {
        Self { rest: Vec::new(), body: Body::Done }
    }

    /// Follows the messages in the next bytes of this direction. `head` parses the head at the beginning of each
    /// message, and `end` is called after its body. An incomplete head or chunk line is kept for the next call.
    fn read<C>(
        &mut self,
        bytes: &[u8],
        context: &mut C,
        mut head: impl FnMut(&mut C, &[u8]) -> Head,
        mut end: impl FnMut(&mut C),
    ) -> Result<(), ParseError> {
        // Continue what the last call has left incomplete. Only a line end can complete it.
        let mut joined = std::mem::take(&mut self.rest);
        if !joined.is_empty() {
            joined.extend_from_slice(bytes);
            if memchr(b'\n', bytes).is_none() {
                return self.keep(joined);
            }
        }

        let mut input = if joined.is_empty() { bytes } else { &joined };
        while !input.is_empty() {
            // Skip a part of the current body, or parse the next head. A length of 0 means that more input is needed.
            let mut length = self.body.skip(input)?;
            if length == 0
                && self.body.is_done()
                && let Some((head_length, body)) = head(context, input)?
            {
                length = head_length;
                self.body = body;
            }
            if length == 0 {
                return self.keep(input.to_vec());
            }

            input = &input[length..];
            if self.body.is_done() {
                end(context);
            }
        }
        Ok(())
    }

    fn keep(&mut self, rest: Vec<u8>) -> Result<(), ParseError> {
        if rest.len() > HEAD_MAX {
            return Err("a head is too long");
        }
        self.rest = rest;
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const REQUESTS: &str = "GET /a HTTP/1.1\r\nhost: x\r\n\r\nHEAD /b HTTP/1.1\r\n\r\n\
        POST /c HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n3\r\nGET\r\n0\r\nx: y\r\n\r\n\
        PUT /d HTTP/1.0\r\ncontent-length: 4\r\n\r\n\r\n\r\nGET /e HTTP/1.1\r\n\r\nGET /f HTTP/1.1\r\n\r\n";
    const RESPONSES: &str = "HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\nHTTP/1.1HTTP/1.1 404 No\r\ncontent-length: 9\r\n\r\n\
        HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 500 No\r\ntransfer-encoding: chunked\r\n\r\n1\r\n0\r\n0\r\n\r\n\
        HTTP/1.1 204 No\r\n\r\nHTTP/1.0 201 OK\r\n\r\nuntil the end";

    fn target(_: &str, target: &str) -> String {
        target.to_owned()
    }

    #[test]
    fn each_split_of_the_bytes_gives_the_same_exchanges() {
        for size in 1..=REQUESTS.len().max(RESPONSES.len()) {
            let mut exchanges = Exchanges::new();
            let mut seen = Vec::new();
            REQUESTS.as_bytes().chunks(size).try_for_each(|part| exchanges.of_client(part, target)).unwrap();
            for part in RESPONSES.as_bytes().chunks(size) {
                exchanges.of_server(part, |path, status| seen.push(format!("{path} {status}"))).unwrap();
            }
            assert_eq!(seen, ["/a 200", "/b 404", "/c 500", "/d 204"], "{size}");
            assert_eq!(exchanges.end(), (Some(("/e".to_owned(), 201)), 1), "{size}");
        }
    }

    #[test]
    fn another_protocol_ends_the_observation_after_its_response() {
        for (request, status) in [("GET / HTTP/1.1\r\n\r\n", 101), ("CONNECT a:1 HTTP/1.1\r\n\r\n", 200)] {
            let mut exchanges = Exchanges::new();
            let mut seen = None;
            exchanges.of_client(request.as_bytes(), target).unwrap();
            let response = format!("HTTP/1.1 {status} OK\r\n\r\nother");
            assert!(exchanges.of_server(response.as_bytes(), |_, status| seen = Some(status)).is_err());
            assert_eq!(seen, Some(status));
        }
    }

    #[test]
    fn the_memory_is_bounded() {
        let ends = |part: &str, times| {
            let mut exchanges = Exchanges::new();
            (0..times).any(|_| exchanges.of_client(part.as_bytes(), |_, _| ()).is_err())
        };
        assert!(ends("a", HEAD_MAX + 1) && ends("GET / HTTP/1.1\r\n\r\n", PIPELINED_MAX + 1));
    }
}
