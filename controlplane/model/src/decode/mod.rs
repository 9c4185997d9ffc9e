//! Decodes JSON and HCL documents in the same way as Consul. Keys match without regard to case and underscores
//! (`EnableTagOverride`, `enable_tag_override`), and `null` means "not set". Errors name all unknown keys with
//! content, and the path of each value of a wrong type.
//!
//! ```text
//! bytes -> text -> hcl::parse or JSON -> serde_json::Value -> Lenient (a Deserializer) -> the type's Deserialize
//! ```

mod certificates;
mod contents;
mod lenient;
mod mismatch;
mod place;
pub mod shape;
mod spelling_hint;
mod text;
mod weak;

use std::cell::RefCell;
use std::fmt;

use serde::de::{self, DeserializeOwned};
use serde_json::Value;

use crate::faults::{Fault, Faults};
pub use certificates::other_than_pem;
use lenient::Lenient;
pub use mismatch::unknown as unknown_key;
use mismatch::{Mismatch, What};
use place::{Notes, Path, Place};
pub use spelling_hint::spelling_hint;
pub use text::{TextError, pem, text};
pub use weak::{boolean, text as text_of_number, whole_number};

/// The kind of document, which decides how strict types are and which texts errors have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// Request bodies of the agent, catalog and intention endpoints, which programs write. Types are strict, and errors
    /// have Go's texts: `json: unknown field "Foo"`.
    Body,
    /// Config entries, which programs and people write. Values of other types are converted if they have only one
    /// meaning. Errors have Consul's texts: `invalid config key "Foo"`.
    ConfigEntry,
    /// Files, which people write. Values are converted as in config entries, and errors use the terms of the file.
    File,
}

/// The decoding errors of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError {
    misfits: Vec<Mismatch>,
    /// Whether the errors already contain the paths of the faulty values.
    placed: bool,
    flavor: Flavor,
}

impl DecodeError {
    /// A decoding error with this text, to which no path is added.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        let said = Mismatch { steps: Vec::new(), path: String::new(), what: What::Said(text.into()) };
        Self { misfits: vec![said], placed: true, flavor: Flavor::Body }
    }

    /// A decoding error of the value at a path.
    fn about(place: &Place<'_>, what: What) -> Self {
        Self { misfits: vec![place.misfit(what)], placed: true, flavor: place.flavor }
    }

    /// Adds the path of the faulty value, unless the decoding error already has one.
    fn at(mut self, place: &Place<'_>) -> Self {
        if !self.placed {
            self.misfits = self.misfits.into_iter().map(|misfit| place.misfit(misfit.what)).collect();
            (self.placed, self.flavor) = (true, place.flavor);
        }
        self
    }

    /// All decoding errors for the author of the document, each with the path of its field.
    #[must_use]
    pub fn faults(&self) -> Faults {
        let mut faults = Faults::default();
        for misfit in &self.misfits {
            faults.add(misfit.path.as_str(), misfit.in_plain_words());
        }
        faults
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unknown = |misfit: &&Mismatch| matches!(misfit.what, What::Unknown { .. });
        match (self.flavor, self.misfits.as_slice()) {
            (Flavor::File, _) => {
                let lines: Vec<_> = self.faults().0.iter().map(Fault::in_file).collect();
                f.write_str(&lines.join("; "))
            }
            (Flavor::Body, all) => {
                let keys: Vec<_> = all.iter().filter(unknown).map(Mismatch::unknown_in_go).collect();
                match all.iter().find(|misfit| !unknown(misfit)) {
                    Some(other) if keys.is_empty() => f.write_str(&other.in_go()),
                    _ => write!(f, "json: unknown field {}", keys.join(", ")),
                }
            }
            (Flavor::ConfigEntry, [one]) if !unknown(&one) => f.write_str(&one.in_go()),
            (Flavor::ConfigEntry, all) => {
                let noun = if all.len() == 1 { "error" } else { "errors" };
                write!(f, "{} {noun} occurred:", all.len())?;
                all.iter().try_for_each(|misfit| write!(f, "\n\t* {}", misfit.in_go()))?;
                f.write_str("\n\n")
            }
        }
    }
}

impl std::error::Error for DecodeError {}

impl de::Error for DecodeError {
    /// An error from the Rust type into which a value is decoded. The deserializer adds the value's path later.
    fn custom<T: fmt::Display>(message: T) -> Self {
        let refused = Mismatch { steps: Vec::new(), path: String::new(), what: What::Refused(message.to_string()) };
        Self { misfits: vec![refused], placed: false, flavor: Flavor::Body }
    }
}

/// Decodes `document` into a `T`.
///
/// # Errors
/// For request bodies, all unknown keys, or else the first value of a wrong type. For other documents, all errors.
pub fn from_value<T: DeserializeOwned>(document: Value, flavor: Flavor) -> Result<T, DecodeError> {
    with_notes(document, flavor).map(|(decoded, _)| decoded)
}

/// Decodes the document of a file. Converted values replace the original ones in `document`, so that API endpoints,
/// whose types are strict, accept it.
///
/// # Errors
/// All errors of the document.
pub fn from_file<T: DeserializeOwned>(document: &mut Value) -> Result<T, DecodeError> {
    let (decoded, notes) = with_notes(document.clone(), Flavor::File)?;
    for (steps, meant) in notes.meant {
        if let Some(value) = place::value_at(document, &steps) {
            *value = meant;
        }
    }
    Ok(decoded)
}

/// Decodes a value and keeps the result. It hides the type, so that the functions that call it are compiled once.
type Decoder<'a> = dyn FnMut(Lenient<'_>) -> Result<(), DecodeError> + 'a;

fn with_notes<T: DeserializeOwned>(document: Value, flavor: Flavor) -> Result<(T, Notes), DecodeError> {
    let mut decoded = None;
    let mut decoder = |value: Lenient<'_>| T::deserialize(value).map(|found| decoded = Some(found));
    let notes = all_faults(document, flavor, &mut decoder)?;
    Ok((decoded.expect("a document without faults has been decoded"), notes))
}

fn decode_once(document: Value, flavor: Flavor, decoder: &mut Decoder<'_>) -> (Result<(), DecodeError>, Notes) {
    let notes = RefCell::default();
    let place = Place { path: Path::Root, notes: &notes, flavor };
    let outcome = decoder(Lenient { value: document, place });
    (outcome, notes.into_inner())
}

/// Collects all decoding errors of a document. Serde stops at the first one, so this function removes the faulty field
/// and decodes the rest again. A request body is decoded only once.
fn all_faults(mut document: Value, flavor: Flavor, decoder: &mut Decoder<'_>) -> Result<Notes, DecodeError> {
    /// The number of decoding errors after which the search for more stops.
    const FAULTS_MAX: usize = 32;
    if flavor == Flavor::Body {
        let (outcome, notes) = decode_once(document, flavor, decoder);
        return if notes.keys.is_empty() { outcome.map(|()| notes) } else { Err(notes.into_error(flavor)) };
    }
    let mut found: Vec<Mismatch> = Vec::new();
    loop {
        let (outcome, notes) = decode_once(document.clone(), flavor, decoder);
        let fault = match outcome {
            Ok(()) if found.is_empty() && notes.keys.is_empty() => return Ok(notes),
            Ok(()) => {
                found.splice(0..0, notes.keys);
                break;
            }
            Err(fault) => fault,
        };
        let taken = fault.misfits.first().is_some_and(|misfit| place::clear(&mut document, &misfit.steps));
        found.extend(fault.misfits);
        if !taken || found.len() >= FAULTS_MAX {
            found.splice(0..0, notes.keys);
            break;
        }
    }
    Err(DecodeError { misfits: found, placed: true, flavor })
}

/// Removes case and underscores, so that different spellings of a key become equal.
pub(crate) fn fold(key: &str) -> String {
    key.chars().filter(|c| *c != '_').flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests;
