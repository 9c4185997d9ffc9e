//! The frames of a replication stream: a length of four bytes, then MessagePack with field names.

use std::time::Duration;

use axum::body::Body;
use bytes::{Buf as _, BytesMut};
use http_body_util::BodyExt as _;
use weft_model::replication::Change;
pub(super) use weft_state::Frame;

/// The longest time between two frames of a stream.
pub(super) const BEAT: Duration = Duration::from_secs(2);

/// The size in bytes from which the changes of a frame or of a command continue in the next one.
const BATCH: usize = 512 << 10;

/// The size limit of a frame in bytes. It allows for a full batch and the largest config entry.
const FRAME_MAX: usize = 8 << 20;

/// Splits changes into at least one batch, each with `index` if it is the last one.
pub(super) fn batches(changes: Vec<Change>, index: u64) -> Vec<(Vec<Change>, Option<u64>)> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut size = 0;
    for change in changes {
        if size >= BATCH {
            batches.push((std::mem::take(&mut batch), None));
            size = 0;
        }
        size += weft_state::change_size(&change);
        batch.push(change);
    }
    batches.push((batch, Some(index)));
    batches
}

/// Reads the frames of a stream.
pub(super) struct FrameReader {
    body: Body,
    buffer: BytesMut,
}

impl FrameReader {
    pub(super) fn new(body: Body) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// The next frame with its size in bytes. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> Result<(Frame, usize), String> {
        // Each frame follows its length, a big-endian `u32`.
        const PREFIX_BYTES: usize = 4;

        loop {
            if let Some(length) = self.buffer.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
                if length > FRAME_MAX {
                    return Err(format!("a frame has {length} bytes, but at most {FRAME_MAX} are allowed"));
                }
                if self.buffer.len() >= PREFIX_BYTES + length {
                    self.buffer.advance(PREFIX_BYTES);
                    let frame = Frame::decode(&self.buffer.split_to(length));
                    let why = |error| format!("a frame cannot be decoded, perhaps its source is a newer weft: {error}");
                    return Ok((frame.map_err(why)?, length));
                }
            }

            let chunk = self.body.frame().await.ok_or("the stream has ended")?.map_err(|error| error.to_string())?;
            if let Some(data) = chunk.data_ref() {
                self.buffer.extend_from_slice(data);
            }
        }
    }
}
