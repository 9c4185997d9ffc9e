//! The subset of tar that snapshot archives use: regular files with short names and ustar headers.
//!
//! The crate `tar` does not fit here. Its builder reads a file's content, whereas the state is written as a stream; it
//! formats the checksum differently; and its reader loads extension headers of any size from an untrusted archive.

use std::io::{self, Read, Write};
use std::ops::Range;

use super::Damage;

const BLOCK: usize = 512;

// The positions of the fields that are read from a header.
const NAME_FIELD: Range<usize> = 0..100;
const SIZE_FIELD: Range<usize> = 124..136;
const CHECKSUM_FIELD: Range<usize> = 148..156;
const TYPE_FLAG: usize = 156;

/// Writes the tar header of a file. The caller then writes the content and calls [`pad`].
pub(super) fn header(out: &mut impl Write, name: &str, size: u64, seconds: u64) -> io::Result<()> {
    let mut block = [0; BLOCK];
    put(&mut block, 0, name.as_bytes());
    put(&mut block, 100, b"0000600\0");
    put(&mut block, 108, b"0000000\0");
    put(&mut block, 116, b"0000000\0");
    put(&mut block, 124, format!("{size:011o}\0").as_bytes());
    put(&mut block, 136, format!("{seconds:011o}\0").as_bytes());
    put(&mut block, 156, b"0");
    put(&mut block, 257, b"ustar\x0000");
    let sum = checksum(&block);
    put(&mut block, 148, format!("{sum:06o}\0 ").as_bytes());
    out.write_all(&block)
}

fn put(block: &mut [u8; BLOCK], at: usize, bytes: &[u8]) {
    block[at..at + bytes.len()].copy_from_slice(bytes);
}

/// The checksum of a tar header: the sum of its bytes, with the checksum field itself counted as spaces.
fn checksum(block: &[u8; BLOCK]) -> u32 {
    let byte = |(at, byte): (usize, &u8)| if CHECKSUM_FIELD.contains(&at) { u32::from(b' ') } else { u32::from(*byte) };
    block.iter().enumerate().map(byte).sum()
}

/// Pads the content of a file of this size to full tar blocks.
pub(super) fn pad(out: &mut impl Write, size: u64) -> io::Result<()> {
    out.write_all(&[0; BLOCK][..padding(size)])
}

fn padding(size: u64) -> usize {
    // The remainder is smaller than a tar block, so the cast is lossless.
    (BLOCK - (size % BLOCK as u64) as usize) % BLOCK
}

/// Writes the end of the tar archive.
pub(super) fn end(out: &mut impl Write) -> io::Result<()> {
    out.write_all(&[0; 2 * BLOCK])
}

/// A file header.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) size: u64,
}

/// Reads the next tar header; `None` at the end of the archive.
pub(super) fn next(input: &mut impl Read) -> Result<Option<Member>, Damage> {
    let mut block = [0; BLOCK];
    input.read_exact(&mut block).map_err(|error| Damage::read(&error))?;
    if block.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }

    let malformed = |text: &str| Damage::Form(text.to_owned());
    if octal(&block[CHECKSUM_FIELD]) != Some(u64::from(checksum(&block))) {
        return Err(malformed("archive/tar: invalid tar header"));
    }
    if !matches!(block[TYPE_FLAG], b'0' | 0) {
        return Err(malformed("the archive contains an entry that is not a regular file"));
    }

    let name = block[NAME_FIELD].split(|byte| *byte == 0).next().unwrap_or_default();
    let name = String::from_utf8(name.to_vec()).map_err(|_| malformed("a file name is not UTF-8"))?;
    let size = octal(&block[SIZE_FIELD]).ok_or_else(|| malformed("archive/tar: invalid tar header"))?;
    Ok(Some(Member { name, size }))
}

/// Skips the padding after a file of this size.
pub(super) fn skip_padding(input: &mut impl Read, size: u64) -> Result<(), Damage> {
    input.read_exact(&mut [0; BLOCK][..padding(size)]).map_err(|error| Damage::read(&error))
}

fn octal(field: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(field).ok()?.trim_matches(['\0', ' ']);
    u64::from_str_radix(text, 8).ok()
}
