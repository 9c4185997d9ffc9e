//! The CRLs in a file of trusted CAs. As in Envoy, once the file has one, each CA of a path needs a current one.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use rustls::CertificateError::{self, Revoked, UnknownRevocationStatus};
use x509_parser::prelude::{
    CertificateRevocationList, DistributionPointName, FromDer as _, GeneralName, ParsedExtension,
};

use super::{Certificate, Name};
use crate::tls::der;

#[derive(Debug)]
pub(super) struct Crl {
    der: Vec<u8>,
    issuer: Name,
    period: RangeInclusive<i64>,
    serials: HashSet<Vec<u8>>,
    /// The only kind of certificates that the CRL covers: those of CAs, or the others.
    only_cas: Option<bool>,
    /// The CRL covers only certificates that name one of these distribution points.
    only_points: Option<Vec<String>>,
}

impl Crl {
    /// Parses a CRL without verifying its signature. Returns `None` if it is malformed, indirect, limited to attribute
    /// certificates or to some revocation reasons, or has an unsupported critical extension.
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let (_, list) = CertificateRevocationList::from_der(der).ok()?;
        // `Some(true)` if the CRL covers only CAs, `Some(false)` if only end entities, and `None` if both.
        let mut only_cas = None;
        let mut only_points = None;
        for extension in list.extensions() {
            if let ParsedExtension::IssuingDistributionPoint(scope) = extension.parsed_extension() {
                if scope.indirect_crl || scope.only_contains_attribute_certs || scope.only_some_reasons.is_some() {
                    return None;
                }
                only_cas =
                    scope.only_contains_ca_certs.then_some(true).or(scope.only_contains_user_certs.then_some(false));
                only_points = scope.distribution_point.as_ref().map(uris);
            } else if extension.critical {
                return None;
            }
        }

        let entries = || list.iter_revoked_certificates();
        entries().flat_map(|entry| entry.extensions()).all(|extension| !extension.critical).then(|| Self {
            der: der.to_vec(),
            issuer: Name::of(list.issuer()),
            period: list.last_update().timestamp()..=list.next_update().map_or(i64::MAX, |time| time.timestamp()),
            serials: entries().map(|entry| entry.serial().to_bytes_be()).collect(),
            only_cas,
            only_points,
        })
    }

    fn covers(&self, certificate: &Certificate<'_>, issuer: &Certificate<'_>) -> bool {
        let is_named = |wanted: &Vec<String>| {
            certificate.extensions().any(|extension| {
                let ParsedExtension::CRLDistributionPoints(points) = extension else { return false };
                points
                    .iter()
                    .flat_map(|point| &point.distribution_point)
                    .flat_map(uris)
                    .any(|uri| wanted.contains(&uri))
            })
        };
        self.issuer == certificate.issuer
            && self.only_cas.is_none_or(|only_cas| only_cas == certificate.x509.is_ca())
            && self.only_points.as_ref().is_none_or(is_named)
            && issuer.x509.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()))
            && der::has_signed(issuer.x509.public_key().raw, &self.der)
    }
}

fn uris(point: &DistributionPointName<'_>) -> Vec<String> {
    let DistributionPointName::FullName(names) = point else { return Vec::new() };
    names
        .iter()
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some((*uri).to_owned()) } else { None })
        .collect()
}

/// Checks that no certificate of a path, which begins with the leaf, is revoked.
pub(super) fn check(path: &[Certificate<'_>], crls: &[Option<Crl>], now: i64) -> Result<(), CertificateError> {
    if crls.is_empty() {
        return Ok(());
    }

    for (at, certificate) in path.iter().enumerate() {
        let issuer = path.get(at + 1).unwrap_or(certificate);
        let current = crls.iter().flatten().filter(|crl| crl.period.contains(&now) && crl.covers(certificate, issuer));
        let serial = certificate.x509.serial.to_bytes_be();
        match current.map(|crl| crl.serials.contains(&serial)).max() {
            Some(false) => {}
            Some(true) => return Err(Revoked),
            None => return Err(UnknownRevocationStatus),
        }
    }
    Ok(())
}
