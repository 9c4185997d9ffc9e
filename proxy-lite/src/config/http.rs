//! An HTTP connection manager: how a listener reads requests, and its HTTP filters.

use std::sync::Arc;
use std::time::Duration;

use weft_names::path::{EscapedSlashes, PathRules};
use weft_proto::envoy::core::http_protocol_options::HeadersWithUnderscoresAction;
use weft_proto::envoy::extension::early_header_mutation::HeaderMutation as EarlyMutation;
use weft_proto::envoy::filter::http::rbac::Rbac as HttpRbac;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    ForwardClientCertDetails, PathWithEscapedSlashesAction, RouteSpecifier,
};
use weft_proto::envoy::filter::network::http_connection_manager::{HttpConnectionManager, HttpFilter, http_filter};
use weft_proto::envoy::mutation_rules::header_mutation::Action;

use super::FilterChain;
use super::tracer::Tracer;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, duration, unpack};
use crate::filter::FilterSettings;
use crate::routes::{InjectedFaults, takes_websockets};

/// The default maximum length of a request's head, in KiB, as in Envoy.
const HEAD_KIB: u32 = 60;

/// How requests are normalized, and which client headers are accepted.
#[derive(Clone, Debug)]
pub(crate) struct HttpSettings {
    /// The listener has an RBAC filter, whose rules are in the route configuration. Without rules there, no request is
    /// allowed.
    pub(crate) has_rbac: bool,
    /// The listener has a fault filter, so that the faults of routes are injected.
    pub(crate) has_faults: bool,
    pub(crate) path: PathRules,
    pub(crate) underscores: Underscores,
    /// Headers that are removed from requests; sorted, in lower case.
    pub(crate) dropped: Vec<String>,
    pub(crate) client_cert: ClientCert,
    /// The number of proxies before a gateway whose `x-forwarded-` headers are believed. `None`: the clients are in the
    /// mesh, and these headers pass unchanged.
    pub(crate) trusted_hops: Option<u32>,
    pub(crate) takes_websockets: bool,
    pub(crate) head_max: usize,
    /// How long the head of a request may take. A gateway has no custom listeners, and its flag replaces this value.
    pub(crate) header_timeout: Option<Duration>,
    /// How long a connection gets new requests; `None`: always.
    pub(crate) age_max: Option<Duration>,
    pub(crate) tracer: Option<Arc<Tracer>>,
}

/// The treatment of headers with an underscore in their name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Underscores {
    Allow,
    Reject,
    Drop,
}

/// The treatment of the request header `x-forwarded-client-cert`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientCert {
    Drop,
    /// `x-forwarded-client-cert` gets the identity in the client's certificate, whatever value the client has sent.
    Set,
    /// The header also gets the certificate and its chain.
    SetWithChain,
    /// The header passes unchanged, and the request gets no header of the proxy.
    Unchanged,
}

impl HttpSettings {
    /// The settings for the HTTP/2 requests in a TCP connection, which pass as they are.
    pub(crate) const fn of_detected() -> Self {
        Self {
            has_rbac: false,
            has_faults: false,
            path: PathRules { normalizes: false, merges_slashes: false, escaped_slashes: EscapedSlashes::Keep },
            underscores: Underscores::Allow,
            dropped: Vec::new(),
            client_cert: ClientCert::Unchanged,
            trusted_hops: None,
            takes_websockets: true,
            head_max: 256 << 10,
            header_timeout: None,
            age_max: None,
            tracer: None,
        }
    }

    /// Whether a request gets `x-request-id` and `x-forwarded-proto` if it lacks them.
    pub(crate) fn adds_headers(&self) -> bool {
        self.client_cert != ClientCert::Unchanged
    }
}

pub(super) fn read(wire: &HttpConnectionManager) -> Result<FilterChain, Fault> {
    let Some(RouteSpecifier::Rds(routes)) = &wire.route_specifier else {
        return Err("routes are only supported as a separate resource (RDS)".to_owned());
    };
    only!(
        wire,
        reads [
            stat_prefix, route_specifier, http_filters, common_http_protocol_options, http_protocol_options,
            http2_protocol_options, max_request_headers_kb, normalize_path, merge_slashes,
            path_with_escaped_slashes_action, early_header_mutation_extensions, forward_client_cert_details,
            set_current_client_cert_details, upgrade_configs, access_log, tracing,
            use_remote_address, xff_num_trusted_hops, request_headers_timeout
        ],
        ignores [
            http1_safe_max_connection_duration, local_reply_config, server_name,
            server_header_transformation, add_user_agent, via, generate_request_id, preserve_external_request_id,
            always_set_request_id_in_response, proxy_100_continue, drain_timeout, drain_timeout_jitter,
            delayed_close_timeout, access_log_options, access_log_flush_interval, flush_access_log_on_new_request,
            stream_error_on_invalid_http_message
        ]
    );
    let trusted_hops = wire.use_remote_address.is_some_and(|on| on.value).then_some(wire.xff_num_trusted_hops);
    if trusted_hops.is_none() {
        refuse!(wire, xff_num_trusted_hops);
    }
    let common = wire.common_http_protocol_options.unwrap_or_default();
    only!(
        common,
        reads [max_connection_duration, headers_with_underscores_action],
        ignores [max_connection_duration_jitter]
    );
    if let Some(options) = &wire.http_protocol_options {
        only!(
            options,
            reads [],
            ignores [header_key_format, accept_http_10, default_host_for_http_10, ignore_http_11_upgrade]
        );
    }
    if let Some(options) = &wire.http2_protocol_options {
        only!(
            options,
            reads [],
            ignores [allow_connect, hpack_table_size, initial_stream_window_size, initial_connection_window_size]
        );
    }
    let has_chain = wire.set_current_client_cert_details.as_ref().is_some_and(|details| details.cert || details.chain);
    let forwarded = ForwardClientCertDetails::try_from(wire.forward_client_cert_details);
    for upgrade in &wire.upgrade_configs {
        refuse!(upgrade, filters);
    }
    let upgrades = wire.upgrade_configs.iter().map(|upgrade| (upgrade.upgrade_type.as_str(), upgrade.enabled));
    let Filters { has_rbac, has_faults, separate } = Filters::read(&wire.http_filters)?;
    let rules = HttpSettings {
        has_rbac,
        has_faults,
        path: PathRules {
            normalizes: wire.normalize_path.is_some_and(|on| on.value),
            merges_slashes: wire.merge_slashes,
            escaped_slashes: match PathWithEscapedSlashesAction::try_from(wire.path_with_escaped_slashes_action) {
                Ok(PathWithEscapedSlashesAction::RejectRequest) => EscapedSlashes::Reject,
                Ok(PathWithEscapedSlashesAction::UnescapeAndRedirect) => EscapedSlashes::Redirect,
                Ok(PathWithEscapedSlashesAction::UnescapeAndForward) => EscapedSlashes::Forward,
                Ok(PathWithEscapedSlashesAction::KeepUnchanged)
                | Ok(PathWithEscapedSlashesAction::ImplementationSpecificDefault) => EscapedSlashes::Keep,
                Err(_) => return Err("unknown path_with_escaped_slashes_action".to_owned()),
            },
        },
        underscores: match HeadersWithUnderscoresAction::try_from(common.headers_with_underscores_action) {
            Ok(HeadersWithUnderscoresAction::Allow) => Underscores::Allow,
            Ok(HeadersWithUnderscoresAction::RejectRequest) => Underscores::Reject,
            Ok(HeadersWithUnderscoresAction::DropHeader) => Underscores::Drop,
            Err(_) => return Err("unknown headers_with_underscores_action".to_owned()),
        },
        dropped: dropped(wire)?,
        trusted_hops,
        client_cert: match forwarded {
            Ok(ForwardClientCertDetails::Sanitize) => ClientCert::Drop,
            Ok(ForwardClientCertDetails::SanitizeSet) if has_chain => ClientCert::SetWithChain,
            Ok(ForwardClientCertDetails::SanitizeSet) => ClientCert::Set,
            _ => return Err("forward_client_cert_details has to be SANITIZE or SANITIZE_SET".to_owned()),
        },
        takes_websockets: takes_websockets(upgrades)?.unwrap_or(false),
        age_max: common.max_connection_duration.map(duration).filter(|age| !age.is_zero()),
        header_timeout: wire.request_headers_timeout.map(duration).filter(|time| !time.is_zero()),
        tracer: wire.tracing.as_ref().and_then(Tracer::read).map(Arc::new),
        head_max: wire.max_request_headers_kb.map_or(HEAD_KIB, |kib| kib.value) as usize * 1024,
    };
    Ok(FilterChain::Http { rules, routes: routes.route_config_name.clone(), filters: separate })
}

/// The filters of an HTTP connection manager.
#[derive(Default)]
struct Filters {
    has_rbac: bool,
    has_faults: bool,
    /// The names of the filters whose settings are a resource of their own.
    separate: Vec<String>,
}

impl Filters {
    /// Filters that are not supported are an error.
    fn read(filters: &[HttpFilter]) -> Result<Self, Fault> {
        let mut found = Self::default();
        for filter in filters {
            found.add(filter)?;
        }
        Ok(found)
    }

    fn add(&mut self, filter: &HttpFilter) -> Result<(), Fault> {
        only!(filter, reads [name, config_type, is_optional, disabled]);
        // The routes of an API gateway turn this filter on by naming a requirement.
        if filter.name != "envoy.filters.http.jwt_authn" {
            refuse!(filter, disabled);
        }
        if let Some(http_filter::ConfigType::ConfigDiscovery(source)) = &filter.config_type {
            match FilterSettings::check(source) {
                Ok(()) => self.separate.push(filter.name.clone()),
                Err(reason) if filter.is_optional => {
                    tracing::warn!("ignoring the optional filter {}: {reason}", filter.name);
                }
                Err(reason) => return Err(format!("the filter {}: {reason}", filter.name)),
            }
            return Ok(());
        }
        match filter.name.as_str() {
            // The filter grpc_stats only counts, and `request/grpc_bridge.rs` does the work of the filter grpc_http1_bridge.
            "envoy.filters.http.router" | "envoy.filters.http.grpc_stats" | "envoy.filters.http.grpc_http1_bridge" => {}
            "envoy.filters.http.rbac" => {
                let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
                    return Err("the RBAC filter has no typed_config".to_owned());
                };
                let own: HttpRbac = unpack(config)?;
                // On an API gateway, only some routes have rules.
                if own == HttpRbac::default() {
                    return Ok(());
                }
                let lets_nobody =
                    own.rules.as_ref().is_some_and(|rules| rules.policies.is_empty() && rules.action == 0);
                if !lets_nobody || own.matcher.is_some() {
                    return Err("RBAC rules have to be in the route configuration".to_owned());
                }
                self.has_rbac = true;
            }
            "envoy.filters.http.fault" => {
                let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
                    return Err("the fault filter has no typed_config".to_owned());
                };
                if !InjectedFaults::read(&unpack(config)?)?.is_idle() {
                    return Err("faults have to be in the route configuration".to_owned());
                }
                self.has_faults = true;
            }
            "weft.rule" | "weft.trial" => {
                let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type else {
                    return Err(format!("the filter {} has no typed_config", filter.name));
                };
                let own: HttpRbac = unpack(config)?;
                if own.rules.or(own.shadow_rules).is_some() || own.matcher.or(own.shadow_matcher).is_some() {
                    return Err("RBAC rules have to be in the route configuration".to_owned());
                }
            }
            other => return Err(format!("the HTTP filter {other} is not supported")),
        }
        Ok(())
    }
}

fn dropped(wire: &HttpConnectionManager) -> Result<Vec<String>, Fault> {
    let mut names = Vec::new();
    for extension in &wire.early_header_mutation_extensions {
        let mutation: EarlyMutation =
            unpack(extension.typed_config.as_ref().ok_or("an early header mutation has no typed_config")?)?;
        for mutation in mutation.mutations {
            match mutation.action {
                Some(Action::Remove(name)) if name.to_ascii_lowercase().starts_with("x-") => {
                    names.push(name.to_ascii_lowercase());
                }
                _ => return Err("early header mutations can only remove headers that begin with x-".to_owned()),
            }
        }
    }
    names.sort();
    Ok(names)
}
