//! HTTP/2 frames that concern the connection itself: settings, pings and flow control windows.

use super::bandwidth_probe::PROBING_PING;
use super::input::{MEASURING_PING, STREAM_WINDOW};
use super::receive::Fault;
use super::{CONNECTION_WINDOW, DRAIN_PING, HEAD_MAX, Session, WINDOW_FIRST, WINDOW_MAX};
use crate::http2::frame::{self, Code, Frame, Kind, flag, setting};

/// The most worker threads that a peer is believed to have. Each can get a connection.
const THREADS_MAX: u32 = 256;

impl Session {
    /// Sends the settings of this role with those of both roles, and opens the window of the connection.
    pub(super) fn send_settings(&mut self, of_role: &[(u16, u32)]) {
        let of_both = [(setting::INITIAL_WINDOW_SIZE, STREAM_WINDOW), (setting::MAX_HEADER_LIST_SIZE, HEAD_MAX as u32)];
        let settings = [of_role, &of_both].concat();
        frame::head(&mut self.output, settings.len() * 6, Kind::Settings, 0, 0);
        for (name, value) in settings {
            self.output.extend_from_slice(&name.to_be_bytes());
            self.output.extend_from_slice(&value.to_be_bytes());
        }
        frame::number(&mut self.output, Kind::WindowUpdate, 0, &[CONNECTION_WINDOW - WINDOW_FIRST]);
    }

    pub(super) fn send_ping(&mut self, payload: [u8; 8]) {
        frame::head(&mut self.output, payload.len(), Kind::Ping, 0, 0);
        self.output.extend_from_slice(&payload);
        self.wake();
    }

    /// Handles a SETTINGS frame: applies the peer's settings and acknowledges them. An acknowledgement of this side's
    /// settings ends the first measurement of the round trip time.
    pub(super) fn settings(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let payload = frame.payload;
        if frame.stream != 0 {
            return Err(Fault::Connection(Code::Protocol));
        }
        let is_ack = frame.has(flag::ACK);
        if !payload.len().is_multiple_of(6) || (is_ack && !payload.is_empty()) {
            return Err(Fault::Connection(Code::FrameSize));
        }

        // Large frames count more for the protection against floods.
        self.has_settings = true;
        self.guard.useless(1 + (payload.len() / 60) as u16);
        if is_ack {
            self.growth.answered(self.now);
            return Ok(());
        }

        // Each setting has a 16-bit identifier and a 32-bit value. Unknown ones are ignored.
        let former_window = self.stream_window;
        for entry in payload.as_chunks::<6>().0 {
            let name = u16::from_be_bytes([entry[0], entry[1]]);
            let value = u32::from_be_bytes([entry[2], entry[3], entry[4], entry[5]]);
            match name {
                setting::HEADER_TABLE_SIZE => self.encoder.resize(value as usize),
                setting::ENABLE_PUSH if value > 1 => return Err(Fault::Connection(Code::Protocol)),
                setting::MAX_CONCURRENT_STREAMS => self.streams_max = value as usize,
                setting::INITIAL_WINDOW_SIZE if i64::from(value) > WINDOW_MAX => {
                    return Err(Fault::Connection(Code::FlowControl));
                }
                setting::INITIAL_WINDOW_SIZE => self.stream_window = value,
                setting::MAX_HEADER_LIST_SIZE => self.head_max = Some(value as usize),
                setting::WORKER_THREADS => self.peer_threads = Some(value.min(THREADS_MAX) as usize),
                // A valid MAX_FRAME_SIZE has no effect, because this side only sends frames of the size that every peer
                // accepts.
                setting::MAX_FRAME_SIZE if !(frame::SIZE_MAX..1 << 24).contains(&(value as usize)) => {
                    return Err(Fault::Connection(Code::Protocol));
                }
                _ => {}
            }
        }

        // A new initial window size also changes the send windows of the open streams (RFC 9113, 6.9.2).
        let delta = i64::from(self.stream_window) - i64::from(former_window);
        if delta != 0 {
            if !self.streams.values_mut().all(|stream| stream.widen(delta)) {
                return Err(Fault::Connection(Code::FlowControl));
            }
            let ids: Vec<u32> = self.streams.keys().copied().collect();
            for id in ids {
                self.offer_turn(id);
            }
        }

        frame::head(&mut self.output, 0, Kind::Settings, flag::ACK, 0);
        Ok(())
    }

    pub(super) fn ping(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        if frame.stream != 0 {
            return Err(Fault::Connection(Code::Protocol));
        }
        if frame.payload.len() != 8 {
            return Err(Fault::Connection(Code::FrameSize));
        }

        self.guard.useless(1);
        if !frame.has(flag::ACK) && frame.payload == PROBING_PING {
            self.probe.receive(&mut self.output);
        } else if !frame.has(flag::ACK) {
            // The answers keep the order of their PINGs.
            self.probe.answer(&mut self.output);
            frame::head(&mut self.output, 8, Kind::Ping, flag::ACK, 0);
            self.output.extend_from_slice(frame.payload);
        } else if frame.payload == DRAIN_PING && self.goaways == 1 {
            self.send_goaway(self.last, Code::NoError);
        } else if frame.payload == MEASURING_PING {
            self.growth.answered(self.now);
        }
        Ok(())
    }

    /// Handles a WINDOW_UPDATE frame, which lets this side send more on the connection (stream 0) or on one stream.
    pub(super) fn window_update(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let id = frame.stream;
        let Ok(payload) = frame.payload.try_into() else { return Err(Fault::Connection(Code::FrameSize)) };
        let increment = i64::from(u32::from_be_bytes(payload) & 0x7fff_ffff);
        // Tiny increments count as a flood.
        self.guard.useless(increment < 16);

        if id == 0 {
            if increment == 0 {
                return Err(Fault::Connection(Code::Protocol));
            }
            self.sends += increment;
            if self.sends > WINDOW_MAX {
                return Err(Fault::Connection(Code::FlowControl));
            }
            return Ok(());
        }

        // An update for a stream that was never opened is an error, but one for a closed stream is only late.
        if self.is_idle(id) {
            return Err(Fault::Connection(Code::Protocol));
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };

        if increment == 0 {
            return Err(Fault::Stream(id, Code::Protocol));
        }
        if !stream.widen(increment) {
            return Err(Fault::Stream(id, Code::FlowControl));
        }
        self.offer_turn(id);
        Ok(())
    }
}
