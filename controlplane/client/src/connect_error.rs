//! Explains socket, TLS and HTTP errors of a connection to an agent, and how to fix them.

#![allow(clippy::wildcard_enum_match_arm, reason = "errors without an arm get general advice, or none")]

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::path::Path;

use rustls::{AlertDescription, CertificateError};

use crate::failure::plain_io;
use crate::{Address, HTTP, Security};

const WHERE: &str = "set the agent's address with --http-addr or WEFT_HTTP_ADDR";

/// Why a connection to an agent failed, and how to fix it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectError {
    pub why: String,
    /// Advice on how to fix the connection error, in complete sentences; empty if there is none.
    pub(super) hint: String,
}

impl ConnectError {
    pub(super) fn new(why: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { why: why.into(), hint: hint.into() }
    }

    /// The error for a connection to an agent that was not established within this number of seconds.
    pub(super) fn connect_timed_out(seconds: u64) -> Self {
        let hint = format!("Check the address and that no firewall blocks the port, or {WHERE}.");
        Self::new(format!("no connection within {seconds} seconds"), hint)
    }

    /// The error for an agent's host name that cannot be resolved.
    pub(super) fn unresolved_host(host: &str, error: &io::Error) -> Self {
        let hint = format!("Check the host name {host:?}, or {WHERE}. An IP address works as well.");
        // Leave out the general text that Rust puts before the resolver's error message.
        let why = plain_io(error);
        let why = why.split_once(": ").map_or(why.as_str(), |(_, why)| why);
        Self::new(format!("cannot resolve the host name: {why}"), hint)
    }

    /// The error for a failed attempt to connect to an agent, for example because the connection was refused.
    pub(super) fn connect_failed(address: &Address, error: &io::Error) -> Self {
        let hint = match address {
            Address::Unix(path) => unix_hint(path, error.kind()),
            Address::Tcp { .. } if error.kind() != ErrorKind::ConnectionRefused => {
                format!("Check the address and that this machine can reach it, or {WHERE}.")
            }
            Address::Tcp { .. } if address.is_secure() => {
                format!("An agent serves HTTPS only if its configuration sets ports {{ https = 8501 }}. Else {WHERE}.")
            }
            Address::Tcp { .. } => format!("Start an agent with \"weft agent --dev\", or {WHERE}."),
        };
        Self::new(plain_io(error), hint)
    }

    /// The error for a failed TLS handshake with an agent.
    pub(super) fn handshake_failed(address: &Address, error: &rustls::Error, has_client_certificate: bool) -> Self {
        let hint = match error {
            rustls::Error::InvalidMessage(_) => {
                let plain = format!("http://{}", address.authority());
                let hint = format!("If this is the port of plain HTTP, use {plain} and unset CONSUL_HTTP_SSL.");
                return Self::new("the server does not speak TLS", hint);
            }
            rustls::Error::InvalidCertificate(fault) => return certificate_error(fault, error),
            rustls::Error::AlertReceived(alert) => alert_hint(*alert, has_client_certificate),
            _ => "",
        };
        Self::new(format!("TLS: {error}"), hint)
    }

    /// The error for an established connection to an agent, on which no valid HTTP response arrived.
    pub(super) fn request_failed(address: &Address, error: &hyper::Error, has_client_certificate: bool) -> Self {
        let io = error.source().and_then(|below| below.downcast_ref::<io::Error>());
        if let Some(tls) = io.and_then(|io| io.get_ref()?.downcast_ref::<rustls::Error>()) {
            return Self::handshake_failed(address, tls, has_client_certificate);
        }
        // If the default port gives no valid response, the agent has probably stopped, so the hint does not suggest
        // another port.
        let hint = match address {
            Address::Tcp { port, security: Security::Plain, .. } if *port != HTTP.plain => format!(
                "If this is the HTTPS port, use https://{}. The default port of the HTTP API is {}.",
                address.authority(),
                HTTP.plain
            ),
            Address::Tcp { port, security: Security::Tls, .. } if *port != HTTP.tls => {
                format!("The default port of the HTTP API over TLS is {}.", HTTP.tls)
            }
            Address::Tcp { .. } | Address::Unix(_) => String::new(),
        };
        Self::new(error.to_string(), hint)
    }
}

fn unix_hint(path: &Path, kind: ErrorKind) -> String {
    let path = path.display();
    match kind {
        ErrorKind::PermissionDenied => format!(
            "This user may not write to the socket {path}: run the command as another user, or change the socket's \
             owner and mode with unix_sockets {{ user, group, mode }} in the agent's configuration."
        ),
        _ => format!(
            "An agent listens there if its configuration sets addresses {{ http = \"unix://{path}\" }}. Else {WHERE}."
        ),
    }
}

/// The error for an agent's certificate that this client rejects.
fn certificate_error(fault: &CertificateError, error: &rustls::Error) -> ConnectError {
    let why = format!("TLS: {error}");
    match fault {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => ConnectError::new(
            why,
            "The CA of the agent's certificate is not trusted: give the CA's certificate with --ca-file or \
             CONSUL_CACERT (\"weft tls ca create\" writes it to consul-agent-ca.pem).",
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => ConnectError::new(
            why,
            "Renew the agent's certificate, for example with \"weft tls cert create --server\", and replace the old \
             file: the agent reads the new one without a restart.",
        ),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            ConnectError::new(why, "Compare the clocks of this machine and of the one that issued the certificate.")
        }

        CertificateError::NotValidForName => ConnectError::new(why, NAME),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<_> = presented.iter().map(|name| plain_name(name)).collect();
            let expected = expected.to_str();
            let names_shown = names.join(", ");
            let why = format!("TLS: the agent's certificate is for {names_shown}, not valid for name {expected}");

            // Suggest a name that can be used as it is: neither a wildcard nor an IP address.
            match names.iter().find(|name| !name.contains('*') && name.parse::<std::net::IpAddr>().is_err()) {
                Some(name) => {
                    ConnectError::new(why, format!("Give --tls-server-name {name}, or use one of these addresses."))
                }
                None => ConnectError::new(why, NAME),
            }
        }
        _ => ConnectError::new(why, "Check the agent's certificate with \"weft validate FILE\" on its machine."),
    }
}

const NAME: &str =
    "Give a name from the agent's certificate with --tls-server-name, or use an address that it contains.";

/// Shortens a certificate's name as rustls prints it: returns `localhost` for `DnsName("localhost")`, and `127.0.0.1`
/// for `IpAddress(127.0.0.1)`.
fn plain_name(shown: &str) -> String {
    let inner = shown.split_once('(').and_then(|(_, inner)| inner.strip_suffix(')')).unwrap_or(shown);
    inner.trim_matches('"').to_owned()
}

/// Advice on how to fix the cause of a TLS alert that the agent sent.
fn alert_hint(alert: AlertDescription, has_client_certificate: bool) -> &'static str {
    match alert {
        AlertDescription::CertificateExpired => {
            "Renew the expired certificate of --client-cert, for example with \"weft tls cert create --cli\"."
        }
        AlertDescription::ProtocolVersion => "The agent requires TLS 1.3, or supports only insecure TLS versions.",
        _ if has_client_certificate => {
            "The agent does not accept the certificate of --client-cert: the CA in the agent's ca_file must have \
             issued it."
        }
        _ => {
            "The agent requires a client certificate: give one with --client-cert and --client-key, or \
             CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY (\"weft tls cert create --cli\" creates one)."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Address {
        Address::parse(text, "x", HTTP, Security::Plain).unwrap_or_else(|error| panic!("{error}"))
    }

    #[test]
    fn each_failure_to_connect_has_a_hint() {
        for (at, kind, hint) in [
            ("a", ErrorKind::ConnectionRefused, "weft agent --dev"),
            ("https://a", ErrorKind::ConnectionRefused, "ports { https = 8501 }"),
            ("a", ErrorKind::HostUnreachable, "this machine can reach it"),
            ("unix:///run/weft", ErrorKind::PermissionDenied, "may not write to the socket /run/weft"),
            ("unix:///run/weft", ErrorKind::NotFound, "http = \"unix:///run/weft\""),
        ] {
            let error = ConnectError::connect_failed(&address(at), &kind.into());
            assert!(error.hint.contains(hint), "{at}: {error:?}");
        }
    }

    #[test]
    fn each_certificate_error_has_a_hint() {
        for (fault, hint) in [
            (CertificateError::UnknownIssuer, "--ca-file"),
            (CertificateError::NotValidForName, "--tls-server-name"),
            (CertificateError::Expired, "Renew"),
            (CertificateError::NotValidYet, "clocks"),
        ] {
            let error =
                ConnectError::handshake_failed(&address("https://a"), &rustls::Error::InvalidCertificate(fault), false);
            assert!(error.hint.contains(hint), "{error:?}");
        }
    }

    #[test]
    fn each_tls_alert_has_a_hint() {
        let hint = |alert, has_client_certificate| {
            ConnectError::handshake_failed(
                &address("https://a"),
                &rustls::Error::AlertReceived(alert),
                has_client_certificate,
            )
            .hint
        };
        assert!(hint(AlertDescription::CertificateRequired, false).contains("--client-key"));
        assert!(hint(AlertDescription::HandshakeFailure, false).contains("--client-key"));
        assert!(hint(AlertDescription::UnknownCA, true).contains("ca_file"));
        assert!(hint(AlertDescription::CertificateExpired, true).contains("Renew"));
    }
}
