//! Reads files and standard input.

use std::io::Read as _;
use std::path::Path;

use weft_model::decode;

use crate::failure::plain_io;

/// The file name that stands for standard input.
pub const STDIN: &str = "-";

/// The size limit of a document, far above that of any request.
const TEXT_BYTES_MAX: u64 = 32 << 20;

/// Reads the bytes of a file, or of standard input for `-`. Only values of keys and PEM files are read as bytes; all
/// other input is read with [`text`].
///
/// # Errors
/// The file cannot be read. The error does not contain the file's name.
pub fn bytes(path: impl AsRef<Path>) -> Result<Vec<u8>, String> {
    read(path.as_ref(), u64::MAX)
}

fn read(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new(STDIN) {
        std::io::stdin().take(bytes_max).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes))
    };
    read.map(|_| bytes).map_err(|error| plain_io(&error))
}

/// Reads the text of a file, or of standard input for `-`. The text may be UTF-8 or UTF-16, with or without byte order
/// mark.
///
/// # Errors
/// The file cannot be read or decoded. The error does not contain the file's name.
pub fn text(path: impl AsRef<Path>) -> Result<String, String> {
    decoded(&read(path.as_ref(), TEXT_BYTES_MAX + 1)?)
}

/// Like [`text`], for certificates in PEM. The error for another format says how to convert it.
pub fn certificates(path: impl AsRef<Path>) -> Result<String, String> {
    let bytes = read(path.as_ref(), TEXT_BYTES_MAX + 1)?;
    decode::other_than_pem(&bytes).map_or_else(|| decoded(&bytes), Err)
}

fn decoded(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() as u64 > TEXT_BYTES_MAX {
        return Err(format!("the text is too large: at most {TEXT_BYTES_MAX} bytes are allowed"));
    }
    decode::text(bytes).map(Into::into).map_err(|error| error.to_string())
}
