//! Splits DER values into their encoded parts with x509-parser's reader, and verifies the signatures over them.

use rustls::SignatureScheme;
use rustls::pki_types::SignatureVerificationAlgorithm;
use weft_base::tls_signatures::ALGORITHMS;
use x509_parser::asn1_rs::{Any, FromDer as _};

/// The first value of `der`, and what follows it.
pub(super) fn split(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, _) = Any::from_der(der).ok()?;
    Some(der.split_at(der.len() - rest.len()))
}

/// A value without its tag and length.
fn content(der: &[u8]) -> Option<&[u8]> {
    Any::from_der(der).ok().filter(|(rest, _)| rest.is_empty()).map(|(_, value)| value.data)
}

/// The values in a constructed value.
pub(super) fn children(der: &[u8]) -> Option<Vec<&[u8]>> {
    let mut rest = content(der)?;
    let mut children = Vec::new();
    while !rest.is_empty() {
        let (first, after) = split(rest)?;
        children.push(first);
        rest = after;
    }
    Some(children)
}

/// The content of a bit string of whole bytes.
fn bits(der: &[u8]) -> Option<&[u8]> {
    content(der)?.strip_prefix(&[0])
}

/// Whether the key in this `SubjectPublicKeyInfo` has signed a certificate or a CRL. SHA-1 is not among the algorithms.
pub(super) fn has_signed(key: &[u8], signed: &[u8]) -> bool {
    let parts = children(signed).unwrap_or_default();
    let [message, named, signature] = parts[..] else { return false };
    let algorithms = ALGORITHMS.all.iter().filter(|algorithm| Some(&*algorithm.signature_alg_id()) == content(named));
    bits(signature).is_some_and(|signature| verifies(key, algorithms, message, signature))
}

/// Whether the key in this `SubjectPublicKeyInfo` has signed a message with a scheme of TLS 1.2.
pub(super) fn has_signed_with(key: &[u8], scheme: SignatureScheme, message: &[u8], signature: &[u8]) -> bool {
    let algorithms =
        ALGORITHMS.mapping.iter().filter(|(known, _)| *known == scheme).flat_map(|(_, algorithms)| *algorithms);
    verifies(key, algorithms, message, signature)
}

fn verifies<'a>(
    key: &[u8],
    algorithms: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let parts = children(key).unwrap_or_default();
    let [kind, key] = parts[..] else { return false };
    let mut for_key = algorithms.filter(|algorithm| Some(&*algorithm.public_key_alg_id()) == content(kind));
    bits(key).is_some_and(|key| for_key.any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok()))
}
