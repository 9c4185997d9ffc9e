//! Why the peer of a TLS connection is not accepted.

use std::{fmt, io};

use rustls::InvalidMessage;

/// Why a TLS handshake failed, as far as the statistics distinguish it.
#[derive(Debug)]
pub(crate) enum HandshakeError {
    /// The peer has sent other bytes than TLS.
    NoTls,
    /// The peer presented no certificate.
    NoCertificate,
    /// The peer's certificate does not chain to a trusted root, or is not valid now.
    Certificate(rustls::Error),
    /// The certificate has no identity, or one that its CA may not issue.
    Identity(String),
    /// The certificate has this SPIFFE id, which is not among the wanted ones.
    Unwanted(String),
    /// The certificate has this SPIFFE id, and its holder is revoked.
    Revoked(String),
    /// The client is a probe of `weft verify`, which never completes its handshake.
    Probe,
    /// Another error of TLS or of the connection.
    Other(String),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::NoCertificatesPresented) => Self::NoCertificate,
            Some(rustls::Error::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            )) => Self::NoTls,
            Some(wrong @ rustls::Error::InvalidCertificate(_)) => Self::Certificate(wrong.clone()),
            _ => Self::Other(error.to_string()),
        }
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Probe => f.write_str("the peer is a probe"),
            Self::NoTls => f.write_str("the peer does not speak TLS"),
            Self::NoCertificate => rustls::Error::NoCertificatesPresented.fmt(f),
            Self::Certificate(wrong) => wrong.fmt(f),
            Self::Unwanted(id) => write!(f, "the peer has the unexpected identity {id}"),
            Self::Revoked(id) => write!(f, "the certificate of {id} is revoked"),
            Self::Identity(why) | Self::Other(why) => f.write_str(why),
        }
    }
}
