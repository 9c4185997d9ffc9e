//! Envoy transport sockets for mutual TLS, with the certificate and the roots from SDS secrets.

use std::collections::BTreeSet;
use std::net::IpAddr;

use weft_mesh::authz::Authorization;
use weft_mesh::plan::{Cluster, EdgeTls, Inbound, LeafRequest, Origination, PathSupport, SecretRef, TlsBackendCluster};
use weft_mesh::settings::{TlsRules, TlsVersion};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::Target;
use weft_names::{Domains, spiffe};
use weft_proto::any;
use weft_proto::envoy::core::{
    ApiConfigSource, ApiVersion, ConfigSource, DataSource, TransportSocket, api_config_source, config_source,
    data_source, transport_socket,
};
use weft_proto::envoy::extension::tls::certificate_validation_context::TrustChainVerification;
use weft_proto::envoy::extension::tls::common_tls_context::{
    CombinedCertificateValidationContext, ValidationContextType,
};
use weft_proto::envoy::extension::tls::tls_parameters::TlsProtocol;
use weft_proto::envoy::extension::tls::{
    CertificateValidationContext, CommonTlsContext, DownstreamTlsContext, SdsSecretConfig, SubjectAltNameMatcher,
    TlsParameters, UpstreamTlsContext, downstream_tls_context, subject_alt_name_matcher,
};
use weft_proto::envoy::matcher::StringMatcher;
use weft_proto::message;

use super::common::{ads, boolean, exact, grpc_service, matching, millis, uint};
use super::secret::{CALLERS, LEAF, ROOTS, of_linked_callers, of_peer};

/// The TLS transport socket of a public listener. Clients need a certificate with a SPIFFE ID that the
/// authorization admits.
pub(super) fn downstream(rules: &TlsRules, inbound: &Inbound, authorization: &Authorization) -> TransportSocket {
    let roots = match &inbound.linked {
        Some(linked) if linked.is_for_peer => of_linked_callers(&inbound.service),
        None if !authorization.peer_domains.is_empty() => CALLERS.to_owned(),
        Some(_) | None => ROOTS.to_owned(),
    };
    downstream_with(rules, inbound, callers(inbound, authorization), &roots)
}

/// The SPIFFE IDs that may connect. The list is never empty, because Envoy would then accept all.
pub(super) fn callers(inbound: &Inbound, authorization: &Authorization) -> Vec<SubjectAltNameMatcher> {
    authorization.callers(inbound.protocol).iter().map(|pattern| uri(matching(pattern))).collect()
}

/// The mutual TLS transport socket of a public listener. `roots` names the SDS secret with the trusted CAs. The socket
/// accepts the identities in `callers`, and any that this secret lists.
pub(super) fn downstream_with(
    rules: &TlsRules,
    inbound: &Inbound,
    callers: Vec<SubjectAltNameMatcher>,
    roots: &str,
) -> TransportSocket {
    // A uniform listener has the same options for all HTTP protocols.
    let alpn: &[&str] = match (inbound.protocol, inbound.form.is_uniform()) {
        (Protocol::Tcp, _) => &[],
        // The built-in proxy offers both protocols for an `http` service, and gets the first one: Envoy resets the HTTP/2
        // stream of an invalid request, which looks like a failure, but answers it over HTTP/1.1.
        (Protocol::Http | Protocol::Http2 | Protocol::Grpc, true) => &["http/1.1", "h2"],
        (Protocol::Http, false) => &["http/1.1"],
        (Protocol::Http2 | Protocol::Grpc, false) => &["h2", "http/1.1"],
    };

    // A terminating gateway presents the certificate of the linked service instead of its own.
    let mut common = common(rules, alpn, callers, roots);
    if inbound.linked.is_some() {
        common.tls_certificate_sds_secret_configs =
            vec![secret(&LeafRequest::Linked(inbound.service.clone()).secret())];
    }

    let context = message!(DownstreamTlsContext {
        common_tls_context: Some(common),
        require_client_certificate: Some(boolean(true)),
        // Disable TLS session resumption: a resumed session would still be accepted after its certificate or root has
        // expired.
        disable_stateful_session_resumption: true,
        session_ticket_keys_type: Some(
            downstream_tls_context::SessionTicketKeysType::DisableStatelessSessionResumption(true),
        ),
    });
    socket(any(&context))
}

/// The TLS transport socket for connections to an upstream service. The server needs a certificate with the SPIFFE ID
/// of that service.
pub(super) fn upstream(rules: &TlsRules, protocol: Protocol, sni: &str, identities: &[String]) -> TransportSocket {
    socket(any(&verifying(rules, protocol, sni, identities, ROOTS)))
}

/// The same for the target of a cluster. The certificate of a peer's service must come from that peer.
pub(super) fn to_target(rules: &TlsRules, spec: &Cluster, domains: Domains<'_>) -> TransportSocket {
    let target = &spec.id.target;
    let context = if let Some(service) = &spec.peer {
        verifying(
            rules,
            spec.protocol,
            &service.server_name,
            std::slice::from_ref(&service.spiffe_id),
            &of_peer(&target.peer),
        )
    } else {
        verifying(rules, spec.protocol, &target.sni(domains.current), &identities(target, domains), ROOTS)
    };
    socket(any(&message!(UpstreamTlsContext { auto_host_sni: spec.paths == PathSupport::HostNames, ..context })))
}

/// The SPIFFE IDs that a target in this mesh may present.
pub(super) fn identities(target: &Target, domains: Domains<'_>) -> Vec<String> {
    domains
        .iter()
        .map(|domain| spiffe::service_id(target.service.as_str(), target.datacenter.as_str(), domain))
        .collect()
}

fn verifying(
    rules: &TlsRules,
    protocol: Protocol,
    sni: &str,
    identities: &[String],
    roots: &str,
) -> UpstreamTlsContext {
    let alpn: &[&str] = match protocol {
        Protocol::Tcp => &[],
        Protocol::Http => &["http/1.1"],
        Protocol::Http2 | Protocol::Grpc => &["h2"],
    };
    message!(UpstreamTlsContext {
        common_tls_context: Some(common(rules, alpn, identities.iter().map(|id| uri(exact(id))).collect(), roots)),
        sni: weft_names::server_name::for_tls(sni),
    })
}

/// The TLS transport socket of a gateway's listener for clients outside the mesh.
pub(super) fn edge(spec: &EdgeTls, is_http: bool) -> TransportSocket {
    let verifies = !spec.client_roots.is_empty();
    let clients = message!(CertificateValidationContext {
        max_verify_depth: spec.verify_depth.map(uint),
        ..trusting(&spec.client_roots, Vec::new())
    });
    let common = message!(CommonTlsContext {
        tls_params: Some(parameters(&spec.rules)),
        tls_certificate_sds_secret_configs: spec.certificates.iter().map(referenced).collect(),
        validation_context_type: verifies.then_some(ValidationContextType::ValidationContext(clients)),
        alpn_protocols: if is_http { vec!["h2".to_owned(), "http/1.1".to_owned()] } else { Vec::new() },
    });
    socket(any(&message!(DownstreamTlsContext {
        common_tls_context: Some(common),
        require_client_certificate: verifies.then(|| boolean(true)),
        // A resumed session would be accepted after the client's certificate has expired.
        disable_stateful_session_resumption: verifies,
        session_ticket_keys_type: verifies
            .then_some(downstream_tls_context::SessionTicketKeysType::DisableStatelessSessionResumption(true)),
    })))
}

/// The TLS transport socket from an API gateway to an application.
pub(super) fn to_backend(spec: &TlsBackendCluster) -> TransportSocket {
    use subject_alt_name_matcher::SanType;
    let matcher = |name: &String| {
        message!(SubjectAltNameMatcher {
            san_type: if name.contains(':') { SanType::Uri } else { SanType::Dns }.into(),
            ..uri(exact(name))
        })
    };
    let validation = if spec.roots.is_empty() {
        ValidationContextType::ValidationContext(message!(CertificateValidationContext {
            trust_chain_verification: TrustChainVerification::AcceptUntrusted.into(),
        }))
    } else {
        ValidationContextType::ValidationContext(trusting(&spec.roots, spec.names.iter().map(matcher).collect()))
    };

    let common = message!(CommonTlsContext {
        tls_params: Some(parameters(&TlsRules { min: TlsVersion::V1_2, ..TlsRules::default() })),
        alpn_protocols: vec![if spec.cluster.protocol == Protocol::Http { "http/1.1" } else { "h2" }.to_owned()],
        validation_context_type: Some(validation),
    });
    let sni = spec.server_name.clone();
    socket(any(&message!(UpstreamTlsContext { common_tls_context: Some(common), sni })))
}

/// Accepts the certificates of these CAs that have one of the names, or without `names` all of them.
fn trusting(pem: &str, names: Vec<SubjectAltNameMatcher>) -> CertificateValidationContext {
    // Envoy cannot read indented PEM, which a heredoc often has.
    let specifier =
        Some(data_source::Specifier::InlineString(pem.lines().flat_map(|line| [line.trim(), "\n"]).collect()));
    message!(CertificateValidationContext {
        trusted_ca: Some(message!(DataSource { specifier })),
        match_typed_subject_alt_names: names,
    })
}

/// The TLS transport socket from a terminating gateway to a service, whose certificate must have one of `names` unless
/// `accepts_any_name` is set.
pub(super) fn origination(spec: &Origination, protocol: Protocol, names: &BTreeSet<String>) -> TransportSocket {
    use subject_alt_name_matcher::SanType;

    let is_ip = |name: &String| name.parse::<IpAddr>().is_ok();
    let matcher = |name: &String| {
        message!(SubjectAltNameMatcher {
            san_type: if is_ip(name) { SanType::IpAddress } else { SanType::Dns }.into(),
            matcher: Some(exact(name)),
        })
    };
    let accepted_names = if spec.accepts_any_name { Vec::new() } else { names.iter().map(matcher).collect() };
    let validation = message!(CombinedCertificateValidationContext {
        default_validation_context: Some(message!(CertificateValidationContext {
            match_typed_subject_alt_names: accepted_names,
        })),
        validation_context_sds_secret_config: Some(secret(&spec.roots)),
    });

    let is_http2 = matches!(protocol, Protocol::Http2 | Protocol::Grpc);
    let common = message!(CommonTlsContext {
        tls_params: Some(parameters(&TlsRules { min: TlsVersion::V1_2, ..TlsRules::default() })),
        tls_certificate_sds_secret_configs: spec.certificate.iter().map(|name| secret(name)).collect(),
        alpn_protocols: is_http2.then(|| "h2".to_owned()).into_iter().collect(),
        validation_context_type: Some(ValidationContextType::CombinedValidationContext(validation)),
    });

    // A single host name is also the server name (SNI).
    let only = names.first().filter(|name| names.len() == 1 && !is_ip(name));
    socket(any(&message!(UpstreamTlsContext {
        common_tls_context: Some(common),
        sni: only.cloned().unwrap_or_default(),
        // With several host names, Envoy sends each endpoint's host name as the SNI.
        auto_host_sni: only.is_none() && !names.iter().any(is_ip),
    })))
}

/// A secret from the agent, or from the SDS server of the user.
fn referenced(reference: &SecretRef) -> SdsSecretConfig {
    let Some(cluster) = &reference.server else { return secret(&reference.name) };
    let server = message!(ApiConfigSource {
        api_type: api_config_source::ApiType::Grpc.into(),
        transport_api_version: ApiVersion::V3.into(),
        grpc_services: vec![grpc_service(cluster.clone())],
    });
    let source = message!(ConfigSource {
        config_source_specifier: Some(config_source::ConfigSourceSpecifier::ApiConfigSource(server)),
        resource_api_version: ApiVersion::V3.into(),
        // Envoy starts its other listeners after this time; this one refuses connections until it has the secret.
        initial_fetch_timeout: Some(millis(5000)),
    });
    message!(SdsSecretConfig { name: reference.name.clone(), sds_config: Some(source) })
}

fn uri(matcher: StringMatcher) -> SubjectAltNameMatcher {
    message!(SubjectAltNameMatcher { san_type: subject_alt_name_matcher::SanType::Uri.into(), matcher: Some(matcher) })
}

fn common(rules: &TlsRules, alpn: &[&str], peers: Vec<SubjectAltNameMatcher>, roots: &str) -> CommonTlsContext {
    let validation = message!(CombinedCertificateValidationContext {
        default_validation_context: Some(message!(CertificateValidationContext {
            match_typed_subject_alt_names: peers,
        })),
        validation_context_sds_secret_config: Some(secret(roots)),
    });
    message!(CommonTlsContext {
        tls_params: Some(parameters(rules)),
        tls_certificate_sds_secret_configs: vec![secret(LEAF)],
        alpn_protocols: alpn.iter().map(|name| (*name).to_owned()).collect(),
        validation_context_type: Some(ValidationContextType::CombinedValidationContext(validation)),
    })
}

fn secret(name: &str) -> SdsSecretConfig {
    message!(SdsSecretConfig { name: name.to_owned(), sds_config: Some(ads()) })
}

fn parameters(rules: &TlsRules) -> TlsParameters {
    message!(TlsParameters {
        tls_minimum_protocol_version: version(rules.min).into(),
        tls_maximum_protocol_version: version(rules.max).into(),
        cipher_suites: rules.ciphers.iter().map(|name| (*name).to_owned()).collect(),
    })
}

fn version(version: TlsVersion) -> TlsProtocol {
    match version {
        TlsVersion::V1_2 => TlsProtocol::TlSv12,
        TlsVersion::V1_3 => TlsProtocol::TlSv13,
    }
}

pub(super) fn socket(context: weft_proto::Any) -> TransportSocket {
    message!(TransportSocket {
        name: "envoy.transport_sockets.tls".to_owned(),
        config_type: Some(transport_socket::ConfigType::TypedConfig(context)),
    })
}
