//! The `tls` block and its older top-level keys: from configured values to the TLS settings of each listener.

use std::path::PathBuf;

use rustls::{CipherSuite, SupportedCipherSuite};
use serde_json::Value;
use weft_model::Faults;

use super::draft::{Draft, TlsDraft};
use super::{CertificateFiles, Port, read};

/// TLS settings of a listener for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// The CA that client certificates must come from; `None`: clients need no certificate.
    pub clients_of: Option<PathBuf>,
    pub min_version: TlsVersion,
    /// The enabled cipher suites of TLS 1.2; `None`: all supported ones. Those of TLS 1.3 are always enabled.
    pub suites: Option<Vec<CipherSuite>>,
}

/// The minimum TLS version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsVersion {
    #[default]
    V1_2,
    V1_3,
}

/// Reads the minimum TLS version, and whether an older one was requested. Versions before 1.2 are insecure and not
/// supported.
pub(super) fn version(value: &Value) -> Result<(TlsVersion, bool), String> {
    match read::text(value)?.to_ascii_lowercase().as_str() {
        "tlsv1_0" | "tls10" | "tlsv1_1" | "tls11" => Ok((TlsVersion::V1_2, true)),
        "tlsv1_2" | "tls12" | "tls_auto" => Ok((TlsVersion::V1_2, false)),
        "tlsv1_3" | "tls13" => Ok((TlsVersion::V1_3, false)),
        other => Err(format!("{other:?} is neither TLSv1_2 nor TLSv1_3")),
    }
}

/// The TLS 1.2 cipher suites in a comma-separated list, and whether the list has others that are not supported.
pub(super) fn suites(value: &Value) -> Result<(Vec<CipherSuite>, bool), String> {
    let supported = rustls::crypto::aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().filter(|suite| suite.tls13().is_none());
    let supported: Vec<CipherSuite> = supported.map(SupportedCipherSuite::suite).collect();

    let written = read::texts(value)?.join(",").to_ascii_uppercase();
    let mut has_unsupported = false;
    let mut chosen = Vec::new();
    for name in written.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        // Go's names for the ChaCha20 suites lack `_SHA256`.
        let is_meant = |suite: &&CipherSuite| {
            let full = format!("{suite:?}");
            full == name || full.strip_suffix("_SHA256") == Some(name)
        };
        match supported.iter().find(is_meant) {
            Some(suite) => chosen.push(*suite),
            None => has_unsupported = true,
        }
    }

    if chosen.is_empty() {
        return Err(format!("has no supported cipher suite: choose from {supported:?}"));
    }
    Ok((chosen, has_unsupported))
}

/// Turns off the ports for TLS that have neither a certificate nor a key. Consul starts with them, and fails each handshake.
pub(super) fn close_ports_without_certificate(draft: &mut Draft) {
    let Draft { ports, https_tls, grpc_tls, tls, notes, .. } = draft;
    for (name, port, own) in [("https", &mut ports.https, https_tls), ("grpc_tls", &mut ports.grpc_tls, grpc_tls)] {
        let has_file = [&own.cert, &own.key, &tls.cert, &tls.key].iter().any(|file| file.is_some());
        if matches!(port, Some(Port::At(_))) && !has_file {
            *port = Some(Port::Off);
            notes.push(format!(
                "ports.{name} stays closed: set cert_file and key_file in tls.{} or tls.defaults",
                block(name)
            ));
        }
    }
}

/// The TLS settings of the listener `name`; `None` if it is off.
pub(super) fn port(
    name: &str,
    listener: &TlsDraft,
    draft: &Draft,
    port: Port,
    faults: &mut Faults,
) -> Option<TlsSettings> {
    if port == Port::Off {
        return None;
    }

    let defaults = &draft.tls;
    let cert = pick(&listener.cert, &defaults.cert);
    let key = pick(&listener.key, &defaults.key);
    for (file, given) in [("cert_file", &cert), ("key_file", &key)] {
        if given.is_none() {
            faults.say(format!(
                "ports.{name} is set but {file} is missing: set it in tls.{} or tls.defaults",
                block(name)
            ));
        }
    }

    let clients_of = if verifies_clients(listener, defaults) {
        let ca = authorities(listener).or_else(|| authorities(defaults));
        if ca.is_none() {
            faults.say(format!("tls.{}: verify_incoming needs ca_file or ca_path", block(name)));
        }
        ca
    } else {
        None
    };

    let min_version = listener.min_version.or(defaults.min_version).unwrap_or_default();
    let suites = listener.suites.clone().or_else(|| defaults.suites.clone());
    Some(TlsSettings { cert: cert?, key: key?, clients_of, min_version, suites })
}

/// Whether `verify_incoming` applies to this listener.
pub(super) fn verifies_clients(own: &TlsDraft, general: &TlsDraft) -> bool {
    own.verify_incoming.or(general.verify_incoming) == Some(true)
}

/// Whether `verify_incoming` applies to HTTPS or to gRPC.
pub(super) fn requires_client_certificates(draft: &Draft) -> bool {
    verifies_clients(&draft.https_tls, &draft.tls) || verifies_clients(&draft.grpc_tls, &draft.tls)
}

/// Whether a certificate and key are configured for this listener.
pub(super) fn has_certificate(own: &TlsDraft, general: &TlsDraft) -> bool {
    pick(&own.cert, &general.cert).is_some() && pick(&own.key, &general.key).is_some()
}

fn block(name: &str) -> &str {
    name.trim_end_matches("_tls")
}

/// The certificate files for traffic between agents; `None`: the join secret is used.
pub(super) fn agents(draft: &mut Draft, faults: &mut Faults) -> Option<CertificateFiles> {
    let internal = &draft.internal_tls;
    let defaults = &draft.tls;
    let ca = authorities(internal).or_else(|| authorities(defaults));
    let cert = pick(&internal.cert, &defaults.cert);
    let key = pick(&internal.key, &defaults.key);

    match (ca, cert, key) {
        (Some(ca), Some(cert), Some(key)) => Some(CertificateFiles { ca, cert, key }),
        (None, None, None) => None,
        // This CA only verifies the clients of other listeners, so agents authenticate each other with the join secret.
        (Some(_), None, None) if authorities(internal).is_none() && others_have_their_own(draft) => None,
        // With `auto_encrypt`, the agent computes its certificate from the join secret, and verifies servers with this CA.
        (Some(_), None, None) if draft.auto_encrypt && draft.sets_join_secret() => None,
        // A certificate without its key, or a key alone, is an error. A complete pair or a CA alone may be for the
        // listeners for clients.
        (ca, cert, key) if draft.sets_join_secret() && cert.is_some() == key.is_some() => {
            let missing = if ca.is_none() { "ca_file is" } else { "cert_file and key_file are" };
            draft
                .notes
                .push(format!("tls: {missing} not set, so agents verify each other with the join secret (encrypt)"));
            None
        }
        (ca, cert, key) => {
            for (name, file) in [("ca_file", ca), ("cert_file", cert), ("key_file", key)] {
                if file.is_none() {
                    faults.say(format!(
                        "tls: {name} is missing: agents authenticate to each other with ca_file, cert_file and \
                                                 key_file, or with the join secret: set encrypt"
                    ));
                }
            }
            None
        }
    }
}

fn others_have_their_own(draft: &Draft) -> bool {
    draft.https_tls.cert.is_some() || draft.grpc_tls.cert.is_some()
}

/// The CA with which a client agent verifies servers that have certificates from the operator.
pub(super) fn servers_of(draft: &Draft) -> Option<PathBuf> {
    authorities(&draft.internal_tls).or_else(|| authorities(&draft.tls))
}

/// The CA certificates of a `tls` block. As in Consul, `ca_file` takes precedence over `ca_path`.
pub(super) fn authorities(tls: &TlsDraft) -> Option<PathBuf> {
    pick(&tls.ca, &tls.ca_path)
}

fn pick(own: &Option<PathBuf>, other: &Option<PathBuf>) -> Option<PathBuf> {
    own.clone().or_else(|| other.clone())
}
