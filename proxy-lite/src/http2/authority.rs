//! Replaces `:authority` in the requests of an HTTP/2 connection, without IO. On a Unix socket, gRPC's libraries send the
//! socket's path there, which servers refuse.

use super::PREFACE;
use super::frame::{self, Frame, HEAD, Kind, SIZE_MAX, flag};
use super::hpack::{Decoder, Encoder};

/// Why the frames of a client cannot be rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RewriteError {
    #[error("a frame or a header block has more than 16 KiB")]
    TooLong,
    #[error("the frames of a header block are invalid")]
    InvalidFrames,
    /// The header block cannot be decoded, for this reason.
    #[error("{0}")]
    Hpack(&'static str),
}

/// The length of the fields for the flag `PRIORITY`.
const PRIORITY: usize = 5;

/// Copies the bytes of an HTTP/2 client, and gives each request the authority `localhost`. The server must keep the
/// default sizes of frames and of HPACK's dynamic table.
pub struct AuthorityRewriter {
    input: Vec<u8>,
    has_preface: bool,
    /// The header block that lacks frames.
    block: Option<Block>,
    decoder: Decoder,
    encoder: Encoder,
}

struct Block {
    stream: u32,
    /// The flag `END_STREAM`, or 0.
    end: u8,
    bytes: Vec<u8>,
}

impl Default for AuthorityRewriter {
    fn default() -> Self {
        Self { input: Vec::new(), has_preface: false, block: None, decoder: Decoder::new(), encoder: Encoder::new() }
    }
}

impl AuthorityRewriter {
    /// Takes the next bytes of the client, and appends the frames that they complete to `out`.
    ///
    /// # Errors
    /// The bytes are not HTTP/2, or a header block has more than 16 KiB. The connection has to end.
    pub fn receive(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), RewriteError> {
        let mut input = std::mem::take(&mut self.input);
        input.extend_from_slice(bytes);
        let mut rest = input.as_slice();

        if !self.has_preface
            && let Some((preface, frames)) = rest.split_at_checked(PREFACE.len())
        {
            out.extend_from_slice(preface);
            self.has_preface = true;
            rest = frames;
        }

        while self.has_preface
            && let Some(frame) = Frame::read(rest).map_err(|_| RewriteError::TooLong)?
        {
            let (whole, next) = rest.split_at(HEAD + frame.payload.len());
            // Header blocks get the new `:authority`, and all other frames pass unchanged.
            if frame.kind == Kind::Headers || self.block.is_some() {
                self.receive_fragment(&frame, out)?;
            } else {
                out.extend_from_slice(whole);
            }
            rest = next;
        }

        self.input = rest.to_vec();
        Ok(())
    }

    fn receive_fragment(&mut self, frame: &Frame<'_>, out: &mut Vec<u8>) -> Result<(), RewriteError> {
        let (mut block, fragment) = match self.block.take() {
            Some(block) if frame.kind == Kind::Continuation && frame.stream == block.stream => (block, frame.payload),
            Some(_) => return Err(RewriteError::InvalidFrames),
            None => {
                let skipped = if frame.has(flag::PRIORITY) { PRIORITY } else { 0 };
                let fragment =
                    frame.unpadded().and_then(|payload| payload.get(skipped..)).ok_or(RewriteError::InvalidFrames)?;
                (Block { stream: frame.stream, end: frame.flags & flag::END_STREAM, bytes: Vec::new() }, fragment)
            }
        };
        block.bytes.extend_from_slice(fragment);
        if block.bytes.len() > SIZE_MAX {
            return Err(RewriteError::TooLong);
        }
        if frame.has(flag::END_HEADERS) {
            return self.rewrite(&block, out);
        }
        self.block = Some(block);
        Ok(())
    }

    fn rewrite(&mut self, block: &Block, out: &mut Vec<u8>) -> Result<(), RewriteError> {
        let mut rewritten = Vec::new();
        self.decoder
            .decode(&block.bytes, |name, value| {
                if rewritten.len() <= SIZE_MAX {
                    let value = if name == b":authority" { b"localhost" } else { value };
                    self.encoder.encode(name, value, &mut rewritten);
                }
            })
            .map_err(RewriteError::Hpack)?;
        if rewritten.len() > SIZE_MAX {
            return Err(RewriteError::TooLong);
        }
        frame::head(out, rewritten.len(), Kind::Headers, block.end | flag::END_HEADERS, block.stream);
        out.extend_from_slice(&rewritten);
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn framed(kind: Kind, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        frame::head(&mut out, payload.len(), kind, flags, 1);
        [&out, payload].concat()
    }

    fn rewritten(frames: &[Vec<u8>]) -> Result<Vec<u8>, RewriteError> {
        let mut rewriter = AuthorityRewriter::default();
        let mut out = Vec::new();
        for bytes in [PREFACE, &frames.concat()].concat().chunks(7) {
            rewriter.receive(bytes, &mut out)?;
        }
        Ok(out.strip_prefix(PREFACE).unwrap().to_vec())
    }

    #[test]
    fn only_the_authority_changes() {
        let data = framed(Kind::Data, 0, b"/run/xds");
        let frames = [
            framed(Kind::Headers, flag::PADDED | flag::PRIORITY, b"\x01\0\0\0\0\x0f\x83\x41\x08/run\0"),
            framed(Kind::Continuation, flag::END_HEADERS, b"/xds"),
            data.clone(),
            // The authority from the dynamic table.
            framed(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, b"\xbe"),
        ];
        let expected = [
            framed(Kind::Headers, flag::END_HEADERS, b"\x83\x01\x09localhost"),
            data,
            framed(Kind::Headers, flag::END_HEADERS | flag::END_STREAM, b"\x41\x09localhost"),
        ];
        assert_eq!(rewritten(&frames), Ok(expected.concat()));
    }

    #[test]
    fn a_header_block_is_limited_and_not_interrupted() {
        let open = framed(Kind::Headers, 0, &[0x83; SIZE_MAX]);
        assert_eq!(rewritten(&[open.clone(), framed(Kind::Continuation, 0, &[0x83])]), Err(RewriteError::TooLong));
        assert_eq!(rewritten(&[open, framed(Kind::Data, 0, &[])]), Err(RewriteError::InvalidFrames));
        // Each of these empty cookies takes three bytes in the new block.
        assert_eq!(
            rewritten(&[framed(Kind::Headers, flag::END_HEADERS, &[0xa0; SIZE_MAX])]),
            Err(RewriteError::TooLong)
        );
    }
}
