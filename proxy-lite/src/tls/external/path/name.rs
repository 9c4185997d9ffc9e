//! Distinguished names in the form in which they are compared.

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{RelativeDistinguishedName, X509Name};

/// The type and the value of each attribute, for each relative name. Texts count as equal if they differ only in their
/// encoding, in the case of ASCII letters, or in runs of spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name(Vec<Vec<(Vec<u8>, Value)>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value {
    Text(String),
    Other(u32, Vec<u8>),
}

impl Name {
    pub(super) fn of(name: &X509Name<'_>) -> Self {
        let attributes = |relative: &RelativeDistinguishedName<'_>| {
            let attributes = relative
                .iter()
                .map(|attribute| (attribute.attr_type().as_bytes().to_vec(), Value::of(attribute.attr_value())));
            let mut attributes = Vec::from_iter(attributes);
            attributes.sort();
            attributes
        };
        Self(name.iter_rdn().map(attributes).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_within(&self, base: &Self) -> bool {
        self.0.starts_with(&base.0)
    }
}

impl Value {
    /// Normalizes an attribute's value for comparison: text is decoded, lowercased, and its whitespace collapsed.
    fn of(value: &Any<'_>) -> Self {
        // Decodes big-endian characters of `width` bytes each.
        let of_width = |width: usize| {
            let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte));
            value.data.chunks(width).map(|bytes| char::from_u32(number(bytes))).collect::<Option<String>>()
        };
        let text = match value.tag() {
            Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
            Tag::PrintableString | Tag::Ia5String | Tag::T61String | Tag::VisibleString => of_width(1),
            Tag::BmpString => of_width(2),
            Tag::UniversalString => of_width(4),
            _ => None,
        };
        let Some(text) = text else { return Self::Other(value.tag().0, value.data.to_vec()) };

        let words = text.split([' ', '\t', '\n', '\x0b', '\x0c', '\r']).filter(|word| !word.is_empty());
        Self::Text(Vec::from_iter(words).join(" ").to_ascii_lowercase())
    }
}
