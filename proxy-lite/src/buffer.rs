//! Reusable buffers for the data path. Each request needs several of them for a short time.

use std::cell::RefCell;

/// The capacity of a buffer that a thread keeps for reuse, and the maximum total capacity of the kept buffers. Larger
/// buffers are freed, because they would occupy memory for small contents.
const SIZES: std::ops::RangeInclusive<usize> = 1 << 10..=4 << 10;
const KEPT_MAX: usize = 256 << 10;

/// After a read of at least this many bytes from a connection, the next read is likely to be large, too, and gets a
/// large buffer.
pub(crate) const MUCH: usize = 8 << 10;
/// The maximum number of bytes that are read from a connection at once: four times the content of a TLS record.
pub(crate) const READ_MAX: usize = 64 << 10;

#[derive(Default)]
struct Kept {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

thread_local! {
    static KEPT: RefCell<Kept> = RefCell::default();
}

/// Takes an empty buffer.
pub(crate) fn take() -> Vec<u8> {
    let kept = KEPT.with_borrow_mut(|kept| {
        let buffer = kept.buffers.pop()?;
        kept.bytes -= buffer.capacity();
        Some(buffer)
    });
    kept.unwrap_or_else(|| Vec::with_capacity(*SIZES.start() * 2))
}

/// Empties a buffer that its owner keeps. A large one is freed, so that it does not occupy memory forever.
pub(crate) fn clear(buffer: &mut Vec<u8>) {
    buffer.clear();
    if buffer.capacity() > *SIZES.end() {
        *buffer = Vec::new();
    }
}

/// Replaces a buffer without capacity by one that was kept for reuse.
pub(crate) fn prepare(buffer: &mut Vec<u8>) {
    if buffer.capacity() == 0 {
        *buffer = take();
    }
}

/// Keeps a buffer that is no longer needed, for reuse by this thread.
pub(crate) fn put_back(mut buffer: Vec<u8>) {
    let size = buffer.capacity();
    if SIZES.contains(&size) {
        buffer.clear();
        KEPT.with_borrow_mut(|kept| {
            if kept.bytes + size <= KEPT_MAX {
                kept.bytes += size;
                kept.buffers.push(buffer);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_buffers_are_empty() {
        let mut buffer = take();
        buffer.extend_from_slice(b"secret");
        put_back(buffer);
        assert!(take().is_empty());
        (0..2000).for_each(|_| put_back(Vec::with_capacity(1024)));
        put_back(vec![0; 1 << 20]);
        assert_eq!(KEPT.with_borrow(|kept| (kept.buffers.len(), kept.bytes)), (256, KEPT_MAX));
    }
}
