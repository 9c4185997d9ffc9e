//! Builds the SDS secrets of a proxy: its certificate with the private key, and the root certificates that verify other
//! proxies.

use weft_mesh::plan::TrustBundle;
use weft_mesh::trust::{self, Trust};
use weft_model::ServiceName;
use weft_model::ca::Leaf;
use weft_proto::any;
use weft_proto::envoy::core::{DataSource, TypedExtensionConfig, data_source};
use weft_proto::envoy::extension::tls::spiffe_cert_validator_config::TrustDomain;
use weft_proto::envoy::extension::tls::{
    CertificateValidationContext, Secret, SpiffeCertValidatorConfig, SubjectAltNameMatcher, TlsCertificate, secret,
};
use weft_proto::message;
use weft_state::StateView;

use crate::set::Resource;

/// The name of the SDS secret with the proxy's certificate. The content differs between proxies.
pub const LEAF: &str = "leaf";
/// The name of the SDS secret with the root certificates.
pub const ROOTS: &str = "roots";
/// The name of the SDS secret with the root certificates of all trust domains that may call an exported service.
pub(super) const CALLERS: &str = "roots-of-callers";

/// The same for one of the services of a terminating gateway.
pub(super) fn of_linked_callers(service: &ServiceName) -> String {
    format!("{CALLERS}:{service}")
}

/// The name of the SDS secret with the root certificates of a cluster peer.
pub(super) fn of_peer(peer: &str) -> String {
    format!("roots-of-peer:{peer}")
}

/// The SDS secret with a proxy's certificate and its private key.
#[must_use]
pub fn leaf(leaf: &Leaf) -> Resource {
    let certificate = message!(TlsCertificate {
        certificate_chain: Some(inline(&leaf.cert_pem)),
        private_key: Some(inline(&leaf.private_key_pem.0)),
    });
    Resource::of(&message!(Secret { name: LEAF.to_owned(), r#type: Some(secret::Type::TlsCertificate(certificate)) }))
}

/// The SDS secret with the root certificates in PEM.
#[must_use]
pub fn roots(pem: &str) -> Resource {
    validation(ROOTS.to_owned(), trusting(pem))
}

/// An SDS secret with the root certificates and the only names that they may vouch for.
pub(super) fn roots_for(name: String, pem: &str, names: Vec<SubjectAltNameMatcher>) -> Resource {
    validation(name, message!(CertificateValidationContext { match_typed_subject_alt_names: names, ..trusting(pem) }))
}

/// The SDS secret with the root certificates of cluster peers, or without a `bundle` with those of this mesh alone.
/// `revoked` returns the lines that follow the roots of a trust domain, for the name of its peer and the domain.
pub(super) fn trust_bundle(
    view: &StateView<'_>,
    bundle: Option<&TrustBundle>,
    own: &Trust,
    revoked: &dyn Fn(Option<&str>, &str) -> String,
) -> Option<Resource> {
    let completed = |peer: Option<&str>, mut trust: Trust| {
        trust.roots_pem += &revoked(peer, &trust.domain);
        trust
    };
    let alias = view.trust_domains().and_then(|domains| domains.alias);
    let callers = |service: &ServiceName| {
        let mut bundles = vec![completed(None, own.clone())];
        bundles.extend(alias.map(|alias| completed(None, Trust { domain: alias.to_owned(), ..own.clone() })));
        for (peer, trust) in trust::importers(view, service, &own.domain) {
            bundles.push(completed(Some(&peer), trust));
        }
        by_trust_domain(bundles.iter())
    };

    Some(match bundle {
        None => {
            let revoked_in_alias = alias.map(|alias| revoked(None, alias)).unwrap_or_default();
            roots(&(completed(None, own.clone()).roots_pem + &revoked_in_alias))
        }
        Some(TrustBundle::Peer(name)) => {
            let trust = completed(Some(name), Trust::of_peer(&*view.peer(name)?));
            validation(of_peer(name), trusting(&trust.roots_pem))
        }
        Some(TrustBundle::Callers(service)) => validation(CALLERS.to_owned(), callers(service)),
        Some(TrustBundle::LinkedCallers(service)) => validation(of_linked_callers(service), callers(service)),
    })
}

fn trusting(pem: &str) -> CertificateValidationContext {
    message!(CertificateValidationContext { trusted_ca: Some(inline(pem)) })
}

/// Verifies a certificate with the roots of the trust domain in its SPIFFE ID, and with no others.
fn by_trust_domain<'a>(bundles: impl Iterator<Item = &'a Trust>) -> CertificateValidationContext {
    let domain = |trust: &Trust| {
        message!(TrustDomain { name: trust.domain.clone(), trust_bundle: Some(inline(&trust.roots_pem)) })
    };
    let config =
        message!(SpiffeCertValidatorConfig { trust_domains: bundles.map(domain).collect(), trust_bundles: None });
    let validator = message!(TypedExtensionConfig {
        name: "envoy.tls.cert_validator.spiffe".to_owned(),
        typed_config: Some(any(&config)),
    });
    message!(CertificateValidationContext { custom_validator_config: Some(validator) })
}

fn validation(name: String, context: CertificateValidationContext) -> Resource {
    Resource::of(&message!(Secret { name, r#type: Some(secret::Type::ValidationContext(context)) }))
}

fn inline(text: &str) -> DataSource {
    message!(DataSource { specifier: Some(data_source::Specifier::InlineString(text.to_owned())) })
}
