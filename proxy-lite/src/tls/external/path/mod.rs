//! Validates the certificate of a peer outside the mesh (RFC 5280, 6), with the rules of Envoy's BoringSSL.
//!
//! The verifier of rustls is made for the public web. It refuses what the PKIs of companies have: constraints on directory
//! names, critical policies, `CA:TRUE` in a leaf, version 1. It also ignores whether a trusted CA has expired, and
//! the key usages. A trusted certificate need not be a root. `docs/decisions/0036-gateways-validate-chains-as-envoy.md`
//! has the trade-off.

mod constraints;
mod name;
mod policies;
mod revocation;

use std::sync::Arc;

use rustls::CertificateError::{
    self, BadEncoding, Expired, InvalidPurpose, NotValidYet, UnhandledCriticalExtension, UnknownIssuer,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate, X509Extension, X509Version};

use crate::tls::{Roots, der};
use name::Name;
use revocation::Crl;

/// The most certificates that a peer may send, and that a path may have.
const CHAIN_MAX: usize = 16;
/// The most issuers that are tried for one peer.
const ATTEMPTS_MAX: u32 = 64;

/// The part that a peer has in a TLS connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Server,
    Client,
}

/// The trusted certificates and their CRLs.
#[derive(Debug)]
pub(super) struct Authorities {
    roots: Arc<Roots>,
    /// The subject of each trusted certificate, so that a handshake parses only those that it needs.
    subjects: Vec<Option<Name>>,
    crls: Vec<Option<Crl>>,
    /// The most CA certificates in a path, up to the first trusted one.
    depth_max: Option<u32>,
}

#[derive(Clone)]
struct Certificate<'a> {
    der: &'a [u8],
    x509: X509Certificate<'a>,
    subject: Name,
    issuer: Name,
}

/// The search for a valid path from the certificate of a peer to a trusted one.
struct Search<'a> {
    authorities: &'a Authorities,
    sent: Vec<Certificate<'a>>,
    role: Role,
    now: i64,
    attempts: u32,
}

impl Authorities {
    pub(super) fn new(roots: Arc<Roots>) -> Self {
        let subjects = roots.bundle.certificates.iter().map(|der| Some(Certificate::parse(der)?.subject)).collect();
        Self { subjects, crls: roots.bundle.crls.iter().map(|der| Crl::parse(der)).collect(), roots, depth_max: None }
    }

    pub(super) fn with_depth_max(self, depth_max: Option<u32>) -> Self {
        Self { depth_max, ..self }
    }

    /// Checks the certificates that a peer has sent. The caller checks the names in `leaf`.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        if above.len() >= CHAIN_MAX {
            return Err(refusal("the peer has sent too many certificates"));
        }
        let sent = above.iter().filter_map(|der| Certificate::parse(der)).collect();
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let mut search = Search { authorities: self, sent, role, now, attempts: 0 };
        search.complete(&mut vec![Certificate::parse(leaf).ok_or(BadEncoding)?])
    }

    fn has(&self, certificate: &Certificate<'_>) -> bool {
        self.roots.bundle.certificates.iter().any(|trusted| **trusted == *certificate.der)
    }

    fn named(&self, subject: &Name) -> Vec<Certificate<'_>> {
        let trusted = self.subjects.iter().zip(&self.roots.bundle.certificates);
        trusted
            .filter(|(known, _)| known.as_ref() == Some(subject))
            .filter_map(|(_, der)| Certificate::parse(der))
            .collect()
    }
}

impl<'a> Search<'a> {
    /// Extends a path, which begins with the leaf, by a depth-first search until it ends at a trusted certificate and
    /// passes all checks.
    fn complete(&mut self, path: &mut Vec<Certificate<'a>>) -> Result<(), CertificateError> {
        let authorities = self.authorities;
        let last = path.last().ok_or(UnknownIssuer)?.clone();
        let is_trusted = authorities.has(&last);

        // The possible issuers are the trusted certificates and, above an untrusted one, those that the peer has sent.
        let mut issuers = authorities.named(&last.issuer);
        issuers.extend(self.sent.iter().filter(|sent| !is_trusted && sent.subject == last.issuer).cloned());
        issuers.retain(|issuer| last.names_key_of(issuer) && path.iter().all(|below| below.der != issuer.der));

        // The constraints of a trusted root also hold for a trusted certificate below it.
        if is_trusted && (issuers.is_empty() || last.is_self_issued()) {
            return self.check(path);
        }

        let mut result = Err(UnknownIssuer);
        for issuer in issuers {
            self.attempts += 1;
            if self.attempts > ATTEMPTS_MAX || path.len() >= CHAIN_MAX {
                return Err(refusal("the certificates have too many possible paths"));
            }
            if !is_trusted && !last.is_signed_by(&issuer) {
                if result == Err(UnknownIssuer) {
                    result = Err(refusal("a certificate has a wrong signature, or one with SHA-1, MD5 or a short key"));
                }
                continue;
            }

            path.push(issuer);
            result = self.complete(path);
            path.pop();
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Checks a path whose signatures are valid.
    fn check(&self, path: &[Certificate<'_>]) -> Result<(), CertificateError> {
        let Authorities { roots, crls, depth_max, .. } = self.authorities;
        let depth = path.iter().take_while(|certificate| !self.authorities.has(certificate)).count();
        if depth_max.is_some_and(|max| depth > max as usize) {
            return Err(refusal("the path is longer than the listener allows"));
        }

        for (at, certificate) in path.iter().enumerate() {
            if roots.bundle.distrust_of(certificate.der).is_some() {
                return Err(refusal("the trust settings of a CA reject it"));
            }
            certificate.check(at > 0, self.now)?;
            // The operator has vouched for a trusted certificate, whatever its purpose.
            if !self.authorities.has(certificate) {
                certificate.check_purpose(self.role)?;
                if at > 0 {
                    certificate.check_as_issuer(&path[1..at])?;
                }
            }
        }

        constraints::check(path).map_err(refusal)?;
        policies::check(path).map_err(refusal)?;
        revocation::check(path, crls, self.now)
    }
}

impl<'a> Certificate<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let (_, x509) = X509Certificate::from_der(der).ok().filter(|(rest, _)| rest.is_empty())?;
        Some(Self { der, subject: Name::of(x509.subject()), issuer: Name::of(x509.issuer()), x509 })
    }

    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer && self.names_key_of(self)
    }

    /// Whether the authority key identifier, if there is one, allows this issuer.
    fn names_key_of(&self, issuer: &Certificate<'_>) -> bool {
        // Found once, because a stranger can send certificates with thousands of extensions.
        let key_id = issuer.extensions().find_map(|extension| {
            if let ParsedExtension::SubjectKeyIdentifier(key_id) = extension { Some(key_id.0) } else { None }
        });
        let is_other = |id: &[u8]| key_id.is_some_and(|key_id| key_id != id);
        !self.extensions().any(|extension| {
            matches!(extension, ParsedExtension::AuthorityKeyIdentifier(named)
                if named.key_identifier.as_ref().is_some_and(|id| is_other(id.0))
                    || named.authority_cert_serial.is_some_and(|serial| serial != issuer.x509.raw_serial()))
        })
    }

    fn extensions(&self) -> impl Iterator<Item = &ParsedExtension<'a>> {
        self.x509.extensions().iter().map(X509Extension::parsed_extension)
    }

    fn is_signed_by(&self, issuer: &Certificate<'_>) -> bool {
        self.x509.signature_algorithm == self.x509.tbs_certificate.signature
            && der::has_signed(issuer.x509.public_key().raw, self.der)
    }

    /// The checks for each certificate of a path.
    fn check(&self, is_issuer: bool, now: i64) -> Result<(), CertificateError> {
        let x509 = &self.x509;
        let is_damaged =
            |extension: &X509Extension<'_>| is_obeyed(extension) && extension.parsed_extension().error().is_some();
        if x509.extensions_map().is_err() || x509.extensions().iter().any(is_damaged) {
            return Err(BadEncoding);
        }
        if now < x509.validity().not_before.timestamp() {
            return Err(NotValidYet);
        }
        if now > x509.validity().not_after.timestamp() {
            return Err(Expired);
        }
        let usage = x509.key_usage().map_err(|_| BadEncoding)?;
        let fits = usage.is_none_or(|extension| {
            if is_issuer { extension.value.key_cert_sign() } else { extension.value.digital_signature() }
        });
        if fits { Ok(()) } else { Err(InvalidPurpose) }
    }

    fn check_purpose(&self, role: Role) -> Result<(), CertificateError> {
        if self.x509.version() != X509Version::V3 && !self.x509.extensions().is_empty() {
            return Err(BadEncoding);
        }
        if self.x509.extensions().iter().any(|extension| extension.critical && !is_obeyed(extension)) {
            return Err(UnhandledCriticalExtension);
        }
        let fits = self.x509.extended_key_usage().map_err(|_| BadEncoding)?.is_none_or(|usage| match role {
            Role::Server => usage.value.server_auth,
            Role::Client => usage.value.client_auth,
        });
        if fits { Ok(()) } else { Err(InvalidPurpose) }
    }

    /// `between` are the CAs between this one and the leaf.
    fn check_as_issuer(&self, between: &[Certificate<'_>]) -> Result<(), CertificateError> {
        let constraints = self.x509.basic_constraints().map_err(|_| BadEncoding)?.map(|extension| extension.value);
        if !constraints.is_some_and(|constraints| constraints.ca) {
            return Err(refusal("the issuer of a certificate is not a CA"));
        }
        let length = between.iter().filter(|ca| !ca.is_self_issued()).count();
        if constraints.and_then(|constraints| constraints.path_len_constraint).is_some_and(|max| length > max as usize)
        {
            return Err(refusal("the path is longer than a CA allows"));
        }
        Ok(())
    }
}

/// Whether an extension is one of these below 2.5.29: key usage, alternative names, basic constraints, name constraints,
/// policies, policy mappings, policy constraints, extended key usage, and the inhibition of any policy.
fn is_obeyed(extension: &X509Extension<'_>) -> bool {
    matches!(extension.oid.as_bytes(), [85, 29, 15 | 17 | 19 | 30 | 32 | 33 | 36 | 37 | 54])
}

fn refusal(why: &'static str) -> CertificateError {
    CertificateError::Other(rustls::OtherError(Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(why))))
}
