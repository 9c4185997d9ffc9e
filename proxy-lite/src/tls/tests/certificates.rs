//! The certificates and secrets that cannot be used.

use rcgen::{CertificateParams, KeyPair, KeyUsagePurpose, SanType};
use weft_proto::any;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::{DataSource, TypedExtensionConfig};
use weft_proto::envoy::extension::tls::{CertificateValidationContext, Secret, SpiffeCertValidatorConfig, secret};
use weft_proto::message;

use crate::tls::{Fitness, Leaf, Peer, SecretContent};

fn leaf(params: &CertificateParams) -> Leaf {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    Leaf::from_pem(params.self_signed(&key).unwrap().pem().as_bytes(), key.serialize_pem().as_bytes()).unwrap()
}

#[test]
fn a_peer_has_a_spiffe_id_as_its_only_uri() {
    let read = |uris: &[&str]| {
        let mut params = CertificateParams::default();
        params.subject_alt_names.extend(uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())));
        Peer::read(&leaf(&params).chain)
    };
    assert_eq!(read(&["spiffe://t/web"]).unwrap().id, "spiffe://t/web");

    for uri in ["https://t/web", "spiffe://t/a b", "spiffe://t/web\n"] {
        assert_eq!(read(&[uri]).unwrap_err(), format!("the URI {uri:?} of the certificate is not a SPIFFE id"));
    }
    for uris in [&[][..], &["spiffe://t/web", "spiffe://t/db"]] {
        assert_eq!(read(uris).unwrap_err(), "the certificate needs exactly one URI");
    }
}

#[test]
fn a_certificate_whose_key_may_not_sign_is_unfit() {
    for (usage, flaw) in [
        (KeyUsagePurpose::DigitalSignature, None),
        (KeyUsagePurpose::KeyEncipherment, Some("the certificate's key usage lacks digitalSignature")),
    ] {
        let mut params = CertificateParams::new(["api".to_owned()]).unwrap();
        params.key_usages.push(usage);
        assert_eq!(Fitness::of(&leaf(&params), true).flaw(1_800_000_000).as_deref(), flaw);
    }
}

#[test]
fn an_incomplete_secret_is_rejected() {
    let pem = rcgen::generate_simple_self_signed(["api".to_owned()]).unwrap().cert.pem().into_bytes();
    assert_eq!(Leaf::from_pem(&pem, &pem).unwrap_err(), "expected a private key in PEM, found none that is complete");

    let trusting = |specifier| {
        let trusted_ca = Some(message!(DataSource { specifier: Some(specifier) }));
        secret::Type::ValidationContext(message!(CertificateValidationContext { trusted_ca }))
    };
    let validator = message!(TypedExtensionConfig {
        name: String::new(),
        typed_config: Some(any(&SpiffeCertValidatorConfig::default())),
    });
    let no_domains = message!(CertificateValidationContext { custom_validator_config: Some(validator) });

    for (content, fault) in [
        (trusting(Specifier::InlineBytes(pem)), None),
        (trusting(Specifier::InlineString("text".to_owned())), Some("expected a certificate in PEM, found none")),
        (
            trusting(Specifier::EnvironmentVariable("CA".to_owned())),
            Some("a certificate or key has to be inline in the secret"),
        ),
        (secret::Type::ValidationContext(no_domains), Some("the certificate validator has no trust domain")),
        (secret::Type::GenericSecret(Default::default()), Some("a secret of this type is not supported")),
    ] {
        let secret = message!(Secret { name: "roots".to_owned(), r#type: Some(content) });
        assert_eq!(SecretContent::read(&secret).err().as_deref(), fault);
    }
}
