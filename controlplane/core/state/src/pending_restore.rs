//! A snapshot restore in progress. Its chunks are collected in the state until the last one has arrived.

use bytes::Bytes;
use imbl::Vector;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

/// The chunks of a snapshot that is being restored, in order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PendingRestore {
    id: Uuid,
    chunks: Vector<Bytes>,
}

impl PendingRestore {
    /// The maximum size of a snapshot chunk in bytes. Each chunk is a log entry, and larger log entries would delay
    /// other writes.
    pub(crate) const CHUNK_MAX: usize = 1 << 20;
    /// The maximum number of snapshot chunks: a state of 1 GiB in chunks of maximum size.
    pub(crate) const CHUNKS_MAX: usize = 1024;

    /// Adds a snapshot chunk. The first chunk of another restore replaces `former`.
    pub(crate) fn with(former: Option<Self>, id: Uuid, seq: u32, bytes: &Bytes) -> Result<Self, String> {
        if bytes.len() > Self::CHUNK_MAX {
            return Err(format!(
                "restore chunk {seq} has {} bytes, but at most {} are allowed",
                bytes.len(),
                Self::CHUNK_MAX
            ));
        }

        let seq = seq as usize;
        let mut staged = match former {
            Some(staged) if staged.id == id => staged,
            _ if seq == 0 => Self { id, chunks: Vector::new() },
            _ => return Err("this restore has ended or another restore has started: start the restore again".into()),
        };

        if seq < staged.chunks.len() {
            // Ignore a snapshot chunk that was sent twice.
            return Ok(staged);
        }
        if seq > staged.chunks.len() {
            return Err(format!("restore chunk {seq} arrived before chunk {}", staged.chunks.len()));
        }
        if seq == Self::CHUNKS_MAX {
            return Err(format!("a restore can have at most {} chunks", Self::CHUNKS_MAX));
        }

        staged.chunks.push_back(bytes.clone());
        Ok(staged)
    }

    /// The ID of the restore, and the number of chunks that have arrived.
    pub(crate) fn progress(&self) -> (Uuid, usize) {
        (self.id, self.chunks.len())
    }

    /// The bytes of the restored snapshot, if all chunks have arrived and the checksum matches.
    pub(crate) fn complete(&self, id: Uuid, chunks: u32, sha256: &[u8; 32]) -> Result<Vec<u8>, String> {
        if self.id != id || self.chunks.len() != chunks as usize {
            return Err("restore chunks are missing: start the restore again".into());
        }
        let mut bytes = Vec::with_capacity(self.chunks.iter().map(Bytes::len).sum());
        for chunk in &self.chunks {
            bytes.extend_from_slice(chunk);
        }
        if Sha256::digest(&bytes).as_slice() != sha256 {
            return Err("the restored state is damaged: its checksum does not match".into());
        }
        Ok(bytes)
    }
}
