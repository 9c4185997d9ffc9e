//! The services that decide about calls besides the intentions: that of `ExtAuthz`, and those of `builtin/ext-authz`.

use std::net::SocketAddr;

use weft_model::catalog::Service;
use weft_model::config_entry::{ExtAuthzConfig, ExtensionHeader, ExternalAuthorization, NameMatch, RequestBody};
use weft_model::{GoDuration, re2};
use weft_names::patterns;
use weft_state::StateView;

use super::callout::{self, CalloutProtocol, CalloutRequest};
use super::{Part, Plan};
use crate::Mesh;
use crate::routing::millis;
use crate::text::{Form, Text};

const TIMEOUT_MS: u64 = 200;
const ERROR_STATUS: u16 = 503;

/// The defaults of `builtin/ext-authz`, which are Consul's.
const EXTENSION_TIMEOUT_MS: u64 = 1000;
const EXTENSION_ERROR_STATUS: u16 = 403;

/// The service that decides about the requests that the intentions allow; `None`: all of them are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Authorizer(pub Option<AuthorizationService>);

/// A service that decides about requests or connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AuthorizationService {
    /// The name of the service's cluster.
    pub cluster: String,
    /// With gRPC, the `:authority` of the checks; empty: the name of the cluster. With HTTP, only a description.
    pub host: String,
    /// Whether the service is called with gRPC, and not with HTTP.
    pub is_grpc: bool,
    pub timeout_ms: u64,
    /// Whether calls are allowed while the service does not respond.
    pub fails_open: bool,
    /// The status of requests while the service does not respond.
    pub error_status: u16,
    /// Headers that each check has.
    pub added_headers: Vec<ExtensionHeader>,
    /// The text before the path of an HTTP check.
    pub path_prefix: String,
    pub headers: CheckHeaders,
    pub body: Option<RequestBody>,
    /// Whether a gRPC service gets the caller's certificate.
    pub sends_certificate: bool,
    /// The filters whose metadata a gRPC service gets.
    pub metadata_namespaces: Vec<String>,
    /// The key of the labels in the metadata of Envoy's node that a gRPC service gets.
    pub labels_key: String,
    pub stat_prefix: String,
}

/// The names of the headers that pass between a request and an HTTP service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CheckHeaders {
    /// The headers of the request that the service gets; empty: all.
    pub sent: Vec<Text>,
    /// The headers of the service's response that replace those of the request.
    pub replacing: Vec<Text>,
    /// The headers of the service's response that are added to those of the request.
    pub appended: Vec<Text>,
    /// The headers of a refusal that the caller gets; empty: all.
    pub of_refusal: Vec<Text>,
    /// The headers of an approval that the caller gets with the application's response.
    pub of_approval: Vec<Text>,
    /// The headers of the service's response that become dynamic metadata.
    pub as_metadata: Vec<Text>,
}

/// An authorization service on the machine of the proxy, which is called without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocalAuthorizer {
    pub address: SocketAddr,
    pub is_grpc: bool,
}

impl LocalAuthorizer {
    /// The name of the service's cluster. It has no dot, because dots separate the parts of the names of statistics.
    #[must_use]
    pub fn cluster(&self) -> String {
        let protocol = if self.is_grpc { "grpc" } else { "http" };
        let ip = self.address.ip().to_string();
        format!("authorizer~{protocol}~{}~{}", ip.replace(['.', ':'], "~"), self.address.port())
    }
}

impl AuthorizationService {
    /// The external authorization service that `ExtAuthz` in `service-defaults` names. Adds its cluster to the plan of
    /// `proxy`. If that fails, the plan gets a notice and every check fails, so `fail_open` decides about requests.
    pub(super) fn of_defaults(
        plan: &mut Plan,
        mesh: &Mesh,
        view: &StateView<'_>,
        proxy: &Service,
        about: &str,
        settings: &ExternalAuthorization,
    ) -> Self {
        let effect = effect(settings.fail_open, ERROR_STATUS);
        let request = CalloutRequest {
            proxy,
            service: &settings.service,
            protocol: CalloutProtocol::Any,
            about,
            effect: &effect,
        };
        let call = callout::add(plan, mesh, view, &request);

        let replacing = settings.headers.iter().map(|name| Text::of(Form::Exact, &name.to_ascii_lowercase()));
        Self {
            cluster: call.cluster_name(view),
            host: if call.is_grpc { String::new() } else { call.cluster.target.service.to_string() },
            is_grpc: call.is_grpc,
            timeout_ms: or_default(settings.timeout, TIMEOUT_MS),
            fails_open: settings.fail_open,
            error_status: ERROR_STATUS,
            headers: CheckHeaders { replacing: replacing.collect(), ..CheckHeaders::default() },
            ..Self::default()
        }
    }

    /// The service of a `builtin/ext-authz`. Adds its cluster to the plan of `proxy`. As in Consul, an extension that is
    /// not `Required` allows calls while its service does not respond.
    pub(super) fn of_extension(
        plan: &mut Plan,
        mesh: &Mesh,
        view: &StateView<'_>,
        proxy: &Service,
        about: &str,
        config: ExtAuthzConfig,
        is_required: bool,
    ) -> Self {
        let target = config.target().cloned().unwrap_or_default();
        let is_grpc = config.grpc_service.is_some();
        let error_status = config.status_on_error.unwrap_or(EXTENSION_ERROR_STATUS);

        // The authorization service either listens on a loopback address, or is a service of the mesh.
        let (cluster, host) = if let Some(address) = target.loopback() {
            let local = LocalAuthorizer { address, is_grpc };
            plan.parts.insert(Part::LocalAuthorizer(local));
            (local.cluster(), address.to_string())
        } else {
            let effect = effect(!is_required, error_status);
            let name = &target.service.name;
            let protocol = if is_grpc { CalloutProtocol::Grpc } else { CalloutProtocol::Any };
            let call = callout::add(
                plan,
                mesh,
                view,
                &CalloutRequest { proxy, service: name, protocol, about, effect: &effect },
            );
            if is_grpc && call.is_planned && !call.is_grpc {
                plan.notice(about, format!("{name} must have the protocol grpc; all requests are {effect}"));
            }
            (call.cluster_name(view), if is_grpc { String::new() } else { name.clone() })
        };

        let grpc = config.grpc_service.unwrap_or_default();
        let http = config.http_service.unwrap_or_default();
        let request = http.authorization_request;
        let response = http.authorization_response;
        Self {
            cluster,
            host: if grpc.authority.is_empty() { host } else { grpc.authority },
            is_grpc,
            timeout_ms: or_default(target.timeout, EXTENSION_TIMEOUT_MS),
            fails_open: !is_required,
            error_status,
            added_headers: if is_grpc { grpc.initial_metadata } else { request.headers_to_add },
            path_prefix: http.path_prefix,
            headers: CheckHeaders {
                sent: names(&request.allowed_headers),
                replacing: names(&response.allowed_upstream_headers),
                appended: names(&response.allowed_upstream_headers_to_append),
                of_refusal: names(&response.allowed_client_headers),
                of_approval: names(&response.allowed_client_headers_on_success),
                as_metadata: names(&response.dynamic_metadata_from_headers),
            },
            body: config.with_request_body.filter(|body| body.max_request_bytes > 0),
            sends_certificate: config.include_peer_certificate,
            metadata_namespaces: config.metadata_context_namespaces,
            labels_key: config.bootstrap_metadata_labels_key,
            stat_prefix: config.stat_prefix,
        }
    }

    /// The first argument that only Envoy supports.
    pub(super) fn needs_envoy(&self) -> Option<&'static str> {
        let arguments = [
            ("WithRequestBody", self.body.is_some()),
            ("MetadataContextNamespaces", !self.metadata_namespaces.is_empty()),
            ("BootstrapMetadataLabelsKey", !self.labels_key.is_empty()),
            ("'%' in HeadersToAdd", self.added_headers.iter().any(|header| header.value.contains('%'))),
        ];
        arguments.into_iter().find(|(_, is_set)| *is_set).map(|(name, _)| name)
    }
}

/// What happens to requests while the service does not respond.
fn effect(fails_open: bool, status: u16) -> String {
    if fails_open { "allowed".to_owned() } else { format!("refused with status {status}") }
}

fn or_default(timeout: GoDuration, default_ms: u64) -> u64 {
    Some(millis(timeout)).filter(|ms| *ms > 0).unwrap_or(default_ms)
}

/// The matches for the names of headers, which proxies compare in lower case.
fn names(matches: &[NameMatch]) -> Vec<Text> {
    let text = |matcher: &NameMatch| {
        let forms = [
            (Form::Exact, &matcher.exact),
            (Form::Prefix, &matcher.prefix),
            (Form::Suffix, &matcher.suffix),
            (Form::Contains, &matcher.contains),
        ];
        match forms.into_iter().find(|(_, text)| !text.is_empty()) {
            Some((form, text)) => Text::of(form, &text.to_ascii_lowercase()),
            None => Text::regex(re2::translate(&matcher.safe_regex).unwrap_or_else(patterns::nothing)),
        }
    };
    matches.iter().map(text).collect()
}
