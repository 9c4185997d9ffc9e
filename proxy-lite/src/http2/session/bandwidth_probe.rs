//! Chooses when to answer the PING with which grpc-go measures the bandwidth of a connection.
//!
//! grpc-go sends that PING whenever data arrives and its last one has been answered. With small messages, each call would
//! wake both programs twice more, for a measurement that cannot change the window. The answer therefore waits until this
//! side has sent enough data to matter. grpc-go has no timeout for it, and its keepalive PINGs have another payload.

use crate::http2::frame::{self, Kind, flag};

pub(in crate::http2) const PROBING_PING: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];

/// The amount of data from which on a probe is answered. grpc-go first enlarges its window after 42 KiB in one round trip.
const WORTH_MEASURING: usize = 16 << 10;

#[derive(Default)]
pub(super) struct BandwidthProbe {
    is_unanswered: bool,
    /// The number of bytes of DATA frames since the last answer.
    sent: usize,
}

impl BandwidthProbe {
    pub(super) fn receive(&mut self, output: &mut Vec<u8>) {
        // A peer that does not wait for its answers is not grpc-go, and still gets one for each PING.
        self.answer(output);

        self.is_unanswered = true;
        if self.sent >= WORTH_MEASURING {
            self.answer(output);
        }
    }

    /// Counts a DATA frame before it is written. An answer precedes it, so that the next measurement begins with this frame.
    #[inline]
    pub(super) fn count(&mut self, length: usize, output: &mut Vec<u8>) {
        if self.is_unanswered && self.sent + length >= WORTH_MEASURING {
            self.answer(output);
        }
        self.sent = self.sent.saturating_add(length);
    }

    /// Writes the answer that is due, if there is one.
    pub(super) fn answer(&mut self, output: &mut Vec<u8>) {
        if std::mem::take(&mut self.is_unanswered) {
            frame::head(output, PROBING_PING.len(), Kind::Ping, flag::ACK, 0);
            output.extend_from_slice(&PROBING_PING);
            self.sent = 0;
        }
    }
}
