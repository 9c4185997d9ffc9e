//! Reads files and standard input.

use std::io::{self, Read as _};
use std::path::Path;

use weft_model::decode;

use crate::failure::plain_io;

/// The file name that stands for standard input.
pub const STDIN: &str = "-";

/// The size limit of a document, far above that of any request.
const TEXT_BYTES_MAX: u64 = 32 << 20;

/// Why a file or standard input cannot be used. The message does not contain the file's name.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("{}", plain_io(.0))]
    Io(#[from] io::Error),
    #[error("the text is too large: at most {TEXT_BYTES_MAX} bytes are allowed")]
    TooLarge,
    #[error(transparent)]
    Encoding(#[from] decode::TextError),
    /// Certificates are in another format. The advice says how to convert them.
    #[error("{advice}")]
    NotPem { advice: String },
}

/// Reads the bytes of a file, or of standard input for `-`. Only values of keys and PEM files are read as bytes; all
/// other input is read with [`text`].
///
/// # Errors
/// The file cannot be read. The error does not contain the file's name.
pub fn bytes(path: impl AsRef<Path>) -> Result<Vec<u8>, InputError> {
    read(path.as_ref(), u64::MAX)
}

fn read(path: &Path, bytes_max: u64) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    if path == Path::new(STDIN) {
        io::stdin().take(bytes_max).read_to_end(&mut bytes)?;
    } else {
        weft_model::file_path::check(&path.to_string_lossy()).map_err(io::Error::other)?;
        std::fs::File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Reads the text of a file, or of standard input for `-`. The text may be UTF-8 or UTF-16, with or without byte order
/// mark.
///
/// # Errors
/// The file cannot be read or decoded. The error does not contain the file's name.
pub fn text(path: impl AsRef<Path>) -> Result<String, InputError> {
    decoded(&read(path.as_ref(), TEXT_BYTES_MAX + 1)?)
}

/// Like [`text`], for certificates in PEM. The error for another format says how to convert it.
pub fn certificates(path: impl AsRef<Path>) -> Result<String, InputError> {
    let bytes = read(path.as_ref(), TEXT_BYTES_MAX + 1)?;
    if let Some(advice) = decode::other_than_pem(&bytes) {
        return Err(InputError::NotPem { advice });
    }
    decoded(&bytes)
}

fn decoded(bytes: &[u8]) -> Result<String, InputError> {
    if bytes.len() as u64 > TEXT_BYTES_MAX {
        return Err(InputError::TooLarge);
    }
    Ok(decode::text(bytes)?.into_owned())
}
