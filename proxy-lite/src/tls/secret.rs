//! SDS secrets: the certificate of this proxy with its private key, and the trusted root certificates of the mesh.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use weft_base::tls_signatures::ALGORITHMS;
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::extension::tls::{
    CertificateValidationContext, Secret, SpiffeCertValidatorConfig, TlsCertificate, secret,
};
use weft_proto::message;
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::der;
use super::pem::{self, Bundle};
use super::revoked::{Moment, Revoked};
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
    pub(crate) bundle: Bundle,
    revoked: Revoked,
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
        let chain = Bundle::read(chain)?.certificates;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| match memchr::memmem::find(key, b"ENCRYPTED") {
            Some(_) => "the private key is encrypted",
            None => "expected a private key in PEM, found none that is complete",
        })?;
        Ok(Self { chain, key })
    }

    /// The chain with a key that can sign. The key has to belong to the first certificate.
    pub(crate) fn certified(&self) -> Result<CertifiedKey, Fault> {
        let parsed: Result<Vec<_>, _> = self.chain.iter().map(|der| X509Certificate::from_der(der)).collect();
        let parsed = parsed.map_err(|_| "a certificate of the chain is damaged")?;
        if parsed.first().is_some_and(|(_, own)| own.public_key().algorithm.algorithm == OID_PKCS1_RSASSAPSS) {
            return Err("the certificate has an RSA-PSS key; expected RSA, ECDSA or Ed25519".to_owned());
        }

        let key = any_supported_type(&self.key).map_err(
            |_| "the private key is not RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519",
        )?;
        match parsed.iter().position(|(_, certificate)| belongs_to(&*key, certificate.public_key().raw)) {
            Some(0) => Ok(CertifiedKey::new(self.chain.clone(), key)),
            Some(at) => Err(format!(
                "the chain is in the wrong order: the private key belongs to certificate {}, which has to be the first",
                at + 1
            )),
            None => Err("the private key does not belong to the certificate".to_owned()),
        }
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

    /// Builds an Envoy `Secret` with this content inline as PEM, including a leaf's private key. Returns `None` if the
    /// content only names files.
    pub(crate) fn inline(&self, name: String) -> Option<Secret> {
        let source = |text| Some(message!(DataSource { specifier: Some(Specifier::InlineString(text)) }));

        let content = match self {
            Self::Leaf(Leaf { chain, key }) => {
                let label = if matches!(key, PrivateKeyDer::Pkcs1(_)) {
                    "RSA PRIVATE KEY"
                } else if matches!(key, PrivateKeyDer::Sec1(_)) {
                    "EC PRIVATE KEY"
                } else {
                    "PRIVATE KEY"
                };
                secret::Type::TlsCertificate(message!(TlsCertificate {
                    certificate_chain: source(chain.iter().map(|der| pem::encode("CERTIFICATE", der)).collect()),
                    private_key: source(pem::encode(label, key.secret_der())),
                }))
            }
            Self::Roots(roots) => secret::Type::ValidationContext(message!(CertificateValidationContext {
                trusted_ca: source(roots.bundle.to_pem()),
            })),
            Self::Files(_) => return None,
        };
        Some(message!(Secret { name, r#type: Some(content) }))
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
            Some(_) | None => Err("a secret of this type is not supported".to_owned()),
        }
    }
}

impl Roots {
    pub(crate) fn from_pem(pem: &[u8]) -> Result<Self, Fault> {
        let bundle = Bundle::read(pem)?;
        let mut revoked = Revoked::default();
        revoked.read(pem);
        Ok(Self { store: store(&bundle.certificates)?, by_domain: BTreeMap::new(), bundle, revoked })
    }

    pub(super) fn read(context: &CertificateValidationContext) -> Result<Self, Fault> {
        only!(context, reads [trusted_ca, custom_validator_config]);
        let Some(validator) = &context.custom_validator_config else {
            return Self::from_pem(bytes(context.trusted_ca.as_ref())?);
        };
        let config = validator.typed_config.as_ref().ok_or("the certificate validator has no typed_config")?;
        let mut all = Vec::new();
        let mut by_domain = BTreeMap::new();
        let mut revoked = Revoked::default();
        for domain in unpack::<SpiffeCertValidatorConfig>(config)?.trust_domains {
            let certificates = Bundle::read(bytes(domain.trust_bundle.as_ref())?)?.certificates;
            revoked.read(bytes(domain.trust_bundle.as_ref())?);
            by_domain.insert(domain.name, store(&certificates)?);
            all.extend(certificates);
        }
        if by_domain.is_empty() {
            return Err("the certificate validator has no trust domain".to_owned());
        }
        Ok(Self { store: store(&all)?, by_domain, revoked, bundle: Bundle { certificates: all, ..Bundle::default() } })
    }

    /// Keeps refusing, for a while, the revoked holders of the roots that these replace.
    pub(crate) fn inherit_revoked(&mut self, replaced: &Self) {
        self.revoked.inherit(&replaced.revoked, Moment::now());
    }

    pub(super) fn has_revoked(&self, peer: &super::Peer) -> bool {
        peer.holder.as_ref().is_some_and(|holder| self.revoked.contains(holder, Moment::now()))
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

/// Whether a private key belongs to a `SubjectPublicKeyInfo`. A point of a curve has several encodings, so a signature
/// decides if the bytes differ.
fn belongs_to(key: &dyn SigningKey, public: &[u8]) -> bool {
    const MESSAGE: &[u8] = b"a private key belongs to a certificate";
    key.public_key().is_some_and(|derived| *derived == *public)
        || key.choose_scheme(&ALGORITHMS.supported_schemes()).is_some_and(|signer| {
            signer
                .sign(MESSAGE)
                .is_ok_and(|signature| der::has_signed_with(public, signer.scheme(), MESSAGE, &signature))
        })
}

fn file(source: Option<&DataSource>) -> Option<String> {
    if let Specifier::Filename(path) = source?.specifier.as_ref()? { Some(path.clone()) } else { None }
}

fn bytes(source: Option<&DataSource>) -> Result<&[u8], Fault> {
    match source.and_then(|source| source.specifier.as_ref()) {
        Some(Specifier::InlineString(text)) => Ok(text.as_bytes()),
        Some(Specifier::InlineBytes(bytes)) => Ok(bytes),
        Some(_) | None => Err("a certificate or key has to be inline in the secret".to_owned()),
    }
}
