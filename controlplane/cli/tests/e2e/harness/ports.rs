//! Free ports for the servers of tests, below the kernel's range for outgoing connections, which could otherwise take a
//! port before the server does.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};

const FIRST: u16 = 12_000;
const COUNT: u16 = 12_000;

/// The default port of a transparent proxy's outbound listener, which tests use without asking for it.
const OUTBOUND: u16 = 15_001;

static TAKEN: AtomicU16 = AtomicU16::new(0);

/// Returns a free port that no other test of this run gets.
pub(crate) fn free_port() -> u16 {
    // Test runs in parallel begin their search for free ports at different numbers.
    let start = (std::process::id() % 120 * 100) as u16;
    loop {
        let port = FIRST + (start + TAKEN.fetch_add(1, Ordering::Relaxed)) % COUNT;
        if port != OUTBOUND && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
