//! See [`crate::fuzz`].

use super::body::{Body, Chunk, Source};
use super::request::{self, ForwardedRequest, HEADERS_MAX, Refusal, slots};
use super::response::{self, ORDINARY};
use crate::config::HttpSettings;

pub(crate) fn request(bytes: &[u8], rules: &HttpSettings) {
    let mut first = slots();
    let mut second = slots();
    let Ok(Some(request)) = request::read(bytes, &mut first, rules, Source::Connection) else { return };
    assert!(request.length <= bytes.len());
    let sent = ForwardedRequest::new(&request, rules, Some("By=me"), true);
    let mut written = Vec::new();
    sent.write(request.is_upgrade(), &mut written);
    let again = request::read(&written, &mut second, rules, Source::Connection);
    if has_too_many_headers(&written) {
        return assert!(matches!(again, Err(Refusal::TooLarge)));
    }
    let Ok(Some(again)) = again else { panic!("the forwarded head is not a request: {}", written.escape_ascii()) };
    assert_eq!((again.length, again.method), (written.len(), request.method));
    assert_eq!((&again.path, &again.body), (&request.path, &request.body));
}

pub(crate) fn response(bytes: &[u8]) {
    let mut written = Vec::new();
    let Ok(Some(response)) = response::read(bytes, ORDINARY, Source::Connection, &mut written) else { return };
    let again = response::read(&written, ORDINARY, Source::Connection, &mut Vec::new());
    if has_too_many_headers(&written) {
        return assert!(again.is_err());
    }
    let Ok(Some(again)) = again else { panic!("the forwarded head is not a response: {}", written.escape_ascii()) };
    assert_eq!((again.length, again.status, &again.body), (written.len(), response.status, &response.body));
}

/// As with Envoy, the headers that the proxy adds count for the limit of the next proxy.
fn has_too_many_headers(head: &[u8]) -> bool {
    memchr::memchr_iter(b'\n', head).count() > HEADERS_MAX + 2
}

pub(crate) fn body(bytes: &[u8]) {
    let read = |piece: usize| {
        let mut body = Body::Chunked(Chunk::Size);
        let mut out = Vec::new();
        let mut taken = 0;
        let mut seen = 0;
        while !body.is_done() && seen < bytes.len() {
            seen = (seen + piece).min(bytes.len());
            taken += body.take(&bytes[taken..seen], &mut out, true).ok()?.0;
        }
        body.is_done().then_some((taken, out))
    };
    assert_eq!(read(1), read(usize::MAX >> 1));
}
