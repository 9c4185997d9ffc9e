//! Invariants of the parsers for untrusted bytes, one function for each parser. A test calls them with valid messages
//! that are damaged at random; `make fuzz` calls them with libFuzzer.

use crate::config::{ClientCert, HttpSettings, Slashes, Underscores};
use crate::{http1, http2};

/// Parses the head of a request, and checks that the forwarded head is parsed as the same request.
pub fn request(bytes: &[u8]) {
    let rules = HttpSettings {
        has_rbac: true,
        has_faults: false,
        normalizes: true,
        merges_slashes: true,
        escaped_slashes: Slashes::Keep,
        underscores: Underscores::Allow,
        dropped: vec!["x-envoy-internal".to_owned()],
        client_cert: ClientCert::Set,
        takes_websockets: true,
        age_max: None,
        tracer: None,
        head_max: 60 << 10,
    };
    http1::fuzz::request(bytes, &rules);
}

/// Parses the head of a response, and checks that the forwarded head is parsed as the same response.
pub fn answer(bytes: &[u8]) {
    http1::fuzz::response(bytes);
}

/// Parses a chunked body, and checks that its end does not depend on how the bytes are split into reads.
pub fn body(bytes: &[u8]) {
    http1::fuzz::body(bytes);
}

/// Parses HTTP/2 frames of a client, and checks that the output does not depend on how the bytes are split into reads.
pub fn frames(bytes: &[u8]) {
    http2::fuzz::frames(bytes);
}

/// Decodes an HPACK header block, and checks that the size of the decoded headers is bounded.
pub fn headers(bytes: &[u8]) {
    http2::fuzz::headers(bytes);
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::SmallRng;

    use super::*;

    const REQUESTS: [&[u8]; 4] = [
        b"GET /a/../%61?b HTTP/1.1\r\nHost: a\r\nConnection: x-own\r\nX-Own: 1\r\nX-Request-Id: 1\r\n\r\n",
        b"POST http://a/x HTTP/1.1\r\nhost: a\r\ncontent-length: 10\r\nx-forwarded-client-cert: By=me\r\n\r\n",
        b"POST / HTTP/1.1\r\nhost: a\r\nTransfer-Encoding: chunked\r\nte: trailers\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: a\r\nConnection: Upgrade, close\r\nUpgrade: websocket\r\n\r\n",
    ];
    const ANSWERS: [&[u8]; 3] = [
        b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nKeep-Alive: timeout=5\r\n\r\n",
        b"HTTP/1.0 404 Not Found\r\nConnection: keep-alive\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nSet-Cookie: a=b\r\n\r\n",
    ];
    const BODIES: [&[u8]; 2] =
        [b"5;x=y\r\nhello\r\n1F\r\n0123456789012345678901234567890\r\n0\r\nA: b\r\n\r\nGET", b"0\r\n\r\n"];
    /// HTTP/2 frames of a client: a request with a body, SETTINGS, PING and WINDOW_UPDATE.
    const FRAMES: [&[u8]; 2] = [
        b"\0\0\x06\x01\x04\0\0\0\x01\x83\x86\x84\x41\x01a\0\0\x03\0\0\0\0\0\x01abc\0\0\0\0\x01\0\0\0\x01",
        b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\x10\0\0\0\x08\x06\0\0\0\0\0weft1234\0\0\x04\x08\0\0\0\0\0\0\0\x10\0",
    ];
    const HEADERS: [&[u8]; 2] =
        [b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff", b"\x40\x01a\x01b\xbe"];

    /// A function that checks a parser, and valid messages for the parser.
    type Parser = (fn(&[u8]), &'static [&'static [u8]]);

    /// Damages a message: changes, removes, inserts and copies random bytes.
    fn damage(text: &[u8], rng: &mut SmallRng) -> Vec<u8> {
        const ODD: &[u8] = b"\r\n\0 \t:;,%/\\.\x7f\x80\xff0AaZ-_";
        let mut text = text.to_vec();
        for _ in 0..rng.random_range(0..6) {
            let index = rng.random_range(0..=text.len());
            let end = (index + rng.random_range(0..8)).min(text.len());
            match rng.random_range(0..5) {
                0 if index < text.len() => text[index] = rng.random(),
                1 if index < text.len() => text[index] = ODD[rng.random_range(0..ODD.len())],
                2 => drop(text.drain(index..end)),
                3 => text.insert(index, ODD[rng.random_range(0..ODD.len())]),
                _ => {
                    let piece = text[index..end].to_vec();
                    let to = rng.random_range(0..=text.len());
                    text.splice(to..to, piece);
                }
            }
        }
        text
    }

    #[test]
    fn damaged_messages_are_rejected_or_unambiguous() {
        let mut rng = weft_testkit::seeded();
        let parsers: [Parser; 5] =
            [(request, &REQUESTS), (answer, &ANSWERS), (body, &BODIES), (frames, &FRAMES), (headers, &HEADERS)];
        for round in 0..20_000 {
            let (parser, known) = parsers[round % parsers.len()];
            let bytes = damage(known[rng.random_range(0..known.len())], &mut rng);
            let outcome = std::panic::catch_unwind(|| parser(&bytes));
            assert!(outcome.is_ok(), "{:?}", bytes.escape_ascii().to_string());
        }
    }
}
