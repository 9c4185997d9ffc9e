//! HTTP/2 frames (RFC 9113, 4 and 6): their headers, types, flags, settings and error codes.

pub(super) const HEAD: usize = 9;

/// The maximum payload length of an HTTP/2 frame that is accepted or sent.
pub(super) const SIZE_MAX: usize = 16_384;

pub(super) mod flag {
    pub(in crate::http2) const ACK: u8 = 0x1;
    pub(in crate::http2) const END_STREAM: u8 = 0x1;
    pub(in crate::http2) const END_HEADERS: u8 = 0x4;
    pub(in crate::http2) const PADDED: u8 = 0x8;
    pub(in crate::http2) const PRIORITY: u8 = 0x20;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Data = 0,
    Headers = 1,
    Priority = 2,
    Reset = 3,
    Settings = 4,
    PushPromise = 5,
    Ping = 6,
    GoAway = 7,
    WindowUpdate = 8,
    Continuation = 9,
    Unknown = 255,
}

/// HTTP/2 error codes (RFC 9113, 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    Refused = 7,
    Cancel = 8,
    Compression = 9,
    EnhanceYourCalm = 11,
}

pub(super) mod setting {
    pub(in crate::http2) const HEADER_TABLE_SIZE: u16 = 1;
    pub(in crate::http2) const ENABLE_PUSH: u16 = 2;
    pub(in crate::http2) const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub(in crate::http2) const INITIAL_WINDOW_SIZE: u16 = 4;
    pub(in crate::http2) const MAX_FRAME_SIZE: u16 = 5;
    pub(in crate::http2) const MAX_HEADER_LIST_SIZE: u16 = 6;
    /// The extended `CONNECT` of RFC 8441.
    pub(in crate::http2) const ENABLE_CONNECT_PROTOCOL: u16 = 8;
    /// weft's own setting, which other peers ignore: the number of worker threads of a proxy.
    pub(in crate::http2) const WORKER_THREADS: u16 = 0xf77e;
}

/// A complete frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) kind: Kind,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl Kind {
    pub(super) const fn of(byte: u8) -> Self {
        match byte {
            0 => Self::Data,
            1 => Self::Headers,
            2 => Self::Priority,
            3 => Self::Reset,
            4 => Self::Settings,
            5 => Self::PushPromise,
            6 => Self::Ping,
            7 => Self::GoAway,
            8 => Self::WindowUpdate,
            9 => Self::Continuation,
            _ => Self::Unknown,
        }
    }
}

impl<'a> Frame<'a> {
    /// Reads the first HTTP/2 frame of the input; `None`: the frame is incomplete.
    ///
    /// # Errors
    /// The frame is too long.
    pub(super) fn read(input: &'a [u8]) -> Result<Option<Self>, Code> {
        let Some((head, rest)) = input.split_first_chunk::<HEAD>() else { return Ok(None) };
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        if length > SIZE_MAX {
            return Err(Code::FrameSize);
        }
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        let stream = u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]]);
        Ok(Some(Self { kind: Kind::of(head[3]), flags: head[4], stream, payload }))
    }

    pub(super) const fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of an HTTP/2 frame without its padding; `None`: the padding is longer than the payload.
    pub(super) fn unpadded(&self) -> Option<&'a [u8]> {
        if !self.has(flag::PADDED) {
            return Some(self.payload);
        }
        let (padding, rest) = self.payload.split_first()?;
        rest.len().checked_sub(usize::from(*padding)).map(|length| &rest[..length])
    }
}

/// Appends the header of an HTTP/2 frame.
pub(super) fn head(out: &mut Vec<u8>, length: usize, kind: Kind, flags: u8, stream: u32) {
    let length = (length as u32).to_be_bytes();
    out.extend_from_slice(&[length[1], length[2], length[3], kind as u8, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
}

/// Appends an HTTP/2 frame whose payload consists of 32-bit numbers.
pub(super) fn number(out: &mut Vec<u8>, kind: Kind, stream: u32, numbers: &[u32]) {
    head(out, numbers.len() * 4, kind, 0, stream);
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
}

/// The first 32-bit number of an HTTP/2 frame's payload; `None`: the payload is shorter.
pub(super) fn first(payload: &[u8]) -> Option<u32> {
    payload.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
}
