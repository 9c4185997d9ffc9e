//! Explains failed TLS handshakes to operators. Both ends report them.

// rustls has many kinds of errors, and may add more.
#![allow(clippy::wildcard_enum_match_arm)]

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

use super::{ALPN_DATACENTER, ALPN_TOKEN};

/// Why a TLS handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HandshakeError {
    /// One end does not trust the other, so a retry would fail too.
    Untrusted(String),
    /// Anything else.
    Other(String),
}

impl HandshakeError {
    pub(super) fn message(&self) -> &str {
        match self {
            Self::Untrusted(text) | Self::Other(text) => text,
        }
    }
}

/// Explains the failure of a handshake whose caller has asked for this ALPN protocol.
pub(super) fn explain(error: &io::Error, protocol: &[u8]) -> HandshakeError {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else {
        return HandshakeError::Other(match error.kind() {
            io::ErrorKind::UnexpectedEof => "the other end closed the connection during the handshake".to_owned(),
            _ => error.to_string(),
        });
    };
    let remedy = if [ALPN_DATACENTER, ALPN_TOKEN].contains(&protocol) { OTHER_CLUSTER } else { OTHER_SECRET };
    distrust(cause, remedy).map_or_else(|| HandshakeError::Other(broken(cause)), HandshakeError::Untrusted)
}

/// Why two agents of one cluster do not trust each other's CA.
const OTHER_SECRET: &str = "the join secret (encrypt) or the CA of ca_file differs between the two; a server that was \
                            started alone and without either accepts no other agent";

/// Why the servers of two clusters do not trust each other's CA. Their join secrets may differ.
const OTHER_CLUSTER: &str = "one cluster does not know the CA of the other one. If a join secret or CA was changed while \
                             the two were apart, put the former one first in its file again until the two are \
                             connected, and then continue the rotation. If a cluster was rebuilt, restore its snapshot. \
                             A token for a machine, datacenter or peer from before the change needs to be created again";

/// Explains a TLS error that means that one end does not trust the other. `None` for any other error. `remedy` is the
/// advice for an unknown CA.
fn distrust(cause: &Error, remedy: &str) -> Option<String> {
    // This end has refused the other one.
    if let Error::InvalidCertificate(fault) = cause {
        return Some(certificate(fault, remedy));
    }
    if let Error::NoCertificatesPresented = cause {
        return Some("the other end sent no certificate: it is neither a server nor a client agent".to_owned());
    }

    // The other end has refused this one, and its alert says why.
    let Error::AlertReceived(alert) = cause else { return None };
    let text = match *alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            return Some(format!("the other end does not trust the CA of this server's certificate: {remedy}"));
        }
        AlertDescription::CertificateExpired => {
            "the other end refused this server's certificate as expired or not valid yet: set the clocks, or renew \
             cert_file"
        }
        AlertDescription::CertificateUnknown | AlertDescription::BadCertificate | AlertDescription::AccessDenied => {
            "the other end did not accept this certificate as that of a server of its datacenter: check \
             --datacenter, --retry-join and cert_file"
        }
        AlertDescription::CertificateRevoked => {
            "the server does not know this machine: if it was removed or replaced, or a recovery has lost its join, \
             restart this agent with a new token from `weft machine token`; if the servers were rebuilt, restore their \
             snapshot"
        }
        AlertDescription::CertificateRequired => "the other end requires a certificate from this server",
        AlertDescription::UnsupportedCertificate => {
            "the other end refused this server's certificate: its extended key usage must allow client and server \
             authentication"
        }
        _ => return None,
    };
    Some(text.to_owned())
}

fn certificate(fault: &CertificateError, remedy: &str) -> String {
    match fault {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("the other end's certificate was issued by another CA: {remedy}")
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the other end's certificate is expired: renew it, or set the clocks".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the other end's certificate is not valid yet: set the clocks".to_owned()
        }
        CertificateError::Revoked => "the other end is a machine that `weft machine list` does not have".to_owned(),
        CertificateError::Other(reason) => format!("the other end's certificate is refused: {}", reason.0),
        other => format!("the other end's certificate is refused: {other}"),
    }
}

fn broken(cause: &Error) -> String {
    match cause {
        Error::InvalidMessage(_) => {
            "the other end does not speak TLS: check that the address is the server port of a weft server".into()
        }
        Error::PeerIncompatible(why) => format!("the other end does not support weft's TLS 1.3 settings: {why:?}"),
        other => other.to_string(),
    }
}
