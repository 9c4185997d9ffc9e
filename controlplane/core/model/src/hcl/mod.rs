//! Parses HCL 1, the configuration language of Consul's files. Commas and line ends between settings are optional, and
//! names may be quoted. A text that begins with `{` or `[` is parsed as JSON, whatever its file name is; the parser
//! accepts comments and trailing commas in it.
//!
//! ```text
//! text -> lexer (tokens with places) -> parser -> Document: serde_json::Value, and the place of each part
//! ```
//!
//! A block becomes a key with an object, and a repeated block a list of objects. Labels become nested objects: `service
//! "web" {}` is `{"service": {"web": {}}}`. Expressions in `${…}` are kept as text and not evaluated.

mod lexer;
mod parser;
mod places;
mod warnings;

use std::fmt;

use serde_json::Value;

pub use places::{Place, Places};
pub use warnings::warnings;

/// A syntax error in HCL or JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HclError {
    pub place: Place,
    pub message: String,
}

impl fmt::Display for HclError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.message)
    }
}

impl std::error::Error for HclError {}

/// A parsed HCL or JSON document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The document's value: an object or, in JSON, possibly a list.
    pub value: Value,
    /// The line and column of each part of the value.
    pub places: Places,
}

/// Parses HCL or JSON.
///
/// # Errors
/// The first syntax error, with its line and column.
pub fn parse(text: &str) -> Result<Document, HclError> {
    parser::document(lexer::tokens(text)?.all)
}

/// Parses a text with any number of documents: JSON values one after the other, or HCL. In HCL that begins with one of the
/// keys `openers`, each repetition of that key at the top level begins a document. So does `---`.
///
/// # Errors
/// The first syntax error, with its line and column.
pub fn parse_all(text: &str, openers: &[&str]) -> Result<Vec<Document>, HclError> {
    parser::documents(lexer::tokens(text)?.all, openers)
}

#[cfg(test)]
mod tests;
