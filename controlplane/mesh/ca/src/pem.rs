//! PEM text to DER and back.

use ::pem::{EncodeConfig, LineEnding, Pem, encode_config};
use rustls_pki_types::pem::{self, SectionKind};
use weft_model::decode::other_than_pem;

pub(crate) const CERTIFICATE: &str = "CERTIFICATE";
pub(crate) const REQUEST: &str = "CERTIFICATE REQUEST";

/// Encodes one PEM block, with 64 characters a line and a newline at the end.
pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// All PEM blocks in order; blocks of unknown types are skipped.
pub(crate) fn decode_all(text: &str) -> Result<Vec<(SectionKind, Vec<u8>)>, String> {
    let mut input = text.as_bytes();
    let mut sections = Vec::new();
    loop {
        match pem::from_buf(&mut input) {
            Ok(Some(section)) => sections.push(section),
            Ok(None) => return Ok(sections),
            Err(_) => return Err("malformed PEM".into()),
        }
    }
}

/// The only PEM block in `text`, which must have the type `kind`.
pub(crate) fn decode_one(text: &str, kind: SectionKind) -> Result<Vec<u8>, String> {
    let mut sections = decode_all(text)?;
    match (sections.len(), sections.pop()) {
        (1, Some((found, der))) if found == kind => Ok(der),
        (0, _) => Err(other_than_pem(text.as_bytes()).unwrap_or_else(|| "no PEM-encoded data found".into())),
        (1, Some((found, _))) => Err(format!("expected a PEM block of type {kind:?}, found {found:?}")),
        (count, _) => Err(format!("expected one PEM block, found {count}")),
    }
}
