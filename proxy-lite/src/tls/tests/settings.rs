//! The TLS contexts that are rejected because peers could not be verified as they demand.

use weft_proto::envoy::core::config_source::ConfigSourceSpecifier;
use weft_proto::envoy::core::transport_socket::ConfigType;
use weft_proto::envoy::core::{ConfigSource, TransportSocket};
use weft_proto::envoy::extension::tls::common_tls_context::{
    CombinedCertificateValidationContext, ValidationContextType,
};
use weft_proto::envoy::extension::tls::subject_alt_name_matcher::SanType;
use weft_proto::envoy::extension::tls::{
    CertificateValidationContext, CommonTlsContext, DownstreamTlsContext, SdsSecretConfig, SubjectAltNameMatcher,
    UpstreamTlsContext,
};
use weft_proto::google::protobuf::BoolValue;
use weft_proto::message;
use weft_proto::{Any, any};

use crate::filter::tests::support::exact;
use crate::tls::{OWN_LEAF, TlsSettings};

fn secret(name: &str) -> SdsSecretConfig {
    let source =
        message!(ConfigSource { config_source_specifier: Some(ConfigSourceSpecifier::Ads(Default::default())) });
    message!(SdsSecretConfig { name: name.to_owned(), sds_config: Some(source) })
}

/// Verifies peers with the secret `roots`, and expects a name of one of these types.
fn verifying(types: &[SanType]) -> Option<ValidationContextType> {
    let names = types
        .iter()
        .map(|kind| message!(SubjectAltNameMatcher { san_type: (*kind).into(), matcher: Some(exact("api")) }));
    let context = message!(CertificateValidationContext { match_typed_subject_alt_names: names.collect() });
    Some(ValidationContextType::CombinedValidationContext(message!(CombinedCertificateValidationContext {
        default_validation_context: Some(context),
        validation_context_sds_secret_config: Some(secret("roots")),
    })))
}

fn common(certificate: &str, validation_context_type: Option<ValidationContextType>) -> Option<CommonTlsContext> {
    Some(message!(CommonTlsContext {
        tls_certificate_sds_secret_configs: vec![secret(certificate)],
        validation_context_type,
    }))
}

fn socket(context: Any) -> TransportSocket {
    message!(TransportSocket { name: "tls".to_owned(), config_type: Some(ConfigType::TypedConfig(context)) })
}

#[test]
fn a_listener_verifies_all_its_clients_or_outside_the_mesh_none() {
    let all_or_none = Some("clients need either no certificate, or any certificate of trusted_ca");
    for (certificate, validation, value, fault) in [
        (OWN_LEAF, verifying(&[]), true, None),
        (OWN_LEAF, verifying(&[]), false, Some("a TLS listener needs require_client_certificate")),
        (OWN_LEAF, None, true, Some("the TLS context needs a combined_validation_context")),
        ("site", None, false, None),
        ("site", verifying(&[]), true, None),
        ("site", None, true, all_or_none),
        ("site", verifying(&[]), false, all_or_none),
        ("site", verifying(&[SanType::Dns]), true, all_or_none),
    ] {
        let context = message!(DownstreamTlsContext {
            common_tls_context: common(certificate, validation),
            require_client_certificate: Some(message!(BoolValue { value })),
        });
        assert_eq!(TlsSettings::downstream(Some(&socket(any(&context)))).err().as_deref(), fault);
    }
}

#[test]
fn a_cluster_always_verifies_its_endpoints() {
    let only_secret = Some(ValidationContextType::ValidationContextSdsSecretConfig(secret("roots")));
    let wrong_name = Some("a subject name has to be an exact host name, IP address or URI");
    for (certificate, validation, fault) in [
        (OWN_LEAF, verifying(&[SanType::Uri]), None),
        (OWN_LEAF, verifying(&[SanType::Dns]), Some("peers can only be matched by URI, their SPIFFE id")),
        ("site", verifying(&[SanType::Dns, SanType::Uri]), None),
        ("site", verifying(&[SanType::Email]), wrong_name),
        ("site", verifying(&[SanType::IpAddress]), wrong_name),
        ("site", None, Some("the TLS context needs a validation_context")),
        ("site", only_secret, Some("this type of validation context is not supported")),
    ] {
        let context = message!(UpstreamTlsContext { common_tls_context: common(certificate, validation) });
        assert_eq!(TlsSettings::upstream(Some(&socket(any(&context)))).err().as_deref(), fault);
    }

    let fault = TlsSettings::upstream(Some(&TransportSocket::default())).err().unwrap();
    assert_eq!(fault, "the transport socket has no typed_config");
}
