//! The arguments of the extension `builtin/ext-authz`, with Consul's field names.

use serde::Deserialize;

use super::envoy_extension::{Direction, ProxyType};
use super::extension_target::{ExtensionGrpcService, ExtensionHeader, ExtensionTarget};
use super::header_edits::header_fault;
use super::shared::validate_proxy_regex;
use crate::faults::Faults;

/// The statuses from 200 on that Envoy has a name for, as inclusive ranges. It rejects a filter with another one.
const STATUSES: [(u16, u16); 11] = [
    (200, 208),
    (226, 226),
    (300, 305),
    (307, 308),
    (400, 417),
    (421, 424),
    (426, 426),
    (428, 429),
    (431, 431),
    (500, 508),
    (510, 511),
];

/// The arguments of `builtin/ext-authz`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExtAuthzArguments {
    pub(super) proxy_type: ProxyType,
    pub(super) listener_type: Direction,
    insert_options: InsertOptions,
    pub(super) config: ExtAuthzConfig,
}

/// `InsertOptions`: the place of the filter among those of a listener.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct InsertOptions {
    location: String,
    filter_name: String,
}

/// `Config`: the service that decides, and what it is told. Exactly one of the two services is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExtAuthzConfig {
    pub grpc_service: Option<ExtensionGrpcService>,
    pub http_service: Option<ExtAuthzHttpService>,
    /// The status of requests while the service does not respond; `None`: 403.
    pub status_on_error: Option<u16>,
    pub include_peer_certificate: bool,
    pub with_request_body: Option<RequestBody>,
    pub metadata_context_namespaces: Vec<String>,
    pub bootstrap_metadata_labels_key: String,
    pub stat_prefix: String,
    /// A public listener has one route, so there is no other one to choose.
    clear_route_cache: bool,
    transport_api_version: String,
}

/// `HttpService`: a target that gets the head of each request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExtAuthzHttpService {
    pub target: ExtensionTarget,
    pub path_prefix: String,
    pub authorization_request: AuthorizationRequest,
    pub authorization_response: AuthorizationResponse,
}

/// The headers that an HTTP service gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthorizationRequest {
    /// Empty: all headers of the request.
    pub allowed_headers: Vec<NameMatch>,
    pub headers_to_add: Vec<ExtensionHeader>,
}

/// Where the headers of an HTTP service's response go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthorizationResponse {
    pub allowed_upstream_headers: Vec<NameMatch>,
    pub allowed_upstream_headers_to_append: Vec<NameMatch>,
    /// Empty: a refused caller gets all headers.
    pub allowed_client_headers: Vec<NameMatch>,
    pub allowed_client_headers_on_success: Vec<NameMatch>,
    pub dynamic_metadata_from_headers: Vec<NameMatch>,
}

/// A match for the names of headers. Exactly one of the texts is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NameMatch {
    pub exact: String,
    pub prefix: String,
    pub suffix: String,
    pub contains: String,
    pub safe_regex: String,
    /// The case of a header's name never matters.
    ignore_case: bool,
}

/// `WithRequestBody`: how much of a request's body the service gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestBody {
    pub max_request_bytes: u32,
    /// Whether a longer body is cut. Otherwise its request gets status 413.
    pub allow_partial_message: bool,
    pub pack_as_bytes: bool,
}

impl ExtAuthzArguments {
    pub(super) fn validate(&self, faults: &mut Faults) {
        if !self.insert_options.is_after_intentions() {
            let reason = "must leave the filter after the intentions and before the router: remove it";
            faults.add("Arguments.InsertOptions", reason);
        }
        if self.config.clear_route_cache && self.listener_type == Direction::Outbound {
            faults.add("Arguments.Config.ClearRouteCache", "is not supported for outbound listeners");
        }
        self.config.validate(faults);
    }
}

impl InsertOptions {
    fn is_after_intentions(&self) -> bool {
        let filter = self.filter_name.rsplit('.').next().unwrap_or_default();
        match self.location.as_str() {
            "" | "BeforeLast" => true,
            "BeforeFirstMatch" | "BeforeLastMatch" => matches!(filter, "router" | "tcp_proxy"),
            // In Consul's listeners, `header_to_metadata` follows the intentions.
            "AfterFirstMatch" | "AfterLastMatch" => matches!(filter, "rbac" | "header_to_metadata"),
            _ => false,
        }
    }
}

impl ExtAuthzConfig {
    /// The service that decides; `None` only if the settings are invalid.
    #[must_use]
    pub fn target(&self) -> Option<&ExtensionTarget> {
        let of_http = self.http_service.as_ref().map(|service| &service.target);
        self.grpc_service.as_ref().map(|service| &service.target).or(of_http)
    }

    fn validate(&self, faults: &mut Faults) {
        const CONFIG: &str = "Arguments.Config";
        let place = format!("{CONFIG}.{}", if self.grpc_service.is_some() { "GrpcService" } else { "HttpService" });
        let faults_before = faults.0.len();
        match (&self.grpc_service, &self.http_service) {
            (Some(service), None) => service.validate(&place, faults),
            (None, Some(service)) => service.validate(&place, faults),
            _ => faults.add(CONFIG, "must have either GrpcService or HttpService"),
        }

        // Where the target is matters only if the service is otherwise valid.
        let is_remote = |target: &ExtensionTarget| !target.uri.is_empty() && target.loopback().is_none();
        if faults.0.len() == faults_before && self.target().is_some_and(is_remote) {
            let reason = "must be on localhost, because the proxy calls it without TLS: use Target.Service for others";
            faults.add(format!("{place}.Target.URI"), reason);
        }

        let is_known = |status: &u16| STATUSES.iter().any(|(first, last)| (first..=last).contains(&status));
        if let Some(status) = self.status_on_error.filter(|status| !is_known(status)) {
            faults.add(format!("{CONFIG}.StatusOnError"), format!("must be a standard HTTP status, not {status}"));
        }
        if self.with_request_body.is_some_and(|body| body != RequestBody::default() && body.max_request_bytes == 0) {
            faults.add(format!("{CONFIG}.WithRequestBody.MaxRequestBytes"), "must be above 0");
        }
        if !["", "auto", "v3"].contains(&self.transport_api_version.to_ascii_lowercase().as_str()) {
            faults.add(format!("{CONFIG}.TransportApiVersion"), "must be \"V3\"");
        }
    }
}

impl ExtAuthzHttpService {
    fn validate(&self, place: &str, faults: &mut Faults) {
        self.target.validate(place, faults);

        let prefix = &self.path_prefix;
        let is_path = prefix.starts_with('/') && prefix.bytes().all(|byte| byte.is_ascii_graphic());
        if !prefix.is_empty() && !is_path {
            faults.add(format!("{place}.PathPrefix"), "must begin with '/' and be in ASCII, without blanks");
        }

        let request = &self.authorization_request;
        let response = &self.authorization_response;
        for (position, ExtensionHeader { key, value }) in request.headers_to_add.iter().enumerate() {
            if let Some(reason) = header_fault(key, value) {
                let field = format!("{place}.AuthorizationRequest.HeadersToAdd[{position}]");
                faults.add(field, format!("is invalid: {reason}"));
            }
        }

        let header_lists = [
            ("AuthorizationRequest.AllowedHeaders", &request.allowed_headers),
            ("AuthorizationResponse.AllowedUpstreamHeaders", &response.allowed_upstream_headers),
            ("AuthorizationResponse.AllowedUpstreamHeadersToAppend", &response.allowed_upstream_headers_to_append),
            ("AuthorizationResponse.AllowedClientHeaders", &response.allowed_client_headers),
            ("AuthorizationResponse.AllowedClientHeadersOnSuccess", &response.allowed_client_headers_on_success),
            ("AuthorizationResponse.DynamicMetadataFromHeaders", &response.dynamic_metadata_from_headers),
        ];
        for (field, matches) in header_lists {
            for (position, name_match) in matches.iter().enumerate() {
                name_match.validate(&format!("{place}.{field}[{position}]"), faults);
            }
        }
    }
}

impl NameMatch {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let texts = [&self.exact, &self.prefix, &self.suffix, &self.contains, &self.safe_regex];
        if texts.iter().filter(|text| !text.is_empty()).count() != 1 {
            faults.add(place, "must have exactly one of Exact, Prefix, Suffix, Contains and SafeRegex");
        }
        validate_proxy_regex(&format!("{place}.SafeRegex"), &self.safe_regex, faults);
    }
}
