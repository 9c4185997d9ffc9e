//! The filter that asks a service about each request. Its settings are a resource of their own. While no service is
//! asked, an RBAC filter in its place allows all requests.

use weft_mesh::plan::{AuthorizationService, Authorizer};
use weft_mesh::text::Text;
use weft_model::config_entry::ExtensionHeader;
use weft_proto::envoy::core::http_uri::HttpUpstreamType;
use weft_proto::envoy::core::{ApiVersion, GrpcService, HeaderValue, HttpUri, TypedExtensionConfig};
use weft_proto::envoy::filter::http::ext_authz::ext_authz::Services;
use weft_proto::envoy::filter::http::ext_authz::{
    AuthorizationRequest, AuthorizationResponse, BufferSettings, ExtAuthz, HttpService,
};
use weft_proto::envoy::filter::http::rbac::Rbac;
use weft_proto::envoy::filter::network;
use weft_proto::envoy::kind::HttpStatus;
use weft_proto::envoy::matcher::{ListStringMatcher, RegexMatcher};
use weft_proto::envoy::mutation_rules::HeaderMutationRules;
use weft_proto::message;
use weft_proto::{Any, Name, any};

use super::{FilterSettings, Listener};
use crate::resources::common::{boolean, grpc_service_at, matching, millis, string_matcher};
use crate::set::Resource;

pub(in crate::resources) const NAME: &str = "envoy.filters.http.ext_authz";
pub(super) const NETWORK: &str = "envoy.filters.network.ext_authz";
const GRPC_STATUS: &str = "grpc-status";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Inbound(spec) if spec.has_authorizer)
        .then(|| FilterSettings::Separate { type_urls: vec![ExtAuthz::type_url(), Rbac::type_url()] })
}

/// The settings of the filter.
pub(in crate::resources) fn settings(authorizer: &Authorizer) -> Resource {
    let config = authorizer.0.as_ref().map_or_else(|| any(&Rbac::default()), of_requests);
    Resource::of(&message!(TypedExtensionConfig { name: NAME.to_owned(), typed_config: Some(config) }))
}

/// The HTTP filter that asks an authorization service about each request.
pub(super) fn of_requests(service: &AuthorizationService) -> Any {
    // By default, an HTTP service gets few headers. One that looks at another header would allow every request.
    let sent =
        list(&service.headers.sent).unwrap_or_else(|| message!(ListStringMatcher { patterns: vec![matching(".*")] }));
    let services =
        if service.is_grpc { Services::GrpcService(grpc(service)) } else { Services::HttpService(http(service)) };

    any(&message!(ExtAuthz {
        services: Some(services),
        transport_api_version: ApiVersion::V3.into(),
        failure_mode_allow: service.fails_open,
        status_on_error: Some(message!(HttpStatus { code: service.error_status.into() })),
        allowed_headers: (!service.is_grpc).then_some(sent),
        decoder_header_mutation_rules: rejects_grpc_errors(service).then(without_grpc_status),
        with_request_body: service.body.map(|body| message!(BufferSettings {
            max_request_bytes: body.max_request_bytes,
            allow_partial_message: body.allow_partial_message,
            pack_as_bytes: body.pack_as_bytes,
        })),
        include_peer_certificate: service.sends_certificate,
        metadata_context_namespaces: service.metadata_namespaces.clone(),
        bootstrap_metadata_labels_key: service.labels_key.clone(),
        stat_prefix: service.stat_prefix.clone(),
    }))
}

/// If an HTTP check has the content type of gRPC, a proxy on its way reports an error with status 200, which Envoy takes
/// for an approval. Listing `grpc-status` as both copied and forbidden makes Envoy reject such a response.
const fn rejects_grpc_errors(service: &AuthorizationService) -> bool {
    !service.is_grpc && !service.fails_open
}

fn without_grpc_status() -> HeaderMutationRules {
    message!(HeaderMutationRules {
        allow_all_routing: Some(boolean(true)),
        allow_envoy: Some(boolean(true)),
        disallow_expression: Some(message!(RegexMatcher { regex: GRPC_STATUS.to_owned() })),
        disallow_is_error: Some(boolean(true)),
    })
}

/// The network filter, which asks a gRPC service about each connection.
pub(super) fn of_connections(service: &AuthorizationService) -> Any {
    any(&message!(network::ext_authz::ExtAuthz {
        stat_prefix: if service.stat_prefix.is_empty() { "connections" } else { &service.stat_prefix }.to_owned(),
        grpc_service: Some(grpc(service)),
        transport_api_version: ApiVersion::V3.into(),
        failure_mode_allow: service.fails_open,
        include_peer_certificate: service.sends_certificate,
        metadata_context_namespaces: service.metadata_namespaces.clone(),
        bootstrap_metadata_labels_key: service.labels_key.clone(),
    }))
}

fn grpc(service: &AuthorizationService) -> GrpcService {
    message!(GrpcService {
        timeout: Some(millis(service.timeout_ms)),
        initial_metadata: added_headers(service),
        ..grpc_service_at(service.cluster.clone(), service.host.clone())
    })
}

fn http(service: &AuthorizationService) -> HttpService {
    let request = message!(AuthorizationRequest { headers_to_add: added_headers(service) });
    let mut replacing = list(&service.headers.replacing);
    if rejects_grpc_errors(service) {
        replacing.get_or_insert_default().patterns.push(matching(GRPC_STATUS));
    }

    let response = message!(AuthorizationResponse {
        allowed_upstream_headers: replacing,
        allowed_upstream_headers_to_append: list(&service.headers.appended),
        allowed_client_headers: list(&service.headers.of_refusal),
        allowed_client_headers_on_success: list(&service.headers.of_approval),
        dynamic_metadata_from_headers: list(&service.headers.as_metadata),
    });
    message!(HttpService {
        server_uri: Some(message!(HttpUri {
            uri: format!("http://{}", service.host),
            timeout: Some(millis(service.timeout_ms)),
            http_upstream_type: Some(HttpUpstreamType::Cluster(service.cluster.clone())),
        })),
        path_prefix: service.path_prefix.clone(),
        authorization_request: Some(request).filter(|request| !request.headers_to_add.is_empty()),
        authorization_response: Some(response).filter(|response| *response != AuthorizationResponse::default()),
    })
}

fn added_headers(service: &AuthorizationService) -> Vec<HeaderValue> {
    let header = |ExtensionHeader { key, value }: &ExtensionHeader| {
        message!(HeaderValue { key: key.to_ascii_lowercase(), value: value.clone() })
    };
    service.added_headers.iter().map(header).collect()
}

fn list(names: &[Text]) -> Option<ListStringMatcher> {
    (!names.is_empty()).then(|| message!(ListStringMatcher { patterns: names.iter().map(string_matcher).collect() }))
}
