//! Certificates in the format of Envoy's admin page `/certs`.

use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};
use x509_parser::time::ASN1Time;

const DAY: i64 = 86_400;

/// Describes a certificate chain and the trusted root certificates in JSON.
pub(crate) fn certs_json(roots: &[CertificateDer<'static>], chain: &[CertificateDer<'static>]) -> Value {
    let describe_all =
        |certificates: &[CertificateDer<'static>]| certificates.iter().filter_map(one).collect::<Vec<_>>();
    json!({ "ca_cert": describe_all(roots), "cert_chain": describe_all(chain) })
}

/// Describes one certificate; `None` if it cannot be parsed.
fn one(der: &CertificateDer<'static>) -> Option<Value> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;

    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.map_or(&[][..], |names| names.value.general_names.as_slice());
    let mut alt_names = Vec::new();
    for name in names {
        if let GeneralName::DNSName(host) = name {
            alt_names.push(json!({ "dns": host }));
        } else if let GeneralName::URI(uri) = name {
            alt_names.push(json!({ "uri": uri }));
        }
    }

    let validity = certificate.validity();
    let left = (validity.not_after.timestamp() - ASN1Time::now().timestamp()).max(0) / DAY;
    Some(json!({
        "serial_number": format!("{:x}", certificate.serial),
        "subject_alt_names": alt_names,
        "days_until_expiration": left.to_string(),
        "valid_from": time(validity.not_before),
        "expiration_time": time(validity.not_after),
    }))
}

fn time(time: ASN1Time) -> String {
    jiff::Timestamp::from_second(time.timestamp()).map_or_else(|_| time.to_string(), |time| time.to_string())
}
