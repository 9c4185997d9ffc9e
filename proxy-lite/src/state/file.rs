//! The format of a file in the state directory: a checksum of the rest, a JSON line with the owner and the time of
//! writing, and the content.

use std::fmt::Write as _;

use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The version of the format of files in the state directory. It is increased when older versions of weft cannot read
/// the new format.
const FORMAT: u64 = 1;

/// The content of a file in the state directory.
#[derive(Debug, PartialEq, Eq)]
pub struct Saved {
    /// When this file of the state directory was written.
    pub at: Timestamp,
    /// The bytes of the file behind its header line.
    pub content: Vec<u8>,
}

/// Why a file of the state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateFileError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the file is damaged")]
    Damaged,
    #[error("another version of weft has written the file, in another format")]
    OtherFormat,
    #[error("the file belongs to proxy {found}, and this is {expected:?}")]
    OtherOwner {
        /// The owner in the file, as JSON.
        found: String,
        expected: String,
    },
}

impl Saved {
    /// Encodes a whole file of the state directory that belongs to the proxy `owner`.
    pub(super) fn encode(&self, owner: &str) -> Vec<u8> {
        let about = json!({ "format": FORMAT, "owner": owner, "at": self.at.to_string() });
        let rest = [about.to_string().as_bytes(), b"\n", &self.content].concat();
        [checksum(&rest).as_bytes(), b"\n", &rest].concat()
    }

    /// Decodes a file of the state directory that the proxy `owner` has written.
    ///
    /// # Errors
    /// The file cannot be used.
    pub(super) fn decode(bytes: &[u8], owner: &str) -> Result<Self, StateFileError> {
        let (sum, rest) = split_line(bytes).ok_or(StateFileError::Damaged)?;
        if sum != checksum(rest).as_bytes() {
            return Err(StateFileError::Damaged);
        }

        let (about, content) = split_line(rest).ok_or(StateFileError::Damaged)?;
        let about: Value = serde_json::from_slice(about).map_err(|_| StateFileError::Damaged)?;
        if about["format"] != FORMAT {
            return Err(StateFileError::OtherFormat);
        }
        if about["owner"] != owner {
            return Err(StateFileError::OtherOwner { found: about["owner"].to_string(), expected: owner.to_owned() });
        }
        let at = about["at"].as_str().and_then(|at| at.parse().ok()).ok_or(StateFileError::Damaged)?;
        Ok(Self { at, content: content.to_vec() })
    }
}

fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((&bytes[..end], &bytes[end + 1..]))
}

fn checksum(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in Sha256::digest(bytes) {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_by_its_owner_alone_and_only_whole() {
        let saved = Saved { at: "2026-01-02T03:04:05Z".parse().unwrap(), content: b"one\ntwo\n\0".to_vec() };
        let bytes = saved.encode("n1/web");
        assert_eq!(Saved::decode(&bytes, "n1/web").unwrap(), saved);
        assert!(Saved::decode(&bytes, "n1/api").unwrap_err().to_string().contains("belongs to proxy \"n1/web\""));
        for cut in 0..bytes.len() {
            assert!(Saved::decode(&bytes[..cut], "n1/web").is_err());
            let mut changed = bytes.clone();
            changed[cut] ^= 1;
            assert_eq!(Saved::decode(&changed, "n1/web").unwrap_err().to_string(), "the file is damaged");
        }
    }
}
