//! SDS secrets: the certificate of this proxy with its private key, and the trusted root certificates of the mesh.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore};
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::extension::tls::secret;
use weft_proto::envoy::extension::tls::{
    CertificateValidationContext, Secret, SpiffeCertValidatorConfig, TlsCertificate,
};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::decode::refuse::only;
use crate::decode::{Fault, unpack};

/// The certificate chain of this proxy, and its private key.
pub(crate) struct Leaf {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

/// The trusted root certificates of the mesh, or of several trust domains.
#[derive(Debug)]
pub(crate) struct Roots {
    /// All roots. With several trust domains, a certificate must also be verified by those of its own domain.
    pub(crate) store: Arc<RootCertStore>,
    /// The roots of each trust domain. Empty if all roots vouch for all identities.
    by_domain: BTreeMap<String, Arc<RootCertStore>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
}

/// The supported types of SDS secrets.
#[derive(Debug)]
pub(crate) enum SecretContent {
    Leaf(Leaf),
    Roots(Roots),
    Files(SecretFiles),
}

/// A secret whose content is in files on the machine of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SecretFiles {
    Leaf { chain: String, key: String },
    Roots(String),
}

impl fmt::Debug for Leaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Leaf({} certificates)", self.chain.len())
    }
}

impl Leaf {
    /// Reads a certificate chain and its private key, both in PEM.
    pub(crate) fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, Fault> {
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| "the private key cannot be read".to_owned())?;
        Ok(Self { chain: certificates(chain)?, key })
    }

    /// The chain with a key that can sign. The key has to belong to the certificate.
    pub(crate) fn certified(&self) -> Result<CertifiedKey, Fault> {
        let key = any_supported_type(&self.key)
            .map_err(|_| "the private key is not RSA with at least 2048 bits, ECDSA or Ed25519")?;
        let certified = CertifiedKey::new(self.chain.clone(), key);
        // rustls cannot compare the key of each certificate that clients accept.
        if certified.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err("the private key does not belong to the certificate".to_owned());
        }
        Ok(certified)
    }

    /// The last second in which the certificate is valid, as Unix time.
    pub(crate) fn valid_until(&self) -> Result<i64, Fault> {
        let first = self.chain.first().ok_or("the certificate chain is empty")?;
        let (_, certificate) = X509Certificate::from_der(first).map_err(|_| "the certificate cannot be read")?;
        Ok(certificate.validity().not_after.timestamp())
    }
}

impl SecretContent {
    /// A certificate that can be used for TLS.
    pub(crate) fn of_leaf(leaf: Leaf) -> Result<Self, Fault> {
        leaf.certified().map(|_| Self::Leaf(leaf))
    }

    pub(crate) fn read(secret: &Secret) -> Result<Self, Fault> {
        match &secret.r#type {
            Some(secret::Type::TlsCertificate(certificate)) => {
                match (file(certificate.certificate_chain.as_ref()), file(certificate.private_key.as_ref())) {
                    (Some(chain), Some(key)) => Ok(Self::Files(SecretFiles::Leaf { chain, key })),
                    _ => leaf(certificate).and_then(Self::of_leaf),
                }
            }
            Some(secret::Type::ValidationContext(context)) => {
                let Some(path) = file(context.trusted_ca.as_ref()) else {
                    return Roots::read(context).map(Self::Roots);
                };
                only!(context, reads[trusted_ca]);
                Ok(Self::Files(SecretFiles::Roots(path)))
            }
            Some(secret::Type::SessionTicketKeys(_) | secret::Type::GenericSecret(_)) | None => {
                Err("a secret of this type is not supported".to_owned())
            }
        }
    }
}

impl Roots {
    pub(crate) fn from_pem(pem: &[u8]) -> Result<Self, Fault> {
        let certificates = certificates(pem)?;
        Ok(Self { store: store(&certificates)?, by_domain: BTreeMap::new(), certificates })
    }

    pub(super) fn read(context: &CertificateValidationContext) -> Result<Self, Fault> {
        only!(context, reads [trusted_ca, custom_validator_config]);
        let Some(validator) = &context.custom_validator_config else {
            return Self::from_pem(bytes(context.trusted_ca.as_ref())?);
        };
        let config = validator.typed_config.as_ref().ok_or("the certificate validator has no typed_config")?;
        let (mut all, mut by_domain) = (Vec::new(), BTreeMap::new());
        for domain in unpack::<SpiffeCertValidatorConfig>(config)?.trust_domains {
            let certificates = certificates(bytes(domain.trust_bundle.as_ref())?)?;
            by_domain.insert(domain.name, store(&certificates)?);
            all.extend(certificates);
        }
        if by_domain.is_empty() {
            return Err("the certificate validator has no trust domain".to_owned());
        }
        Ok(Self { store: store(&all)?, by_domain, certificates: all })
    }

    /// Whether each root vouches only for the identities of its trust domain.
    pub(crate) fn has_domains(&self) -> bool {
        !self.by_domain.is_empty()
    }

    /// The roots that vouch for a SPIFFE id; `None` if its trust domain is unknown.
    pub(crate) fn of_identity(&self, id: &str) -> Option<&Arc<RootCertStore>> {
        if !self.has_domains() {
            return Some(&self.store);
        }
        self.by_domain.get(weft_names::spiffe::trust_domain_of(id)?)
    }
}

fn store(certificates: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, Fault> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate.clone()).map_err(|error| format!("a root certificate cannot be used: {error}"))?;
    }
    Ok(roots.into())
}

fn leaf(certificate: &TlsCertificate) -> Result<Leaf, Fault> {
    Leaf::from_pem(bytes(certificate.certificate_chain.as_ref())?, bytes(certificate.private_key.as_ref())?)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Fault> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err("the secret holds no certificate".to_owned()),
        Err(error) => Err(format!("a certificate cannot be read: {error}")),
    }
}

fn file(source: Option<&DataSource>) -> Option<String> {
    if let Specifier::Filename(path) = source?.specifier.as_ref()? { Some(path.clone()) } else { None }
}

fn bytes(source: Option<&DataSource>) -> Result<&[u8], Fault> {
    match source.and_then(|source| source.specifier.as_ref()) {
        Some(Specifier::InlineString(text)) => Ok(text.as_bytes()),
        Some(Specifier::InlineBytes(bytes)) => Ok(bytes),
        Some(Specifier::Filename(_) | Specifier::EnvironmentVariable(_)) | None => {
            Err("a certificate or key has to be inline in the secret".to_owned())
        }
    }
}
