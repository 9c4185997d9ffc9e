//! Describes the verified certificate of a gateway's client for headers and access logs, in the forms that Envoy has.

use std::fmt::Write as _;

use rustls::pki_types::CertificateDer;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer as _, X509Certificate, X509Name};

#[derive(Debug)]
pub(crate) struct ClientCertificate {
    pub(crate) subject: String,
    pub(crate) issuer: String,
    /// The certificate in percent-encoded PEM.
    pub(crate) pem: String,
}

impl ClientCertificate {
    pub(super) fn read(leaf: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(leaf).ok()?;
        Some(Self {
            subject: distinguished_name(parsed.subject()),
            issuer: distinguished_name(parsed.issuer()),
            pem: crate::tls::percent_encoded_pem(leaf),
        })
    }
}

/// A name in the form of RFC 2253, which begins with its last part.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let mut parts: Vec<_> = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let mut text = match oid2abbrev(attribute.attr_type(), oid_registry()) {
        Ok("Email") => "emailAddress=".to_owned(),
        Ok(name) => format!("{name}="),
        Err(_) => format!("{}=", attribute.attr_type()),
    };

    // Without escapes, a value could pass for further parts of the name.
    let value = attribute.as_slice();
    for (position, byte) in value.iter().copied().enumerate() {
        let is_at_edge = position == 0 || position + 1 == value.len();
        if b",+\"\\<>;".contains(&byte) || (byte == b' ' && is_at_edge) || (byte == b'#' && position == 0) {
            text.extend(['\\', char::from(byte)]);
        } else if byte == b' ' || byte.is_ascii_graphic() {
            text.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\{byte:02X}");
        }
    }
    text
}
