//! See [`crate::fuzz`].

use super::frame::{self, Kind};
use super::hpack::Decoder;
use super::session::{PREFACE, Session};

/// Feeds `bytes` to a server session after a valid preface, and answers each stream. Panics unless the output is the
/// same whether the input arrives byte by byte or in one piece.
pub(crate) fn frames(bytes: &[u8]) {
    let mut input = PREFACE.to_vec();
    frame::head(&mut input, 0, Kind::Settings, 0, 0);
    input.extend_from_slice(bytes);
    let now = tokio::time::Instant::now();
    let read = |piece: usize| {
        let mut session = Session::server(None, now);
        let mut taken = 0;
        let mut seen = 0;
        while !session.is_over && seen < input.len() {
            seen = (seen + piece).min(input.len());
            taken += session.receive(&input[taken..seen], now);
        }
        let mut ids: Vec<u32> = session.streams.keys().copied().collect();
        ids.sort_unstable();
        let respond = |id| {
            let input = session.read(id, now);
            session.write_head(id, b"HTTP/1.1 200 OK\r\n\r\n", false);
            session.send(id, input, true);
        };
        ids.into_iter().for_each(respond);
        session.take_output(false)
    };
    assert_eq!(read(1), read(usize::MAX >> 1));
}

pub(crate) fn headers(bytes: &[u8]) {
    let mut decoder = Decoder::new();
    for _ in 0..2 {
        let mut sum = 0;
        // An error is ignored, because the random bytes need not be a valid header block.
        let _ = decoder.decode(bytes, |name, value| sum += name.len() + value.len());
        assert!(sum <= bytes.len() * 4096);
    }
}
