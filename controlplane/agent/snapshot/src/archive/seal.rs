//! Encrypts the state of a snapshot with AES-256-GCM in frames, so that neither side holds the whole state in memory.
//!
//! ```text
//! magic, salt, frame 0, frame 1, …, last frame        frame = up to 64 KiB and a tag of 16 bytes
//! ```
//!
//! Each archive has its own key, derived from the cluster's key and the salt, so that frame numbers can serve as
//! nonces. The nonce of the last frame marks it as the last, so that a truncated archive does not decrypt. The
//! archive's `meta.json` is authenticated as additional data of every frame.

use std::io::{self, Read, Write};

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use aws_lc_rs::rand;
use weft_host::SealKey;

use super::Damage;

const MAGIC: &[u8; 8] = b"weftsea1";
const SALT: usize = 32;
const FRAME: usize = 64 * 1024;
const TAG: usize = 16;

/// The size of a snapshot's state after encryption; `plain` is its size before.
pub(super) fn sealed_size(plain: u64) -> u64 {
    let frames = plain.div_ceil(FRAME as u64).max(1);
    (MAGIC.len() + SALT) as u64 + plain + frames * TAG as u64
}

fn nonce(frame: u64, last: bool) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&frame.to_be_bytes());
    bytes[NONCE_LEN - 1] = u8::from(last);
    Nonce::assume_unique_for_key(bytes)
}

/// A writer that encrypts the state of a snapshot.
pub(super) struct Sealer<'a, W> {
    out: W,
    key: LessSafeKey,
    bound: &'a [u8],
    frame: u64,
    plain: Vec<u8>,
}

impl<'a, W: Write> Sealer<'a, W> {
    /// Writes the header of an encrypted state. `bound` is additional authenticated data: decryption needs the same
    /// bytes.
    pub(super) fn new(mut out: W, key: &SealKey, bound: &'a [u8]) -> io::Result<Self> {
        let mut salt = [0; SALT];
        rand::fill(&mut salt).map_err(|_| failed())?;
        out.write_all(MAGIC)?;
        out.write_all(&salt)?;
        let key = key.of_archive(&salt).ok_or_else(failed)?;
        Ok(Self { out, key, bound, frame: 0, plain: Vec::with_capacity(FRAME + TAG) })
    }

    /// Encrypts and writes the last frame of a snapshot's state.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.seal(true)
    }

    fn seal(&mut self, last: bool) -> io::Result<()> {
        let nonce = nonce(self.frame, last);
        let sealed = self.key.seal_in_place_append_tag(nonce, Aad::from(self.bound), &mut self.plain);
        // Advance the frame number even if writing fails: a caller that continues after an error must neither encrypt a
        // frame twice nor reuse its nonce.
        self.frame += 1;
        let written = sealed.map_err(|_| failed()).and_then(|()| self.out.write_all(&self.plain));
        self.plain.clear();
        written
    }
}

impl<W: Write> Write for Sealer<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The last frame needs its own nonce, so a full frame is encrypted only when more data arrives.
        if self.plain.len() == FRAME {
            self.seal(false)?;
        }
        let taken = bytes.len().min(FRAME - self.plain.len());
        self.plain.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn failed() -> io::Error {
    io::Error::other("encrypting the snapshot failed")
}

/// Decrypts the state of a snapshot with the one of `keys` that fits. The output in `out` is valid only if this
/// function succeeds.
///
/// # Errors
/// The input is damaged, truncated, or encrypted with another key.
pub fn open(mut input: impl Read, mut out: impl Write, keys: &[SealKey], bound: &[u8]) -> Result<(), Damage> {
    let truncated = |_| Damage::Seal("the encrypted state is truncated");
    let mut head = [0; MAGIC.len() + SALT];
    input.read_exact(&mut head).map_err(truncated)?;
    let (magic, salt) = head.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(Damage::Seal("unknown encryption format; use a newer version of weft"));
    }

    if keys.is_empty() {
        return Err(Damage::Seal(
            "this cluster has no join secret; configure the join secret of the cluster that saved it",
        ));
    }
    let keys: Option<Vec<_>> = keys.iter().map(|key| key.of_archive(salt)).collect();
    let mut keys = keys.ok_or(Damage::Seal("deriving the decryption key failed"))?;

    let mut frame_number = 0;
    let mut current = read_frame(&mut input)?;
    loop {
        // Read one frame ahead, because the nonce depends on whether a frame is the last one.
        let next = if current.len() == FRAME + TAG { read_frame(&mut input)? } else { Vec::new() };
        let is_last = next.is_empty();
        let wrong = Damage::Seal("it is damaged, or it was saved by a cluster with another join secret");
        let opened = open_frame(&mut keys, || nonce(frame_number, is_last), bound, &current);
        out.write_all(&opened.ok_or(wrong)?).map_err(Damage::Spool)?;

        if is_last {
            return out.flush().map_err(Damage::Spool);
        }
        frame_number += 1;
        current = next;
    }
}

/// Decrypts a frame of a snapshot's state with the first key that fits, and drops the other keys.
fn open_frame(keys: &mut Vec<LessSafeKey>, nonce: impl Fn() -> Nonce, bound: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (at, plain) = keys.iter().enumerate().find_map(|(at, key)| {
        let mut frame = sealed.to_vec();
        let length = key.open_in_place(nonce(), Aad::from(bound), &mut frame).ok()?.len();
        frame.truncate(length);
        Some((at, frame))
    })?;
    keys.swap(0, at);
    keys.truncate(1);
    Some(plain)
}

fn read_frame(input: &mut impl Read) -> Result<Vec<u8>, Damage> {
    let mut frame = Vec::with_capacity(FRAME + TAG);
    input.take((FRAME + TAG) as u64).read_to_end(&mut frame).map_err(Damage::Spool)?;
    Ok(frame)
}
