//! Completes the handshake of a WebSocket that changes between HTTP/1.1 and HTTP/2 on its way. Only HTTP/1.1 has a key in
//! the request and its digest in the response (RFC 6455, 4; RFC 8441, 5), and the proxy cannot know the protocols of the
//! other hops.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::head;

const KEY: &str = "sec-websocket-key";
const ACCEPT: &str = "sec-websocket-accept";
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// What the client of a WebSocket expects in the response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handshake {
    /// The digest of the client's key; `None`: the client has sent no key.
    accept: Option<[u8; 20]>,
}

impl Handshake {
    /// Gives the head of a request a key, unless it has one.
    pub(crate) fn begin(request: &mut Vec<u8>) -> Self {
        let Some(key) = head::value(request, KEY) else {
            head::add(request, KEY, STANDARD.encode(rand::random::<[u8; 16]>()).as_bytes());
            return Self { accept: None };
        };
        Self { accept: digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, KEY_SUFFIX].concat()).as_ref().try_into().ok() }
    }

    /// Gives the head of a response with status 101 the digest that its client expects.
    pub(super) fn complete(self, response: &mut Vec<u8>) {
        match self.accept {
            None => head::remove(response, ACCEPT),
            Some(accept) if head::value(response, ACCEPT).is_none() => {
                head::add(response, ACCEPT, STANDARD.encode(accept).as_bytes());
            }
            Some(_) => {}
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn completed(handshake: Handshake, lines: &str) -> String {
        let mut response = format!("HTTP/1.1 101 \r\n{lines}\r\n").into_bytes();
        handshake.complete(&mut response);
        String::from_utf8_lossy(head::value(&response, ACCEPT).unwrap_or(b"none")).into_owned()
    }

    #[test]
    fn a_request_without_a_key_gets_one_whose_digest_the_client_does_not_see() {
        let mut request = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n".to_vec();
        let handshake = Handshake::begin(&mut request);
        assert_eq!(STANDARD.decode(head::value(&request, KEY).unwrap()).unwrap().len(), 16);
        assert_eq!(completed(handshake, "Sec-WebSocket-Accept: a\r\n"), "none");
    }

    #[test]
    fn a_client_with_a_key_gets_the_digest_of_the_server_or_else_that_of_the_proxy() {
        // The example of RFC 6455, 1.3.
        let sent = b"GET / HTTP/1.1\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        let mut request = sent.to_vec();
        let handshake = Handshake::begin(&mut request);
        assert_eq!(request, sent);
        assert_eq!(completed(handshake, ""), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(completed(handshake, "Sec-WebSocket-Accept: a\r\n"), "a");
    }
}
