//! The HTTP connection manager of public listeners and of upstreams.

use weft_mesh::authz::Authorization;
use weft_mesh::plan::{EdgeHttp, ExposedPort, ExtensionKind, Inbound, ListenerForm, Outbound, delivery_mark};
use weft_mesh::settings::{EscapedSlashes, HttpRules, Settings, Underscores};
use weft_model::config_entry::Protocol;
use weft_proto::envoy::accesslog::AccessLog;
use weft_proto::envoy::core::http_protocol_options::HeadersWithUnderscoresAction;
use weft_proto::envoy::core::{Http1ProtocolOptions, Http2ProtocolOptions, HttpProtocolOptions, TypedExtensionConfig};
use weft_proto::envoy::extension::early_header_mutation;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    CodecType, ForwardClientCertDetails, PathWithEscapedSlashesAction, RouteSpecifier, ServerHeaderTransformation,
    SetCurrentClientCertDetails, Tracing, UpgradeConfig,
};
use weft_proto::envoy::filter::network::http_connection_manager::{
    HttpConnectionManager, HttpFilter, LocalReplyConfig, Rds,
};
use weft_proto::envoy::matcher::StringMatcher;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::mutation_rules::{HeaderMutation, header_mutation};
use weft_proto::message;
use weft_proto::{Any, any};

use super::{Listener, http_filters, inbound_stat_prefix, rule};
use crate::resources::common::{ads, boolean, http1_protocol_options, millis, uint};
use crate::resources::spans::{self, Place};
use crate::resources::{access_log, agent_log, marks, otlp_log};

pub(super) const NAME: &str = "envoy.filters.network.http_connection_manager";

/// How long a client outside the mesh may take to send the headers of a request.
const HEADERS_TIMEOUT_MS: u64 = 60_000;

/// Headers that Envoy removes from callers' requests: with them, a client could control the proxy of the called
/// service, or pretend to be a proxy.
const NOT_FROM_CALLERS: [&str; 19] = [
    "x-envoy-decorator-operation",
    "x-envoy-downstream-service-cluster",
    "x-envoy-downstream-service-node",
    "x-envoy-external-address",
    "x-envoy-force-trace",
    "x-envoy-hedge-on-per-try-timeout",
    "x-envoy-internal",
    "x-envoy-ip-tags",
    "x-envoy-max-retries",
    "x-envoy-original-host",
    "x-envoy-original-path",
    "x-envoy-retriable-header-names",
    "x-envoy-retriable-status-codes",
    "x-envoy-retry-grpc-on",
    "x-envoy-retry-on",
    "x-envoy-upstream-alt-stat-name",
    "x-envoy-upstream-rq-per-try-timeout-ms",
    "x-envoy-upstream-rq-timeout-alt-response",
    "x-envoy-upstream-rq-timeout-ms",
];

/// The headers of [`NOT_FROM_CALLERS`] that Envoy would let pass. It removes the others from all requests that are not
/// internal, and no request is internal without an `internal_address_config`.
const KEPT_BY_ENVOY: [&str; 6] = [
    "x-envoy-decorator-operation",
    "x-envoy-downstream-service-cluster",
    "x-envoy-downstream-service-node",
    "x-envoy-external-address",
    "x-envoy-original-host",
    "x-envoy-original-path",
];

/// The HTTP connection manager of a public listener. It normalizes requests, authorizes them, and forwards them.
pub(super) fn inbound(name: &str, spec: &Inbound, authorization: &Authorization, settings: &Settings) -> Any {
    let rules = &settings.http;
    any(&message!(HttpConnectionManager {
        stat_prefix: inbound_stat_prefix(spec),
        max_request_headers_kb: spec.limits.request_headers_kb.map(uint),
        common_http_protocol_options: Some(message!(HttpProtocolOptions {
            headers_with_underscores_action: underscores(rules, authorization.refuse_underscores).into(),
            max_connection_duration: spec.max_age_ms.map(millis),
        })),
        // Otherwise a request that comes while an old connection is closed would be lost.
        http1_safe_max_connection_duration: spec.max_age_ms.is_some(),
        normalize_path: Some(boolean(rules.normalize_path)),
        merge_slashes: rules.merge_slashes,
        path_with_escaped_slashes_action: escaped_slashes(rules.escaped_slashes).into(),
        early_header_mutation_extensions: vec![drop_inbound_headers(spec)],
        local_reply_config: spec.form.reports().then(|| local_replies(spec)),
        ..client_certificate(rules, common(Listener::Inbound(spec), name, settings))
    }))
}

/// The headers with which a public listener explains its own replies.
fn local_replies(spec: &Inbound) -> LocalReplyConfig {
    let mut config = rule::in_replies();
    if spec.form.is_marking() {
        config.mappers.extend(marks::in_replies(&delivery_mark(&spec.service)));
    }
    config
}

/// The HTTP connection manager of an upstream's listener.
pub(super) fn outbound(spec: &Outbound, settings: &Settings) -> Any {
    any(&message!(HttpConnectionManager {
        stat_prefix: spec.stat_prefix.clone(),
        max_request_headers_kb: spec.raised.request_headers_kb.map(uint),
        ..common(Listener::Outbound(spec), &spec.name, settings)
    }))
}

/// The HTTP connection manager of the listener for an exposed path. Callers are strangers, so the headers with which they
/// could control the proxy are removed.
pub(super) fn exposed(name: &str, spec: &ExposedPort, settings: &Settings) -> Any {
    any(&message!(HttpConnectionManager {
        stat_prefix: "exposed_path".to_owned(),
        early_header_mutation_extensions: vec![drop_headers()],
        ..common(Listener::Exposed(spec), name, settings)
    }))
}

/// The HTTP connection manager of an ingress or API gateway. Its clients are outside the mesh: it normalizes their paths
/// before it routes, and trusts only the headers of the hops that the user names.
pub(super) fn edge(spec: &EdgeHttp, first: Option<HttpFilter>, settings: &Settings) -> Any {
    let mut manager = common(Listener::Edge(spec), &spec.routes, settings);
    manager.http_filters.splice(..0, first);

    let rules = &settings.http;
    // A client could set a header of the authorization service by a name with underscores.
    let has_authorizer = spec.policy_filters.has_grpc_authorizers
        || spec.extensions.iter().any(|filter| filter.kind == ExtensionKind::Authorizer);
    any(&message!(HttpConnectionManager {
        stat_prefix: format!("ingress_upstream_{}", spec.routes),
        common_http_protocol_options: has_authorizer.then(|| message!(HttpProtocolOptions {
            headers_with_underscores_action: underscores(rules, true).into(),
        })),
        // Appends the client's address to `x-forwarded-for`, and sets `x-forwarded-proto`.
        use_remote_address: Some(boolean(true)),
        xff_num_trusted_hops: spec.trusted_hops,
        max_request_headers_kb: spec.limits.request_headers_kb.map(uint),
        request_headers_timeout: Some(millis(HEADERS_TIMEOUT_MS)),
        normalize_path: Some(boolean(rules.normalize_path)),
        merge_slashes: rules.merge_slashes,
        path_with_escaped_slashes_action: escaped_slashes(rules.escaped_slashes).into(),
        early_header_mutation_extensions: vec![drop_headers()],
        ..manager
    }))
}

/// The settings that all HTTP connection managers share. `routes` is the name of the route table.
fn common(listener: Listener<'_>, routes: &str, settings: &Settings) -> HttpConnectionManager {
    let websocket = message!(UpgradeConfig { upgrade_type: "websocket".to_owned() });
    let mut access_log = access_log::of_filter(settings.access_log.as_ref());
    access_log.extend(access_logs_to_agent(&listener));
    access_log.extend(access_log_to_advisor(&listener));
    access_log.extend(access_logs_of_user(&listener));

    message!(HttpConnectionManager {
        route_specifier: Some(RouteSpecifier::Rds(message!(Rds {
            config_source: Some(ads()),
            route_config_name: routes.to_owned(),
        }))),
        // Accept HTTP/1.1 and HTTP/2 from clients; the cluster uses the protocol of the service.
        codec_type: CodecType::Auto.into(),
        http_filters: http_filters(&listener, settings),
        // Keep the application's `server` header in responses.
        server_header_transformation: ServerHeaderTransformation::PassThrough.into(),
        upgrade_configs: vec![websocket],
        http_protocol_options: http1_options(&listener),
        http2_protocol_options: http2_protocol_options(listener.protocol()),
        access_log,
        tracing: tracing(&listener),
    })
}

/// nginx calls with HTTP/1.0 unless it is told otherwise, and Apache's HttpClient offers `Upgrade: TLS/1.2`.
fn http1_options(listener: &Listener<'_>) -> Option<Http1ProtocolOptions> {
    let options = listener.keeps_header_case().then(|| http1_protocol_options(true));
    let (Listener::Inbound(Inbound { form, .. })
    | Listener::Outbound(Outbound { form, .. })
    | Listener::Exposed(ExposedPort { form, .. })
    | Listener::Edge(EdgeHttp { form, .. })) = listener;
    if form.is_tolerant() { Some(tolerant(options.unwrap_or_default())) } else { options }
}

pub(super) fn tolerant(options: Http1ProtocolOptions) -> Http1ProtocolOptions {
    let offer =
        message!(StringMatcher { match_pattern: Some(MatchPattern::Prefix("TLS/".to_owned())), ignore_case: true });
    message!(Http1ProtocolOptions {
        accept_http_10: true,
        default_host_for_http_10: "localhost".to_owned(),
        ignore_http_11_upgrade: vec![offer],
        ..options
    })
}

fn access_logs_to_agent(listener: &Listener<'_>) -> Vec<AccessLog> {
    let mut logs = match listener {
        Listener::Inbound(spec) if spec.form != ListenerForm::AsNeeded => {
            vec![agent_log::refused_requests(spec.form), agent_log::tap(spec.form)]
        }
        Listener::Outbound(spec) if spec.form != ListenerForm::AsNeeded => vec![agent_log::tap(spec.form)],
        Listener::Edge(spec) if spec.form.reports() => vec![agent_log::tap(spec.form)],
        Listener::Inbound(_) | Listener::Outbound(_) | Listener::Exposed(_) | Listener::Edge(_) => Vec::new(),
    };

    // The built-in proxy reports unknown keys without being asked.
    if let Listener::Inbound(Inbound { has_tokens: true, form, .. })
    | Listener::Edge(EdgeHttp { has_tokens: true, form, .. }) = listener
        && form.is_marking()
    {
        logs.push(agent_log::unknown_keys());
    }
    logs
}

fn access_log_to_advisor(listener: &Listener<'_>) -> Option<AccessLog> {
    match listener {
        Listener::Inbound(spec) if spec.has_admission_filter() => Some(agent_log::slow_requests()),
        Listener::Inbound(Inbound { form, .. })
        | Listener::Outbound(Outbound { form, .. })
        | Listener::Edge(EdgeHttp { form, .. }) => form.has_advisor().then(agent_log::outbound_times),
        Listener::Exposed(_) => None,
    }
}

/// HTTP/2 requests a WebSocket by an extended CONNECT (RFC 8441). Listeners of the protocol `http` stay as in version
/// 0.1.0, because an Envoy that it started closes the connections of a changed listener without a warning.
fn http2_protocol_options(protocol: Protocol) -> Option<Http2ProtocolOptions> {
    let options = message!(Http2ProtocolOptions { allow_connect: true });
    (protocol != Protocol::Http).then_some(options)
}

/// The access logs of `builtin/otel-access-logging`.
fn access_logs_of_user(listener: &Listener<'_>) -> Vec<AccessLog> {
    match listener {
        Listener::Inbound(Inbound { logs, .. })
        | Listener::Outbound(Outbound { logs, .. })
        | Listener::Edge(EdgeHttp { logs, .. }) => logs.iter().map(otlp_log::log).collect(),
        Listener::Exposed(_) => Vec::new(),
    }
}

/// Only listeners of a proxy with a tracer have `tracing`. Version 0.1.0 did not set it, so an upgrade would otherwise
/// change every listener, and Envoy closes the connections of a changed listener.
fn tracing(listener: &Listener<'_>) -> Option<Tracing> {
    let (asked, place) = match listener {
        Listener::Inbound(spec) if spec.linked.is_some() => (&spec.tracing, Place::Egress),
        Listener::Inbound(Inbound { tracing, .. }) | Listener::Outbound(Outbound { tracing, .. }) => {
            (tracing, Place::Sidecar)
        }
        Listener::Edge(spec) => (&spec.tracing, Place::Ingress),
        Listener::Exposed(_) => return None,
    };
    spans::tracing(asked.as_ref()?, place)
}

/// Sends the caller's identity to the application in `x-forwarded-client-cert`, taken only from the verified
/// certificate.
fn client_certificate(rules: &HttpRules, manager: HttpConnectionManager) -> HttpConnectionManager {
    if rules.drop_client_cert_header {
        let drop = ForwardClientCertDetails::Sanitize.into();
        return message!(HttpConnectionManager { forward_client_cert_details: drop, ..manager });
    }
    message!(HttpConnectionManager {
        forward_client_cert_details: ForwardClientCertDetails::SanitizeSet.into(),
        set_current_client_cert_details: Some(message!(SetCurrentClientCertDetails {
            subject: Some(boolean(true)),
            dns: true,
            uri: true,
            cert: rules.forward_certificate,
            chain: rules.forward_certificate,
        })),
        ..manager
    })
}

/// Many applications read `x_user` as `x-user`. If permissions match headers, requests with an underscore in a header
/// name are therefore rejected, unless the configuration or a permission uses such names.
fn underscores(rules: &HttpRules, guards_headers: bool) -> HeadersWithUnderscoresAction {
    let asked = rules.underscores;
    let unasked = if guards_headers { Underscores::Reject } else { Underscores::Allow };
    match asked.unwrap_or(unasked) {
        Underscores::Allow => HeadersWithUnderscoresAction::Allow,
        Underscores::Reject => HeadersWithUnderscoresAction::RejectRequest,
        Underscores::Drop => HeadersWithUnderscoresAction::DropHeader,
    }
}

fn escaped_slashes(action: EscapedSlashes) -> PathWithEscapedSlashesAction {
    match action {
        EscapedSlashes::Keep => PathWithEscapedSlashesAction::KeepUnchanged,
        EscapedSlashes::Reject => PathWithEscapedSlashesAction::RejectRequest,
        EscapedSlashes::Redirect => PathWithEscapedSlashesAction::UnescapeAndRedirect,
        EscapedSlashes::Forward => PathWithEscapedSlashesAction::UnescapeAndForward,
    }
}

fn drop_inbound_headers(spec: &Inbound) -> TypedExtensionConfig {
    // The user's own listener, which has no `unused_filters`, gets this list too, and may declare addresses internal.
    let relies_on_envoy = spec.form.is_lean() && spec.unused_filters.is_some();
    let mut names = if relies_on_envoy { KEPT_BY_ENVOY.to_vec() } else { NOT_FROM_CALLERS.to_vec() };
    if spec.form.reports() {
        names.push(agent_log::RULE_HEADER);
    }
    removing(&names)
}

pub(super) fn drop_headers() -> TypedExtensionConfig {
    removing(&NOT_FROM_CALLERS)
}

fn removing(names: &[&str]) -> TypedExtensionConfig {
    let remove =
        |name: &&str| message!(HeaderMutation { action: Some(header_mutation::Action::Remove((*name).to_owned())) });
    let mutations = names.iter().map(remove).collect();
    message!(TypedExtensionConfig {
        name: "envoy.http.early_header_mutation.header_mutation".to_owned(),
        typed_config: Some(any(&message!(early_header_mutation::HeaderMutation { mutations }))),
    })
}
