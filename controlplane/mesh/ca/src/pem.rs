//! PEM text to DER and back.

use ::pem::{EncodeConfig, LineEnding, Pem, encode_config};
use rustls_pki_types::pem::{self, SectionKind};
use weft_model::decode::other_than_pem;

pub(crate) const CERTIFICATE: &str = "CERTIFICATE";
pub(crate) const REQUEST: &str = "CERTIFICATE REQUEST";

/// Why a text does not have the expected PEM blocks.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum PemError {
    #[error("malformed PEM")]
    Malformed,
    #[error("no PEM-encoded data found")]
    Empty,
    /// The text has certificates in another format. `advice` names it, and the command that converts it.
    #[error("{advice}")]
    OtherFormat { advice: String },
    #[error("expected a PEM block of type {expected:?}, found {found:?}")]
    WrongType { expected: SectionKind, found: SectionKind },
    #[error("expected one PEM block, found {0}")]
    Several(usize),
}

// `SectionKind` is a plain enum, but does not derive `Eq`.
impl Eq for PemError {}

/// Encodes one PEM block, with 64 characters a line and a newline at the end.
pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// All PEM blocks in order; blocks of unknown types are skipped.
pub(crate) fn decode_all(text: &str) -> Result<Vec<(SectionKind, Vec<u8>)>, PemError> {
    let mut input = text.as_bytes();
    let mut sections = Vec::new();
    loop {
        match pem::from_buf(&mut input) {
            Ok(Some(section)) => sections.push(section),
            Ok(None) => return Ok(sections),
            Err(_) => return Err(PemError::Malformed),
        }
    }
}

/// The only PEM block in `text`, which must have the type `kind`.
pub(crate) fn decode_one(text: &str, kind: SectionKind) -> Result<Vec<u8>, PemError> {
    let mut sections = decode_all(text)?;
    match (sections.len(), sections.pop()) {
        (1, Some((found, der))) if found == kind => Ok(der),
        (0, _) => match other_than_pem(text.as_bytes()) {
            Some(advice) => Err(PemError::OtherFormat { advice }),
            None => Err(PemError::Empty),
        },
        (1, Some((found, _))) => Err(PemError::WrongType { expected: kind, found }),
        (count, _) => Err(PemError::Several(count)),
    }
}
