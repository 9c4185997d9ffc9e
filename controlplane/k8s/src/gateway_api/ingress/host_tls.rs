//! The annotations of ingress-nginx about the TLS handshakes of a host.

use weft_mesh::settings::CIPHERS;

use super::values::{Invalid, Values, number, switch};
use crate::gateway_api::listeners::{CIPHER_SUITES_OPTION, MIN_VERSION_OPTION};
use crate::kubernetes::api::ClientCa;
use crate::kubernetes::{Key, Labels};

/// The default of ingress-nginx for the number of intermediate CAs.
const INTERMEDIATES: u32 = 1;
/// The built-in proxy accepts no longer chains.
const INTERMEDIATES_MAX: u32 = 14;

/// What an Ingress demands from the TLS handshakes of all clients of its hosts.
#[derive(Clone, Default, PartialEq)]
pub(super) struct HostTls {
    pub(super) clients: Clients,
    /// The `tls.options` of the host's listener.
    pub(super) options: Labels,
}

#[derive(Clone, Default, PartialEq)]
pub(super) enum Clients {
    #[default]
    Anybody,
    /// The application expects headers about optional certificates, for which weft does not ask.
    Unverified,
    /// Clients need a certificate from this CA.
    Verified { ca: ClientCa, passes_certificate: bool },
}

/// `differences` gets what works differently than in ingress-nginx.
pub(super) fn read(values: Values<'_>, differences: &mut Vec<Invalid>) -> Result<HostTls, Invalid> {
    let mut tls = HostTls { clients: clients(values)?, ..HostTls::default() };
    if tls.clients == Clients::Unverified {
        let why = "is optional, so clients are not asked for certificates".to_owned();
        differences.push(Invalid { name: "auth-tls-verify-client", why });
    }

    if let Some(listed) = values.text("ssl-ciphers") {
        let suites = cipher_suites(listed);
        if suites.is_empty() {
            let why = "is not a list of supported names, so the host requires TLS 1.3".to_owned();
            differences.push(Invalid { name: "ssl-ciphers", why });
            tls.options.insert(MIN_VERSION_OPTION.to_owned(), "TLSv1_3".to_owned());
        } else {
            tls.options.insert(CIPHER_SUITES_OPTION.to_owned(), suites.join(","));
        }
    }
    Ok(tls)
}

fn clients(values: Values<'_>) -> Result<Clients, Invalid> {
    // The Secret may be in another namespace: the gateway reads only its public `ca.crt`, and only to refuse clients.
    let secret = |value: &str| match value.split_once('/').unwrap_or((values.0.namespace(), value)) {
        (namespace, name) if is_name(namespace) && is_name(name) => Ok(Key::new(namespace, name)),
        _ => Err(format!("must name a Secret as NAMESPACE/NAME, not {value:?}")),
    };
    let Some(secret) = values.read("auth-tls-secret", secret)? else { return Ok(Clients::Anybody) };
    let intermediates = values.read("auth-tls-verify-depth", number)?.unwrap_or(INTERMEDIATES);
    let ca = ClientCa { secret, verify_depth: intermediates.min(INTERMEDIATES_MAX) + 1 };

    let passes_certificate = values.read("auth-tls-pass-certificate-to-upstream", switch)?.unwrap_or_default();
    Ok(match values.text("auth-tls-verify-client") {
        Some("off" | "optional" | "optional_no_ca") => Clients::Unverified,
        // ingress-nginx, too, takes any other value for `on`.
        Some(_) | None => Clients::Verified { ca, passes_certificate },
    })
}

fn is_name(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    text.split('.').all(|part| !part.is_empty() && part.chars().all(is_plain))
}

/// The supported suites that a list in OpenSSL's form certainly allows. It could exclude any of them by `!` or `-`.
fn cipher_suites(listed: &str) -> Vec<&'static str> {
    let names: Vec<_> = listed.split([':', ',', ' ']).collect();
    if names.iter().any(|name| name.starts_with(['!', '-', '@'])) {
        return Vec::new();
    }
    CIPHERS.iter().filter(|(_, of_openssl)| names.contains(of_openssl)).map(|(suite, _)| *suite).collect()
}
