//! Errors of reading a snapshot archive.

use std::io;

/// Why a snapshot archive was refused. The texts for input that is not gzip are Consul's.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("failed to decompress snapshot: {0}")]
    Compression(String),
    #[error("failed to read snapshot file: {0}")]
    Form(String),
    #[error("failed checking integrity of snapshot: {0}")]
    Sum(String),
    #[error("failed to decrypt snapshot: {0}")]
    Seal(&'static str),
    #[error("failed to write snapshot to a temporary file: {0}")]
    Spool(io::Error),
}

impl Damage {
    /// The error for a gzip stream that cannot be read.
    pub(super) fn read(error: &io::Error) -> Self {
        let cut = error.kind() == io::ErrorKind::UnexpectedEof;
        Self::Compression(if cut { "unexpected EOF".to_owned() } else { error.to_string() })
    }
}
