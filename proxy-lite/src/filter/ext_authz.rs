//! The service that decides about requests, with the semantics of Envoy's filter `ext_authz`.

use std::time::Duration;

use weft_proto::envoy::core::grpc_service::TargetSpecifier;
use weft_proto::envoy::core::http_uri::HttpUpstreamType;
use weft_proto::envoy::core::{GrpcService, HeaderValue};
use weft_proto::envoy::filter::http::ext_authz::ext_authz::Services;
use weft_proto::envoy::filter::http::ext_authz::{ExtAuthz, HttpService};
use weft_proto::envoy::filter::network::ext_authz::ExtAuthz as NetworkExtAuthz;
use weft_proto::envoy::matcher::ListStringMatcher;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};
use crate::matcher::TextMatcher;

/// The default timeout of Envoy.
const TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(crate) struct AuthorizationService {
    pub(crate) cluster: String,
    /// Whether the service is called with gRPC, and not with HTTP.
    pub(crate) is_grpc: bool,
    /// The host of the calls to a gRPC service.
    pub(crate) authority: String,
    pub(crate) timeout: Duration,
    /// Whether requests are allowed while the service does not respond.
    pub(crate) fails_open: bool,
    /// The status of the reply while the service does not respond.
    pub(crate) error_status: u16,
    /// Whether a gRPC service gets the certificate of the caller.
    pub(crate) sends_certificate: bool,
    /// The names and values of headers that each check has.
    pub(crate) added: Vec<(String, String)>,
    /// The text before the path of an HTTP check.
    pub(crate) path_prefix: String,
    /// The headers of a request that an HTTP service gets besides `host` and `authorization`.
    pub(crate) sent: HeaderNames,
    /// The headers of an HTTP response that replace those of the request.
    pub(crate) replacing: HeaderNames,
    /// The headers of an HTTP response that are added to those of the request.
    pub(crate) appended: HeaderNames,
    /// The headers of a refusal that the client gets; `None`: all.
    pub(crate) of_refusal: Option<HeaderNames>,
    /// The headers of an approval that the client gets with the response.
    pub(crate) of_approval: HeaderNames,
    /// The HTTP check of a gateway's route, which replaces the fields about paths and headers.
    pub(crate) of_route: Option<super::RouteCheck>,
}

/// Matches for the names of headers.
#[derive(Debug, Default)]
pub(crate) struct HeaderNames(Vec<TextMatcher>);

impl HeaderNames {
    fn read(wire: Option<&ListStringMatcher>) -> Result<Self, Fault> {
        let Some(list) = wire else { return Ok(Self::default()) };
        list.patterns.iter().map(TextMatcher::read).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        self.0.iter().any(|matcher| matcher.matches(name.as_bytes()))
    }
}

impl AuthorizationService {
    /// Converts Envoy's HTTP filter `ext_authz`, whose service speaks either gRPC or HTTP.
    pub(crate) fn read(wire: &ExtAuthz) -> Result<Self, Fault> {
        refuse!(
            wire,
            with_request_body,
            clear_route_cache,
            metadata_context_namespaces,
            typed_metadata_context_namespaces,
            route_metadata_context_namespaces,
            route_typed_metadata_context_namespaces,
            filter_enabled,
            filter_enabled_metadata,
            deny_at_disable,
            bootstrap_metadata_labels_key,
            include_tls_session,
            disallowed_headers,
            failure_mode_allow_header_add,
        );

        let service = match &wire.services {
            Some(Services::GrpcService(service)) => {
                refuse!(wire, allowed_headers);
                Self::of_grpc(service)?
            }
            Some(Services::HttpService(service)) => Self::of_http(service)?,
            Some(_) | None => return Err("the filter has no authorization service".to_owned()),
        };

        Ok(Self {
            fails_open: wire.failure_mode_allow,
            error_status: wire.status_on_error.and_then(|status| u16::try_from(status.code).ok()).unwrap_or(403),
            sends_certificate: wire.include_peer_certificate,
            sent: HeaderNames::read(wire.allowed_headers.as_ref())?,
            ..service
        })
    }

    /// Reads the network filter, which asks about each connection.
    pub(crate) fn of_connections(wire: &NetworkExtAuthz) -> Result<Self, Fault> {
        refuse!(wire, filter_enabled_metadata, bootstrap_metadata_labels_key, include_tls_session, shadow_mode);
        refuse!(wire, metadata_context_namespaces, typed_metadata_context_namespaces);
        let service = Self::of_grpc(wire.grpc_service.as_ref().ok_or("the filter has no authorization service")?)?;
        Ok(Self { fails_open: wire.failure_mode_allow, sends_certificate: wire.include_peer_certificate, ..service })
    }

    fn of_grpc(service: &GrpcService) -> Result<Self, Fault> {
        refuse!(service, retry_policy);
        let Some(TargetSpecifier::EnvoyGrpc(target)) = &service.target_specifier else {
            return Err("the authorization service needs envoy_grpc".to_owned());
        };
        Ok(Self {
            cluster: target.cluster_name.clone(),
            is_grpc: true,
            authority: if target.authority.is_empty() { &target.cluster_name } else { &target.authority }.clone(),
            timeout: service.timeout.map_or(TIMEOUT, duration),
            added: constants(&service.initial_metadata)?,
            ..Self::default()
        })
    }

    /// Reads the settings of an HTTP authorization service. Of the headers in its response, `replacing` and `appended`
    /// select those for the forwarded request, and `of_refusal` and `of_approval` those for the client.
    fn of_http(service: &HttpService) -> Result<Self, Fault> {
        refuse!(service, path_override, retry_policy);
        let uri = service.server_uri.as_ref().ok_or("the authorization service has no server_uri")?;
        let Some(HttpUpstreamType::Cluster(cluster)) = &uri.http_upstream_type else {
            return Err("the authorization service has no cluster".to_owned());
        };

        let request = service.authorization_request.clone().unwrap_or_default();
        refuse!(request, allowed_headers);
        // Nothing in this proxy reads the metadata of `dynamic_metadata_from_headers`.
        let response = service.authorization_response.clone().unwrap_or_default();
        let of_refusal = response.allowed_client_headers.as_ref().map(|names| HeaderNames::read(Some(names)));

        Ok(Self {
            cluster: cluster.clone(),
            timeout: uri.timeout.map_or(TIMEOUT, duration),
            added: constants(&request.headers_to_add)?,
            path_prefix: service.path_prefix.clone(),
            replacing: HeaderNames::read(response.allowed_upstream_headers.as_ref())?,
            appended: HeaderNames::read(response.allowed_upstream_headers_to_append.as_ref())?,
            of_refusal: of_refusal.transpose()?,
            of_approval: HeaderNames::read(response.allowed_client_headers_on_success.as_ref())?,
            ..Self::default()
        })
    }
}

fn constants(headers: &[HeaderValue]) -> Result<Vec<(String, String)>, Fault> {
    let read = |header: &HeaderValue| {
        if header.value.contains(['%', '\r', '\n']) {
            Err(format!("the header {} has no constant value", header.key))
        } else {
            Ok((header.key.clone(), header.value.clone()))
        }
    };
    headers.iter().map(read).collect()
}
