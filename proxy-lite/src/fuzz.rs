//! Invariants of the parsers for untrusted bytes, one function for each parser. A test calls them with valid messages
//! that are damaged at random; `make fuzz` calls them with libFuzzer.

use rustls::server::Acceptor;

use weft_names::path::PathRules;

use crate::config::{ClientCert, HttpSettings, Underscores};
use crate::inspect::{self, Unparsed};
use crate::{http1, http2, tls};

/// Parses the head of a request, and checks that the forwarded head is parsed as the same request.
pub fn request(bytes: &[u8]) {
    let rules = HttpSettings {
        has_rbac: true,
        has_faults: false,
        sources: None,
        path: PathRules { normalizes: true, merges_slashes: true, ..PathRules::default() },
        underscores: Underscores::Allow,
        dropped: vec!["x-envoy-internal".to_owned()],
        client_cert: ClientCert::Set,
        takes_websockets: true,
        age_max: None,
        header_timeout: None,
        trusted_hops: None,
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

/// Parses the first message of a TLS client, and checks that rustls finds no other server name in it.
pub fn client_hello(bytes: &[u8]) {
    let Ok(parsed) = stable(inspect::client_hello::server_name, bytes) else { return };
    let mut acceptor = Acceptor::default();
    let mut rest = bytes;
    while !rest.is_empty() && acceptor.read_tls(&mut rest).is_ok() {}
    if let Ok(Some(accepted)) = acceptor.accept()
        && let Some(name) = accepted.client_hello().server_name()
    {
        // rustls drops a final dot. The proxy keeps it, so such a name matches no filter chain of the name without it.
        assert_eq!(parsed.as_deref().map(|parsed| parsed.strip_suffix('.').unwrap_or(parsed)), Some(name));
    }
}

/// Parses a header of the PROXY protocol, and checks that it has exactly the length that it reports.
pub fn proxy_header(bytes: &[u8]) {
    let Ok(header) = stable(inspect::proxy_header::read, bytes) else { return };
    assert_eq!(inspect::proxy_header::read(&bytes[..header.length]), Ok(header));
    assert_eq!(inspect::proxy_header::read(&bytes[..header.length - 1]), Err(Unparsed::Incomplete));
}

/// Signs and validates a chain of certificates, and checks that only a chain that the trusted root vouches for passes.
pub fn certificate_path(bytes: &[u8]) {
    tls::fuzz::is_accepted(bytes);
}

/// The inputs from which the fuzzing of [`certificate_path`] starts.
#[must_use]
pub fn certificate_path_seeds() -> Vec<Vec<u8>> {
    [tls::fuzz::valid_chains(), tls::fuzz::invalid_chains()].concat()
}

/// Parses the first bytes of a connection, and checks that fewer of them give no other result.
fn stable<T: PartialEq>(parse: fn(&[u8]) -> Result<T, Unparsed>, bytes: &[u8]) -> Result<T, Unparsed> {
    let whole = parse(bytes);
    let mut parts = (0..bytes.len()).step_by(bytes.len() / 64 + 1).map(|length| parse(&bytes[..length]));
    assert!(parts.all(|part| part == Err(Unparsed::Incomplete) || part == whole));
    whole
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
    const HELLOS: [&[u8]; 1] =
        [b"\x16\x03\x01\0\x46\x01\0\0\x42\x03\x030123456789abcdef0123456789abcdef\0\0\x02\xc0\x2b\x01\0\
        \0\x17\0\0\0\x0b\0\x09\0\0\x06a.test\0\x0d\0\x04\0\x02\x04\x03"];
    const PROXY_HEADERS: [&[u8]; 2] =
        [b"PROXY TCP6 ::1 2001:db8::1 1 65535\r\nGET", b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0fabcdefghijkl\x04\0\0GET"];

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
    fn an_added_header_may_exceed_the_limit_of_the_next_proxy() {
        answer(format!("HTTP/1.1 200 OK\r\n{}\r\n", "a: b\r\n".repeat(100)).as_bytes());
    }

    #[test]
    fn generated_certificate_chains_are_accepted_unless_they_have_a_defect() {
        for (number, chain) in tls::fuzz::valid_chains().iter().enumerate() {
            assert!(tls::fuzz::is_accepted(chain), "valid chain {number}");
        }
        for (number, chain) in tls::fuzz::invalid_chains().iter().enumerate() {
            assert!(!tls::fuzz::is_accepted(chain), "invalid chain {number}");
        }
    }

    #[test]
    fn damaged_certificate_chains_are_refused_or_lead_to_the_root() {
        let mut rng = weft_testkit::seeded();
        let mut accepted = 0;
        for (round, seed) in certificate_path_seeds().iter().cycle().take(3000).enumerate() {
            // Most changes of a length make DER unreadable, so most rounds only flip a bit.
            let mut bytes = if round % 4 == 0 { damage(seed, &mut rng) } else { seed.clone() };
            let index = rng.random_range(0..bytes.len());
            bytes[index] ^= 1_u8 << rng.random_range(0..8_u32);

            let result = std::panic::catch_unwind(|| tls::fuzz::is_accepted(&bytes));
            assert!(result.is_ok(), "{:?}", bytes.escape_ascii().to_string());
            accepted += usize::from(matches!(result, Ok(true)));
        }
        assert!(accepted > 100, "only {accepted} mutations have reached the invariants");
    }

    #[test]
    fn damaged_messages_are_rejected_or_unambiguous() {
        let mut rng = weft_testkit::seeded();
        let parsers: [Parser; 7] = [
            (request, &REQUESTS),
            (answer, &ANSWERS),
            (body, &BODIES),
            (frames, &FRAMES),
            (headers, &HEADERS),
            (client_hello, &HELLOS),
            (proxy_header, &PROXY_HEADERS),
        ];
        for round in 0..28_000 {
            let (parser, known) = parsers[round % parsers.len()];
            let bytes = damage(known[rng.random_range(0..known.len())], &mut rng);
            let outcome = std::panic::catch_unwind(|| parser(&bytes));
            assert!(outcome.is_ok(), "{:?}", bytes.escape_ascii().to_string());
        }
    }
}
