//! The TLS settings of a transport socket.

use std::sync::Arc;

use rustls::CipherSuite;
use weft_proto::envoy::core::{TransportSocket, transport_socket};
use weft_proto::envoy::extension::tls::common_tls_context::ValidationContextType;
use weft_proto::envoy::extension::tls::tls_parameters::TlsProtocol;
use weft_proto::envoy::extension::tls::{
    CommonTlsContext, DownstreamTlsContext, SdsSecretConfig, TlsParameters, UpstreamTlsContext,
    subject_alt_name_matcher::SanType,
};

use super::ExternalTls;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, unpack};
use crate::matcher::TextMatcher;

/// The cipher suites of TLS 1.3, which no setting restricts. The fastest one comes first; all are equally safe.
const TLS_13: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS13_AES_256_GCM_SHA384,
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
];

/// The supported cipher suites of TLS 1.2, with their names in Envoy.
const TLS_12: [(&str, CipherSuite); 6] = [
    ("ECDHE-ECDSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-ECDSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-RSA-AES128-GCM-SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-RSA-AES256-GCM-SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-RSA-CHACHA20-POLY1305", CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
];

/// The name of the secret with the certificate of the proxy's own service.
pub(crate) const OWN_LEAF: &str = "leaf";

/// The settings of mutual TLS within the mesh.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    /// The names of the SDS secrets with this proxy's certificate and with the trusted root certificates.
    pub(crate) leaf: String,
    pub(crate) roots: String,
    /// The peer has to have one of these SPIFFE ids.
    pub(crate) peers: Vec<TextMatcher>,
    /// The configured ALPN protocols, in order of preference.
    pub(crate) alpn: Vec<Vec<u8>>,
    /// The server name to send in the TLS handshake (SNI); empty for a listener.
    pub(crate) server_name: String,
    /// The allowed cipher suites, in order of preference. Each belongs to one version of TLS, so they also determine the
    /// allowed versions.
    pub(crate) suites: Vec<CipherSuite>,
}

/// The TLS of a listener or cluster: at most one of both kinds.
#[derive(Default)]
pub(crate) struct TlsSettings {
    pub(crate) mesh: Option<Transport>,
    pub(crate) external: Option<Arc<ExternalTls>>,
}

impl TlsSettings {
    /// Reads the TLS settings of a listener.
    pub(crate) fn downstream(socket: Option<&TransportSocket>) -> Result<Self, Fault> {
        let Some(socket) = socket else { return Ok(Self::default()) };
        let context: DownstreamTlsContext = unpack(config(socket)?)?;
        // This proxy resumes no TLS sessions of clients with a certificate.
        only!(
            context,
            reads [common_tls_context, require_client_certificate],
            ignores [disable_stateful_session_resumption, session_ticket_keys_type]
        );
        let verifies = context.require_client_certificate.is_some_and(|wanted| wanted.value);
        let common = context.common_tls_context.unwrap_or_default();
        if !is_of_mesh(&common) {
            return Ok(Self { mesh: None, external: Some(ExternalTls::of_listener(common, verifies)?.into()) });
        }
        if !verifies {
            return Err("a TLS listener needs require_client_certificate".to_owned());
        }
        Ok(Self { mesh: Some(Transport::read(common, String::new())?), external: None })
    }

    /// Reads the TLS settings of a cluster.
    pub(crate) fn upstream(socket: Option<&TransportSocket>) -> Result<Self, Fault> {
        let Some(socket) = socket else { return Ok(Self::default()) };
        let context: UpstreamTlsContext = unpack(config(socket)?)?;
        only!(context, reads [common_tls_context, sni, auto_host_sni]);
        let common = context.common_tls_context.unwrap_or_default();
        if is_of_mesh(&common) {
            refuse!(context, auto_host_sni);
            return Ok(Self { mesh: Some(Transport::read(common, context.sni)?), external: None });
        }
        let server_name = (!context.auto_host_sni).then_some(context.sni);
        Ok(Self { mesh: None, external: Some(ExternalTls::of_cluster(common, server_name)?.into()) })
    }
}

/// Whether the proxy presents the identity of a service: its own, or that of a terminating gateway's linked service.
fn is_of_mesh(common: &CommonTlsContext) -> bool {
    common.tls_certificate_sds_secret_configs.iter().any(|secret| secret.name.split(':').next() == Some(OWN_LEAF))
}

impl Transport {
    fn read(common: CommonTlsContext, server_name: String) -> Result<Self, Fault> {
        only!(common, reads [tls_params, tls_certificate_sds_secret_configs, validation_context_type, alpn_protocols]);
        let Some(ValidationContextType::CombinedValidationContext(validation)) = common.validation_context_type else {
            return Err("the TLS context needs a combined_validation_context".to_owned());
        };
        only!(validation, reads [default_validation_context, validation_context_sds_secret_config]);
        let peers = validation.default_validation_context.unwrap_or_default();
        only!(peers, reads[match_typed_subject_alt_names]);
        let ids = peers.match_typed_subject_alt_names.iter().map(|id| match &id.matcher {
            Some(text) if id.san_type == i32::from(SanType::Uri) => TextMatcher::read(text),
            Some(_) | None => Err("peers can only be matched by URI, their SPIFFE id".to_owned()),
        });
        Ok(Self {
            leaf: name(common.tls_certificate_sds_secret_configs.first())?,
            roots: name(validation.validation_context_sds_secret_config.as_ref())?,
            peers: ids.collect::<Result<_, _>>()?,
            alpn: common.alpn_protocols.into_iter().map(String::into_bytes).collect(),
            server_name,
            suites: suites(&common.tls_params.unwrap_or_default())?,
        })
    }
}

/// The cipher suites of the allowed versions of TLS.
pub(super) fn suites(wire: &TlsParameters) -> Result<Vec<CipherSuite>, Fault> {
    only!(wire, reads [tls_minimum_protocol_version, tls_maximum_protocol_version, cipher_suites]);
    let min = wire.tls_minimum_protocol_version;
    let max = wire.tls_maximum_protocol_version;
    let allows =
        |version: TlsProtocol| min <= version as i32 && (max == TlsProtocol::TlsAuto as i32 || version as i32 <= max);

    let mut suites = if allows(TlsProtocol::TlSv13) { TLS_13.to_vec() } else { Vec::new() };
    if allows(TlsProtocol::TlSv12) {
        match wire.cipher_suites.as_slice() {
            [] => suites.extend(TLS_12.map(|(_, suite)| suite)),
            names => {
                for name in names {
                    let Some((_, suite)) = TLS_12.iter().find(|(known, _)| *known == name.as_str()) else {
                        return Err(format!("the cipher suite {name} is not supported"));
                    };
                    suites.push(*suite);
                }
            }
        }
    }

    if suites.is_empty() {
        return Err("the TLS parameters allow neither TLS 1.2 nor TLS 1.3, the supported versions".to_owned());
    }
    Ok(suites)
}

fn config(socket: &TransportSocket) -> Result<&weft_proto::Any, Fault> {
    match &socket.config_type {
        Some(transport_socket::ConfigType::TypedConfig(config)) => Ok(config),
        Some(_) | None => Err("the transport socket has no typed_config".to_owned()),
    }
}

fn name(secret: Option<&SdsSecretConfig>) -> Result<String, Fault> {
    secret.map(|secret| secret.name.clone()).ok_or_else(|| "the TLS context refers to no secret".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use weft_proto::message;

    #[test]
    fn versions_and_names_select_the_cipher_suites() {
        use TlsProtocol::{TlSv11, TlSv12, TlSv13, TlsAuto};
        let read = |min: TlsProtocol, max: TlsProtocol, names: &[&str]| {
            suites(&message!(TlsParameters {
                tls_minimum_protocol_version: min.into(),
                tls_maximum_protocol_version: max.into(),
                cipher_suites: names.iter().map(|name| (*name).to_owned()).collect(),
            }))
        };
        let (name, suite) = TLS_12[1];
        assert_eq!(read(TlSv13, TlSv13, &[name]), Ok(TLS_13.to_vec()));
        assert_eq!(read(TlSv12, TlSv12, &[name]), Ok(vec![suite]));
        assert_eq!(read(TlSv12, TlSv13, &[name]), Ok([&TLS_13[..], &[suite]].concat()));
        assert_eq!(read(TlsAuto, TlsAuto, &[]).map(|all| all.len()), Ok(9));
        assert_eq!(read(TlSv12, TlSv12, &["AES128-SHA"]), Err("the cipher suite AES128-SHA is not supported".into()));
        assert!(read(TlSv11, TlSv11, &[]).is_err());
        let curves = message!(TlsParameters { ecdh_curves: vec!["P-384".to_owned()] });
        assert_eq!(suites(&curves), Err("ecdh_curves is not supported".to_owned()));
    }
}
