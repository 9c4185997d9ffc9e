//! Limits the HTTP/2 frames that cost work without progress. Real clients send many of them, such as a PING for each
//! message, so each frame that carries a head or data pays for a few.

use tokio::time::Instant;

/// The number of useless frames, and of cancelled or invalid streams, that the peer may send at once. Each second allows
/// as many again.
const BURST: i32 = 2_000;
/// The number of useless frames that each useful one allows, and how many the peer can save up.
const EARNED: i32 = 4;
const SAVED_MAX: i32 = 100_000;

pub(super) struct FloodGuard {
    frames: i32,
    streams: i32,
    refilled: Instant,
}

/// What a peer has used up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Fine,
    /// The peer cancels many streams. A sidecar does that for its clients, whose other requests must go on, so the
    /// connection is only drained.
    Drain,
    /// The peer goes on cancelling although the connection is drained.
    RefuseStreams,
    End,
}

impl FloodGuard {
    pub(super) const fn new(now: Instant) -> Self {
        Self { frames: BURST, streams: BURST, refilled: now }
    }

    pub(super) fn refill(&mut self, now: Instant) {
        if now.saturating_duration_since(self.refilled).as_secs() >= 1 {
            *self = Self { frames: self.frames.max(BURST), ..Self::new(now) };
        }
    }

    /// Counts a received or sent frame with a head or with data.
    pub(super) fn progress(&mut self) {
        self.frames = (self.frames + EARNED).min(SAVED_MAX);
    }

    pub(super) fn useless(&mut self, frames: impl Into<i32>) {
        self.frames -= frames.into();
    }

    /// Counts a stream that the peer has cancelled, or that was reset because of the peer.
    pub(super) const fn wasted_stream(&mut self) {
        self.streams = self.streams.saturating_sub(1);
        self.frames -= 1;
    }

    /// Counts a stream whose response was sent completely.
    pub(super) fn served_stream(&mut self) {
        self.streams = (self.streams + 1).min(BURST);
    }

    pub(super) const fn verdict(&self) -> Verdict {
        match (self.frames, self.streams) {
            (..0, _) => Verdict::End,
            (_, streams) if streams < -BURST => Verdict::RefuseStreams,
            (_, ..0) => Verdict::Drain,
            (_, _) => Verdict::Fine,
        }
    }
}
