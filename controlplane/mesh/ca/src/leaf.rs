//! Signs leaf certificates.

use std::time::Duration;

use weft_model::ca::{CaRoot, Leaf, PrivateKeyPem};
use weft_model::{ServiceName, Timestamp};
use weft_names::{Identity, SpiffeId, namespace};

use crate::cert::CertificateInfo;
use crate::csr::CheckedCsr;
use crate::error::CaError;
use crate::id::key_id;
use crate::issue::{self, Authority, BACK_DATE, Template, Usage};
use crate::key::CaKey;
use crate::pem;

/// The longest common name that X.509 allows.
const COMMON_NAME_MAX: usize = 64;

/// Serial number, time and lifetime of a new leaf.
#[derive(Clone, Copy, Debug)]
pub struct LeafParams {
    /// The leaf's serial number, unique under its root. The replicated state allocates it.
    pub serial_number: u64,
    /// The signer's time.
    pub now: Timestamp,
    /// `LeafCertTTL`.
    pub ttl: Duration,
    /// The bytes of the [holder](weft_names::holder), if the leaf can be revoked.
    pub holder: Option<u128>,
}

/// A signed leaf. Its private key stays with the author of the CSR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedLeaf {
    pub serial_number: u64,
    /// The leaf and the intermediates that verifiers need, in PEM.
    pub cert_pem: String,
    /// The SPIFFE id.
    pub uri: String,
    pub valid_after: Timestamp,
    pub valid_before: Timestamp,
    /// The id of the root that signed the leaf.
    pub root_id: String,
}

impl SignedLeaf {
    /// Combines the leaf with its private key.
    #[must_use]
    pub fn with_key(self, service: ServiceName, private_key_pem: PrivateKeyPem) -> Leaf {
        Leaf {
            serial_number: self.serial_number,
            cert_pem: self.cert_pem,
            private_key_pem,
            service,
            service_uri: self.uri,
            valid_after: self.valid_after,
            valid_before: self.valid_before,
            root_id: self.root_id,
        }
    }
}

/// A CA root with its key and certificates parsed once, to sign many leaves.
#[derive(Debug)]
pub struct Signer {
    key: CaKey,
    /// The certificate that belongs to `key`: the root, or in a secondary datacenter its intermediate.
    info: CertificateInfo,
    root_id: String,
    intermediates: Vec<(String, CertificateInfo)>,
}

impl Signer {
    /// Parses the root's key and certificates.
    ///
    /// # Errors
    /// The root has no usable private key, for example because it was rotated out.
    pub fn new(root: &CaRoot) -> Result<Self, CaError> {
        let read =
            |text: &String| CertificateInfo::from_pem(text).map(|info| (text.clone(), info)).map_err(CaError::internal);
        let intermediates = root.intermediate_certs.iter().map(read).collect::<Result<_, _>>()?;
        let root_info = CertificateInfo::from_pem(&root.root_cert).map_err(CaError::internal)?;
        Ok(Self {
            root_id: root_info.id.clone(),
            key: CaKey::from_pem(&root.signing_key).map_err(CaError::internal)?,
            info: crate::intermediate::of_root(root).unwrap_or(root_info),
            intermediates,
        })
    }

    /// Signs a leaf that carries the names granted to the CSR's author. The leaf expires no later than its root.
    ///
    /// # Errors
    /// The root is not valid at `params.now`, the serial number is zero, or a granted DNS name is
    /// not valid.
    pub fn sign(&self, csr: &CheckedCsr, params: LeafParams) -> Result<SignedLeaf, CaError> {
        if !self.info.is_valid_at(params.now) {
            return Err(CaError::RootNotValid { id: self.info.id.clone() });
        }
        if params.serial_number == 0 {
            return Err(CaError::internal("a serial number cannot be zero"));
        }
        let grant = csr.grant();
        if let Some(invalid) = grant.dns_names.iter().find(|name| !is_dns_name(name)) {
            return Err(CaError::internal(format!("{invalid:?} is not a DNS name")));
        }

        let template = Template {
            serial_number: params.serial_number,
            subject: issue::subject(
                &common_name(&grant.identity),
                params.holder.map(|holder| format!("{holder:032x}")).as_deref(),
            ),
            not_before: params.now.minus(BACK_DATE),
            not_after: params.now.plus(params.ttl).min(self.info.not_after),
            usage: Usage::Leaf,
            uri: grant.identity.to_string(),
            dns_names: &grant.dns_names,
            ip_addresses: &grant.ip_addresses,
            public_key: csr.public_key.clone(),
            key_id: key_id(&csr.public_key),
        };
        let der = issue::issue(&template, &self.authority())?;
        self.package(&der, template.uri, params.now)
    }

    fn authority(&self) -> Authority<'_> {
        Authority { name: self.info.subject.clone(), key_id: self.info.key_id.clone(), key: &self.key }
    }

    /// Packages a signed leaf with its certificate chain: the leaf, then the intermediates that have not expired.
    fn package(&self, der: &[u8], uri: String, now: Timestamp) -> Result<SignedLeaf, CaError> {
        let leaf = CertificateInfo::from_der(der).map_err(CaError::internal)?;
        let encoded = pem::encode(pem::CERTIFICATE, der);
        let mut chain = vec![encoded.as_str()];
        for (text, _) in self.intermediates.iter().filter(|(_, info)| info.is_valid_at(now)) {
            chain.push(text.as_str());
        }
        Ok(SignedLeaf {
            serial_number: leaf.serial_number,
            // A server keeps a leaf for each proxy, and a string that has grown has up to twice the capacity.
            cert_pem: chain.concat(),
            uri,
            valid_after: leaf.not_before,
            valid_before: leaf.not_after,
            root_id: self.root_id.clone(),
        })
    }
}

/// The common name of a leaf. It is for display only: no verifier reads it. For a service it is
/// `<service>.svc.<namespace>.<first 8 characters of the cluster id>.consul`.
fn common_name(id: &SpiffeId) -> String {
    let short = id.trust_domain().short();
    let (label, rest) = match id.identity() {
        Identity::Signing => (String::new(), format!("ca.{short}.consul")),
        Identity::Service { service, .. } => {
            let (namespace, service) = namespace::split(service);
            (dns_label(service), format!(".svc.{namespace:.32}.{short}.consul"))
        }
        Identity::Agent { node, .. } => (dns_label(node), format!(".agnt.{short}.consul")),
        Identity::Server { datacenter } => (dns_label(datacenter), format!(".srv.{short}.consul")),
        Identity::MeshGateway { datacenter } => (dns_label(datacenter), format!(".mgw.{short}.consul")),
    };
    let room = COMMON_NAME_MAX.saturating_sub(rest.len());
    format!("{}{rest}", &label[..label.len().min(room)])
}

/// The ASCII letters and digits of a name, in lower case.
fn dns_label(name: &str) -> String {
    name.chars().map(|c| c.to_ascii_lowercase()).filter(char::is_ascii_alphanumeric).collect()
}

fn is_dns_name(name: &str) -> bool {
    let name = name.strip_prefix("*.").unwrap_or(name);
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    name.len() <= 253 && name.split('.').all(|label| !label.is_empty() && label.bytes().all(allowed))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The expected common names of leaves were recorded from Consul 1.8.7.
    #[test]
    fn common_names_keep_letters_and_digits() {
        let domain = weft_names::TrustDomain::of_cluster("30976b10-1e07-f80a-d0c2-d985611970e8").unwrap();
        for (service, expected) in [
            ("web", "web.svc.default.30976b10.consul"),
            ("Web", "web.svc.default.30976b10.consul"),
            ("a b", "ab.svc.default.30976b10.consul"),
            ("é", ".svc.default.30976b10.consul"),
        ] {
            let id = SpiffeId::service(domain.clone(), "dc1".into(), service.into()).unwrap();
            assert_eq!(common_name(&id), expected);
        }
        let long = SpiffeId::service(domain, "dc1".into(), "x".repeat(200)).unwrap();
        assert_eq!(common_name(&long).len(), COMMON_NAME_MAX);
    }

    #[test]
    fn invalid_dns_names_are_refused() {
        assert!(is_dns_name("*.ingress.consul") && is_dns_name("a-b_c.example.com"));
        for odd in ["", "*", "a..b", "a\0.b", "a.*.b", "é", "a b", "."] {
            assert!(!is_dns_name(odd), "{odd:?}");
        }
    }
}
