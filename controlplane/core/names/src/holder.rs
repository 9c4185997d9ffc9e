//! The holder of a leaf certificate: a hash of the ACL token that has asked for it, in the organizational unit of the subject.

/// Begins a line after the roots of a trust bundle that names a trust domain and a revoked holder. Envoy skips such lines.
pub const REVOKED_LINE: &str = "weft-revoked: ";

/// The number of hexadecimal digits of a holder.
pub const LENGTH: usize = 32;

#[must_use]
pub fn is_valid(text: &str) -> bool {
    text.len() == LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The part of a subject, as Envoy writes it, that names the holder.
#[must_use]
pub fn in_subject(holder: &str) -> String {
    format!("OU={holder}")
}
