//! The body of a request, kept while it is forwarded, so that the request can be sent again, or to mirrors.

use std::cell::Cell;
use std::thread::LocalKey;

use tokio::time::Instant;

use crate::clock;
use crate::conn::Conn;

/// The maximum length of a kept body in bytes, as in Envoy.
const BODY_MAX: usize = 1 << 20;
/// The same limit for a request without retries, which is only sent again if an HTTP/2 endpoint refuses it. The usual
/// first flow control window of 64 KiB stops a longer body before it has reached this length.
const REFUSED_MAX: usize = 256 << 10;
/// The memory that a worker thread uses at most for kept bodies, and for copies of requests, in bytes.
const ALL_MAX: usize = 64 << 20;

thread_local! {
    static KEPT: Cell<usize> = const { Cell::new(0) };
    /// Copies have their own limit, so that a slow mirror does not prevent retries.
    static COPIED: Cell<usize> = const { Cell::new(0) };
    /// So do the bodies that are only kept in case that they are not delivered.
    static REDELIVERABLE: Cell<usize> = const { Cell::new(0) };
}

/// Memory that is reserved for a kept body or a copy, until this value is dropped.
#[derive(Debug)]
pub(super) struct Reserved {
    bytes: usize,
    counter: &'static LocalKey<Cell<usize>>,
}

impl Reserved {
    pub(super) const fn for_copy() -> Self {
        Self { bytes: 0, counter: &COPIED }
    }

    fn release(&mut self) {
        *self = Self { bytes: 0, counter: self.counter };
    }

    /// Reserves more bytes; `false`: the thread keeps too much already.
    pub(super) fn grow(&mut self, bytes: usize) -> bool {
        let total = self.counter.get() + bytes;
        let fits = total <= ALL_MAX;
        if fits {
            self.bytes += bytes;
            self.counter.set(total);
        }
        fits
    }
}

impl Default for Reserved {
    fn default() -> Self {
        Self { bytes: 0, counter: &KEPT }
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.counter.set(self.counter.get() - self.bytes);
    }
}

/// Gets the whole body of a request.
type Copied = Box<dyn FnOnce(&[u8])>;

#[derive(Default)]
pub(super) struct Replay {
    /// The received part of the body, in the form in which the client has sent it.
    bytes: Vec<u8>,
    reserved: Reserved,
    /// When the last byte of the request was received.
    pub(super) received: Option<Instant>,
    /// The length of the part of the returned body that was not read again.
    unread: usize,
    /// A part of the body is missing in `bytes`.
    is_lost: bool,
    is_for_refusals: bool,
    /// Called once the body is complete.
    pub(super) copied: Option<Copied>,
}

impl Replay {
    pub(super) fn for_refusals() -> Self {
        Self { is_for_refusals: true, ..Self::default() }
    }

    pub(super) fn for_redelivery() -> Self {
        Self { reserved: Reserved { bytes: 0, counter: &REDELIVERABLE }, ..Self::default() }
    }

    /// Keeps the next bytes of the body. `is_done`: they are the last ones.
    pub(super) fn keep(&mut self, bytes: &[u8], is_done: bool) {
        self.unread = self.unread.saturating_sub(bytes.len());
        if is_done {
            self.received.get_or_insert_with(clock::now);
        }
        if self.is_lost {
            return;
        }
        let most = if self.is_for_refusals { REFUSED_MAX } else { BODY_MAX };
        if self.bytes.len() + bytes.len() > most || !self.reserved.grow(bytes.len()) {
            return self.lose();
        }
        self.bytes.extend_from_slice(bytes);
        if is_done && let Some(copied) = self.copied.take() {
            copied(&self.bytes);
        }
    }

    pub(super) const fn memory(&self) -> usize {
        self.bytes.capacity()
    }

    /// Ends the retries of the request. The body is only needed further if copies wait for its end.
    pub(super) fn end_retries(&mut self) {
        if self.copied.is_none() {
            self.lose();
        }
    }

    /// Frees the kept body: the request is not sent again.
    pub(super) fn lose(&mut self) {
        self.bytes = Vec::new();
        self.reserved.release();
        self.copied = None;
        self.is_lost = true;
    }

    /// Whether the request can be sent again: either nothing of its body has been read, or all of it is kept.
    pub(super) fn is_whole(&self) -> bool {
        !self.is_lost && (self.bytes.is_empty() || self.received.is_some())
    }

    /// Whether all that was read of the body is kept.
    pub(super) const fn has_all_so_far(&self) -> bool {
        !self.is_lost
    }

    /// Removes the part of the returned body from the client's input that no attempt has read. Otherwise it would be taken
    /// for the next request.
    pub(super) fn take_back(&mut self, client: &mut Conn) {
        if self.unread > 0 {
            let unread: Vec<u8> = client.input.drain(..self.unread.min(client.input.len())).collect();
            self.keep(&unread, true);
            self.unread = 0;
        }
    }

    /// Returns the kept body to the client's input, from which it is forwarded again.
    pub(super) fn restore(&mut self, client: &mut Conn) {
        self.unread += self.bytes.len();
        client.input.splice(0..0, std::mem::take(&mut self.bytes));
        self.reserved.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_and_short_bodies_are_kept() {
        let mut replay = Replay::default();
        assert!(replay.is_whole(), "nothing was read yet");
        replay.keep(b"a", false);
        assert!(!replay.is_whole());
        replay.keep(b"b", true);
        assert!(replay.is_whole() && replay.received.is_some());
        let mut long = Replay::default();
        long.keep(&vec![0; BODY_MAX], false);
        assert_eq!(KEPT.get(), BODY_MAX + 2);
        long.keep(b"a", true);
        assert!(!long.is_whole());
        assert_eq!(KEPT.get(), 2);
    }

    #[test]
    fn a_thread_keeps_a_limited_number_of_bytes() {
        let all: Vec<_> = std::iter::repeat_with(Replay::default).take(ALL_MAX / BODY_MAX + 1).collect();
        let kept = all.into_iter().map(|mut replay| {
            replay.keep(&vec![0; BODY_MAX], true);
            replay
        });
        let kept: Vec<_> = kept.collect();
        assert_eq!(kept.iter().filter(|replay| !replay.is_whole()).count(), 1);
        assert!(Reserved::for_copy().grow(ALL_MAX), "copies have their own limit");
        drop(kept);
        assert_eq!((KEPT.get(), COPIED.get()), (0, 0));
    }
}
