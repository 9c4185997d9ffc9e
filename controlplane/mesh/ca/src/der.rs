//! Writes DER elements, and splits keys, certificates and CSRs into their encoded parts. x509-parser reads the elements.

use x509_parser::asn1_rs::{Any, FromDer as _};

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const UTF8_STRING: u8 = 0x0c;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

/// One DER element. `raw` is the whole element, with tag and length.
#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    pub(crate) raw: &'a [u8],
}

/// Writes one element.
pub(crate) fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    [&header(tag, content.len()), content].concat()
}

/// Encodes the tag and the length of an element.
fn header(tag: u8, length: usize) -> Vec<u8> {
    if length <= 0x7f {
        return vec![tag, length as u8];
    }

    let bytes = length.to_be_bytes();
    let significant = &bytes[length.leading_zeros() as usize / 8..];
    [&[tag, 0x80 | significant.len() as u8], significant].concat()
}

/// Encodes a DER SEQUENCE of elements that are already encoded.
pub(crate) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    element(SEQUENCE, &parts.concat())
}

/// Reads the first DER element of `input`, whose length must be definite and minimally encoded. Also returns
/// the rest of the input.
pub(crate) fn read(input: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (rest, value) = Any::from_der(input).ok()?;
    let raw = &input[..input.len() - rest.len()];
    let tag = *raw.first()?;

    // The parser also accepts lengths with needless bytes, which DER forbids, and tags of several bytes.
    let is_minimal = raw.strip_suffix(value.data)? == header(tag, value.data.len());
    is_minimal.then_some((Element { tag, content: value.data, raw }, rest))
}

/// Reads all DER elements of `content`; trailing bytes are refused.
pub(crate) fn read_all(mut content: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut elements = Vec::new();
    while !content.is_empty() {
        let (next, rest) = read(content)?;
        elements.push(next);
        content = rest;
    }
    Some(elements)
}

/// Reads a DER element of the given tag that fills the whole input.
pub(crate) fn read_exact(input: &[u8], tag: u8) -> Option<Element<'_>> {
    let (element, rest) = read(input)?;
    (element.tag == tag && rest.is_empty()).then_some(element)
}

/// The structure of certificates and CSRs: `SEQUENCE { body, algorithm, signature }`.
pub(crate) struct SignedObject<'a> {
    /// The signed part.
    pub(crate) body: Element<'a>,
    /// The signature's AlgorithmIdentifier.
    pub(crate) algorithm: Element<'a>,
    pub(crate) signature: &'a [u8],
}

impl<'a> SignedObject<'a> {
    pub(crate) fn read(input: &'a [u8]) -> Option<Self> {
        let parts = read_all(read_exact(input, SEQUENCE)?.content)?;
        let [body, algorithm, signature] = parts.as_slice() else { return None };
        if (body.tag, algorithm.tag, signature.tag) != (SEQUENCE, SEQUENCE, BIT_STRING) {
            return None;
        }
        let signature = signature.content.strip_prefix(&[0])?;
        Some(Self { body: *body, algorithm: *algorithm, signature })
    }
}

/// The two halves of a SubjectPublicKeyInfo: the algorithm's content and the key's bits.
pub(crate) fn read_public_key(spki: &[u8]) -> Option<(&[u8], &[u8])> {
    let parts = read_all(read_exact(spki, SEQUENCE)?.content)?;
    let [algorithm, key] = parts.as_slice() else { return None };
    let bits = key.content.strip_prefix(&[0])?;
    ((algorithm.tag, key.tag) == (SEQUENCE, BIT_STRING)).then_some((algorithm.content, bits))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn elements_of_every_length_round_trip() {
        for length in [0, 1, 127, 128, 255, 256, 65_535, 65_536] {
            let content = vec![7u8; length];
            let written = element(OCTET_STRING, &content);
            assert_eq!(read_exact(&written, OCTET_STRING).unwrap().content, content);
        }
    }

    #[test]
    fn invalid_lengths_are_refused() {
        for input in [
            &[][..],
            &[0x30],
            &[0x30, 0x80],
            &[0x30, 0x81, 0x01, 0x00],
            &[0x30, 0x02, 0x00],
            &[0x30, 0x85, 0, 0, 0, 0, 1, 0],
        ] {
            assert!(read(input).is_none(), "{input:?}");
        }
    }
}
