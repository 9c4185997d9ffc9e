//! An HTTP connection manager: how a listener reads requests, and its HTTP filters.

use std::sync::Arc;
use std::time::Duration;

use weft_names::path::{EscapedSlashes, PathRules};
use weft_proto::Any;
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
use crate::decode::{Fault, nonzero_duration, unpack};
use crate::filter::{FilterSettings, Rules};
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
    /// The address lists of a gateway's listener.
    pub(crate) sources: Option<Arc<Rules>>,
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
            sources: None,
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

/// Converts Envoy's HTTP connection manager into the settings of an HTTP listener. Its routes, and the settings of some
/// filters, are separate resources that the result only names.
///
/// Unsupported fields and filters are an error.
pub(super) fn read(wire: &HttpConnectionManager) -> Result<FilterChain, Fault> {
    let Some(RouteSpecifier::Rds(routes)) = &wire.route_specifier else {
        return Err("routes are only supported as a separate resource (RDS)".to_owned());
    };
    check_fields(wire)?;

    let Filters { has_rbac, has_faults, sources, separate } = Filters::read(&wire.http_filters)?;
    let common = wire.common_http_protocol_options.unwrap_or_default();
    let upgrades = wire.upgrade_configs.iter().map(|upgrade| (upgrade.upgrade_type.as_str(), upgrade.enabled));

    let rules = HttpSettings {
        has_rbac,
        has_faults,
        sources,
        path: path_rules(wire)?,
        underscores: underscores(common.headers_with_underscores_action)?,
        dropped: dropped(wire)?,
        trusted_hops: uses_remote_address(wire).then_some(wire.xff_num_trusted_hops),
        client_cert: client_cert(wire)?,
        takes_websockets: takes_websockets(upgrades)?.unwrap_or(false),
        age_max: common.max_connection_duration.and_then(nonzero_duration),
        header_timeout: wire.request_headers_timeout.and_then(nonzero_duration),
        tracer: wire.tracing.as_ref().and_then(Tracer::read).map(Arc::new),
        head_max: wire.max_request_headers_kb.map_or(HEAD_KIB, |kib| kib.value) as usize * 1024,
    };
    Ok(FilterChain::Http { rules, routes: routes.route_config_name.clone(), filters: separate })
}

/// Rejects a connection manager that sets a field which this proxy neither obeys nor knows as harmless.
fn check_fields(wire: &HttpConnectionManager) -> Result<(), Fault> {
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
    if !uses_remote_address(wire) {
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

    for upgrade in &wire.upgrade_configs {
        refuse!(upgrade, filters);
    }
    Ok(())
}

fn uses_remote_address(wire: &HttpConnectionManager) -> bool {
    wire.use_remote_address.is_some_and(|flag| flag.value)
}

fn path_rules(wire: &HttpConnectionManager) -> Result<PathRules, Fault> {
    let escaped_slashes = match PathWithEscapedSlashesAction::try_from(wire.path_with_escaped_slashes_action) {
        Ok(PathWithEscapedSlashesAction::RejectRequest) => EscapedSlashes::Reject,
        Ok(PathWithEscapedSlashesAction::UnescapeAndRedirect) => EscapedSlashes::Redirect,
        Ok(PathWithEscapedSlashesAction::UnescapeAndForward) => EscapedSlashes::Forward,
        Ok(PathWithEscapedSlashesAction::KeepUnchanged)
        | Ok(PathWithEscapedSlashesAction::ImplementationSpecificDefault) => EscapedSlashes::Keep,
        Ok(_) | Err(_) => return Err("unknown path_with_escaped_slashes_action".to_owned()),
    };
    let normalizes = wire.normalize_path.is_some_and(|flag| flag.value);
    Ok(PathRules { normalizes, merges_slashes: wire.merge_slashes, escaped_slashes })
}

fn underscores(action: i32) -> Result<Underscores, Fault> {
    match HeadersWithUnderscoresAction::try_from(action) {
        Ok(HeadersWithUnderscoresAction::Allow) => Ok(Underscores::Allow),
        Ok(HeadersWithUnderscoresAction::RejectRequest) => Ok(Underscores::Reject),
        Ok(HeadersWithUnderscoresAction::DropHeader) => Ok(Underscores::Drop),
        Ok(_) | Err(_) => Err("unknown headers_with_underscores_action".to_owned()),
    }
}

fn client_cert(wire: &HttpConnectionManager) -> Result<ClientCert, Fault> {
    let has_chain = wire.set_current_client_cert_details.as_ref().is_some_and(|details| details.cert || details.chain);
    match ForwardClientCertDetails::try_from(wire.forward_client_cert_details) {
        Ok(ForwardClientCertDetails::Sanitize) => Ok(ClientCert::Drop),
        Ok(ForwardClientCertDetails::SanitizeSet) if has_chain => Ok(ClientCert::SetWithChain),
        Ok(ForwardClientCertDetails::SanitizeSet) => Ok(ClientCert::Set),
        _ => Err("forward_client_cert_details has to be SANITIZE or SANITIZE_SET".to_owned()),
    }
}

/// The filters of an HTTP connection manager.
#[derive(Default)]
struct Filters {
    has_rbac: bool,
    has_faults: bool,
    sources: Option<Arc<Rules>>,
    /// The names of the filters whose settings are a resource of their own.
    separate: Vec<String>,
}

impl Filters {
    /// Filters that are not supported are an error.
    fn read(filters: &[HttpFilter]) -> Result<Self, Fault> {
        let mut summary = Self::default();
        for filter in filters {
            summary.add(filter)?;
        }
        Ok(summary)
    }

    /// Notes one HTTP filter, or rejects it. The filters for RBAC and faults only turn their feature on: the rules
    /// themselves have to be in the route configuration.
    fn add(&mut self, filter: &HttpFilter) -> Result<(), Fault> {
        only!(filter, reads [name, config_type, is_optional, disabled]);
        // The routes of an API gateway turn this filter on by naming a requirement.
        if filter.name != "envoy.filters.http.jwt_authn" {
            refuse!(filter, disabled);
        }

        // The settings of such a filter arrive as a separate resource.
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
                let config = typed_config(filter).ok_or("the RBAC filter has no typed_config")?;
                // The filter must be empty or deny everybody. Any other one is rejected.
                self.has_rbac |= denies_by_default(&unpack(config)?)?;
            }
            "envoy.filters.http.fault" => {
                let config = typed_config(filter).ok_or("the fault filter has no typed_config")?;
                if !InjectedFaults::read(&unpack(config)?)?.is_idle() {
                    return Err("faults have to be in the route configuration".to_owned());
                }
                self.has_faults = true;
            }
            "weft.source_ranges" if self.sources.is_none() => {
                let rbac: HttpRbac = unpack(typed_config(filter).ok_or("the address lists have no typed_config")?)?;
                only!(rbac, reads[rules]);
                self.sources = Some(Arc::new(Rules::read(&rbac.rules.unwrap_or_default())?));
            }
            // Further RBAC filters, which only report results.
            "weft.rule" | "weft.trial" => {
                let config =
                    typed_config(filter).ok_or_else(|| format!("the filter {} has no typed_config", filter.name))?;
                let rbac: HttpRbac = unpack(config)?;
                if rbac.rules.or(rbac.shadow_rules).is_some() || rbac.matcher.or(rbac.shadow_matcher).is_some() {
                    return Err("RBAC rules have to be in the route configuration".to_owned());
                }
            }
            other => return Err(format!("the HTTP filter {other} is not supported")),
        }
        Ok(())
    }
}

fn typed_config(filter: &HttpFilter) -> Option<&Any> {
    if let Some(http_filter::ConfigType::TypedConfig(config)) = &filter.config_type { Some(config) } else { None }
}

/// Whether a listener's RBAC filter denies the requests for which the route configuration has no rules. The filter must
/// either allow nobody, or be empty, as on an API gateway where only some routes have rules.
fn denies_by_default(rbac: &HttpRbac) -> Result<bool, Fault> {
    if *rbac == HttpRbac::default() {
        return Ok(false);
    }

    // Action 0 is ALLOW.
    let allows_nobody = rbac.rules.as_ref().is_some_and(|rules| rules.policies.is_empty() && rules.action == 0);
    if !allows_nobody || rbac.matcher.is_some() {
        return Err("RBAC rules have to be in the route configuration".to_owned());
    }
    Ok(true)
}

/// The sorted names of the headers that are removed from each request before it is routed.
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
