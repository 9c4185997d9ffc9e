//! Finds settings that are stored but not supported by proxies.
//!
//! The supported fields are listed by path, and every other field with a value gives a notice. A field that is added
//! to a config entry gives a notice until its path is listed here.

use serde::Serialize;
use serde_json::Value;
use weft_model::catalog::{Proxy, Upstream};
use weft_model::config_entry::{ConfigEntry, EnvoyExtension, ServiceResolver};
use weft_model::faults::Faults;
use weft_model::filter::{Filter, HEALTH_ROW};

use crate::Notice;
use crate::effective::is_ignored_protocol;
use crate::opaque::Opaque;
use crate::plan::check_tracing;

/// The supported keys of the `Config` map of a sidecar.
const PROXY_CONFIG: &[&str] = &[
    "protocol",
    "bind_address",
    "bind_port",
    "local_connect_timeout_ms",
    "local_request_timeout_ms",
    "local_idle_timeout_ms",
    "max_request_headers_kb",
    "max_inbound_connections",
    "balance_inbound_connections",
    "envoy_public_listener_json",
    "envoy_local_cluster_json",
];

/// The supported keys of the `Config` map of a gateway.
const GATEWAY_CONFIG: &[&str] = &[
    "connect_timeout_ms",
    "envoy_gateway_no_default_bind",
    "envoy_gateway_bind_tagged_addresses",
    "envoy_gateway_bind_addresses",
    "envoy_mesh_gateway_no_default_bind",
    "envoy_mesh_gateway_bind_tagged_addresses",
    "envoy_mesh_gateway_bind_addresses",
];

/// The keys of the `Config` map of sidecars and gateways for the spans of their listeners.
const TRACING_CONFIG: &[&str] = &["tracing", "envoy_listener_tracing_json"];

/// The keys of the `Config` map of sidecars and gateways that `weft connect envoy` reads.
const BOOTSTRAP_CONFIG: &[&str] = &[
    "envoy_dogstatsd_url",
    "envoy_extra_static_clusters_json",
    "envoy_extra_static_listeners_json",
    "envoy_extra_stats_sinks_json",
    "envoy_prometheus_bind_addr",
    "envoy_ready_bind_addr",
    "envoy_stats_bind_addr",
    "envoy_stats_config_json",
    "envoy_stats_flush_interval",
    "envoy_stats_tags",
    "envoy_statsd_url",
    "envoy_tracing_json",
    "weft_stats",
];

/// The supported keys of an upstream's `Config` map.
const UPSTREAM_CONFIG: &[&str] = &[
    "protocol",
    "connect_timeout_ms",
    "limits",
    "passive_health_check",
    "active_health_check",
    "balance_outbound_connections",
    "retry_budget",
    "pool",
    "server_names",
    "envoy_listener_json",
    "envoy_cluster_json",
];
const LIMITS: &[&str] = &["max_connections", "max_pending_requests", "max_concurrent_requests"];
const PASSIVE_HEALTH_CHECK: &[&str] = &[
    "interval",
    "max_failures",
    "enforcing_consecutive_5xx",
    "max_ejection_percent",
    "base_ejection_time",
    "max_ejection_time",
    "gateway_failures",
    "failure_percent",
];
const ACTIVE_HEALTH_CHECK: &[&str] = &["http", "grpc", "tcp", "interval", "timeout"];
const RETRY_BUDGET: &[&str] = &["percent", "min_concurrency"];
const POOL: &[&str] = &["idle_timeout", "max_age", "max_requests", "keepalive"];
const KEEPALIVE: &[&str] = &["time", "interval", "probes"];

/// The supported fields of the `Proxy` block of a registration. Upstreams are checked separately.
const PROXY: &[&str] = &[
    "DestinationServiceName",
    "DestinationServiceID",
    "LocalServiceAddress",
    "LocalServicePort",
    "LocalServiceSocketPath",
    "Mode",
    "TransparentProxy",
    "Config",
    "Upstreams",
    "MeshGateway",
    "Expose.Paths",
    "EnvoyExtensions",
];

/// The supported fields of an upstream. `plan` reports unsupported values of `Datacenter` and `DestinationPeer`.
const UPSTREAM: &[&str] = &[
    "DestinationType",
    "DestinationName",
    "DestinationPort",
    "DestinationPeer",
    "Datacenter",
    "LocalBindAddress",
    "LocalBindPort",
    "LocalBindSocketPath",
    "LocalBindSocketMode",
    "MeshGateway",
    "Config",
];

const SERVICE_DEFAULTS: &[&str] = &[
    "Name",
    "Meta",
    "Protocol",
    "Mode",
    "TransparentProxy",
    "MutualTLSMode",
    "MaxInboundConnections",
    "LocalConnectTimeoutMs",
    "LocalRequestTimeoutMs",
    "BalanceInboundConnections",
    "Expose.Paths",
    "RateLimits",
    "ExtAuthz",
    "MaxConnectionAge",
    "PreserveHeaderCase",
    "HTTP2BetweenSidecars",
    "PortProtocols",
    "MeshGateway",
    "EnvoyExtensions",
    "UpstreamConfig.Defaults.Protocol",
    "UpstreamConfig.Defaults.ConnectTimeoutMs",
    "UpstreamConfig.Defaults.Limits",
    "UpstreamConfig.Defaults.PassiveHealthCheck",
    "UpstreamConfig.Defaults.ActiveHealthCheck",
    "UpstreamConfig.Defaults.BalanceOutboundConnections",
    "UpstreamConfig.Defaults.RetryBudget",
    "UpstreamConfig.Defaults.Pool",
    "UpstreamConfig.Defaults.MeshGateway",
    "UpstreamConfig.Defaults.EnvoyListenerJSON",
    "UpstreamConfig.Defaults.EnvoyClusterJSON",
    "UpstreamConfig.Overrides.Name",
    "UpstreamConfig.Overrides.Protocol",
    "UpstreamConfig.Overrides.ConnectTimeoutMs",
    "UpstreamConfig.Overrides.Limits",
    "UpstreamConfig.Overrides.PassiveHealthCheck",
    "UpstreamConfig.Overrides.ActiveHealthCheck",
    "UpstreamConfig.Overrides.BalanceOutboundConnections",
    "UpstreamConfig.Overrides.RetryBudget",
    "UpstreamConfig.Overrides.Pool",
    "UpstreamConfig.Overrides.MeshGateway",
    "UpstreamConfig.Overrides.EnvoyListenerJSON",
    "UpstreamConfig.Overrides.EnvoyClusterJSON",
];

const PROXY_DEFAULTS: &[&str] = &[
    "Name",
    "Meta",
    "Config",
    "Mode",
    "TransparentProxy",
    "MutualTLSMode",
    "AccessLogs",
    "Expose.Paths",
    "PrioritizeByLocality",
    "MeshGateway",
    "EnvoyExtensions",
];

/// weft fetches remote keys itself: asynchronously, with retries, and with the SNI of the URL.
const JWT_PROVIDER: &[&str] = &[
    "Name",
    "Meta",
    "JSONWebKeySet.Local",
    "JSONWebKeySet.Remote.URI",
    "JSONWebKeySet.Remote.RequestTimeoutMs",
    "JSONWebKeySet.Remote.CacheDuration",
    "JSONWebKeySet.Remote.FetchAsynchronously",
    "JSONWebKeySet.Remote.UseSNI",
    "JSONWebKeySet.Remote.RetryPolicy",
    "JSONWebKeySet.Remote.JWKSCluster.DiscoveryType",
    "JSONWebKeySet.Remote.JWKSCluster.ConnectTimeout",
    "JSONWebKeySet.Remote.JWKSCluster.TLSCertificates.TrustedCA",
    "Issuer",
    "Audiences",
    "Locations",
    "Forwarding",
    "ClockSkewSeconds",
    "CacheConfig",
    "ClaimHeaders",
];

const MESH: &[&str] = &["Meta", "TLS", "HTTP", "AllowEnablingPermissiveMutualTLS", "TransparentProxy", "Peering"];

/// The only supported value of the settings that balance connections.
pub(crate) const EXACT: &str = "exact_balance";

/// The supported service protocols. Proxies treat any other name as `tcp`.
const PROTOCOLS: &[&str] = &["", "tcp", "http", "http2", "grpc"];

/// Reports unsupported settings of a proxy's registration, except those of its upstreams.
pub(crate) fn proxy(about: &str, proxy: &Proxy, notices: &mut Vec<Notice>) {
    unlisted(about, proxy, PROXY, notices);
    extensions(about, &proxy.envoy_extensions, notices);
    let config = Opaque::new(about, [&proxy.config]);
    config.report_unknown(&[PROXY_CONFIG, TRACING_CONFIG, BOOTSTRAP_CONFIG].concat(), notices);
    protocol(about, config.text("protocol", &mut Vec::new()).unwrap_or_default(), notices);
}

/// Reports unsupported settings of a gateway's registration.
pub(crate) fn gateway(about: &str, proxy: &Proxy, notices: &mut Vec<Notice>) {
    unlisted(about, proxy, &["Config"], notices);
    Opaque::new(about, [&proxy.config])
        .report_unknown(&[GATEWAY_CONFIG, TRACING_CONFIG, BOOTSTRAP_CONFIG].concat(), notices);
}

/// Reports unsupported settings in the registration of an upstream.
pub(crate) fn upstream(about: &str, upstream: &Upstream, notices: &mut Vec<Notice>) {
    unlisted(about, upstream, UPSTREAM, notices);
    let config = Opaque::new(about, [&upstream.config]);
    config.report_unknown(UPSTREAM_CONFIG, notices);
    config.check_blocks(&["limits", "passive_health_check", "active_health_check", "retry_budget", "pool"], notices);
    // Drop the notice about a protocol that is not a string, because `plan` reports it.
    protocol(about, config.text("protocol", &mut Vec::new()).unwrap_or_default(), notices);
    config.section("limits").report_unknown(LIMITS, notices);
    config.section("passive_health_check").report_unknown(PASSIVE_HEALTH_CHECK, notices);
    config.section("active_health_check").report_unknown(ACTIVE_HEALTH_CHECK, notices);
    config.section("retry_budget").report_unknown(RETRY_BUDGET, notices);
    config.section("pool").report_unknown(POOL, notices);
    config.section("pool").section("keepalive").report_unknown(KEEPALIVE, notices);
}

/// Reports unsupported settings of a config entry.
#[must_use]
pub fn entry(entry: &ConfigEntry) -> Vec<Notice> {
    let about = format!("{} {}", entry.kind().as_str(), entry.name());
    let mut notices = Vec::new();
    match entry {
        ConfigEntry::ServiceDefaults(defaults) => {
            unlisted(&about, defaults, SERVICE_DEFAULTS, &mut notices);
            extensions(&about, &defaults.envoy_extensions, &mut notices);
            protocol(&about, &defaults.protocol, &mut notices);
        }
        ConfigEntry::ProxyDefaults(defaults) => {
            unlisted(&about, defaults, PROXY_DEFAULTS, &mut notices);
            extensions(&about, &defaults.envoy_extensions, &mut notices);
            let config = Opaque::new(&about, [&defaults.config]);
            config.report_unknown(
                &[PROXY_CONFIG, GATEWAY_CONFIG, TRACING_CONFIG, BOOTSTRAP_CONFIG].concat(),
                &mut notices,
            );
            let ignored = defaults.config.keys().filter(|key| is_ignored_protocol(key));
            let reason = |key: &String| format!("Config {key} has no effect: this key must be written \"protocol\"");
            notices.extend(ignored.map(|key| Notice::new(&about, reason(key))));
            protocol(&about, config.text("protocol", &mut notices).unwrap_or_default(), &mut notices);
            values(&config, &mut notices);
        }
        ConfigEntry::Mesh(mesh) => unlisted("mesh", mesh, MESH, &mut notices),
        ConfigEntry::ServiceResolver(resolver) => subsets(&about, resolver, &mut notices),
        ConfigEntry::IngressGateway(_)
        | ConfigEntry::TerminatingGateway(_)
        | ConfigEntry::ApiGateway(_)
        | ConfigEntry::HttpRoute(_)
        | ConfigEntry::TcpRoute(_)
        | ConfigEntry::InlineCertificate(_)
        | ConfigEntry::FileSystemCertificate(_) => {}
        ConfigEntry::JwtProvider(provider) => unlisted(&about, provider, JWT_PROVIDER, &mut notices),
        ConfigEntry::ServiceRouter(_)
        | ConfigEntry::ServiceSplitter(_)
        | ConfigEntry::ServiceIntentions(_)
        | ConfigEntry::ExportedServices(_)
        | ConfigEntry::Invariant(_) => {}
    }
    notices
}

/// Reports invalid values in the `Config` map of `proxy-defaults`. The plan of each affected proxy reports them too.
fn values(config: &Opaque<'_>, notices: &mut Vec<Notice>) {
    config.port("bind_port", notices);
    check_tracing(config, notices);
    let stats = config.parsed("weft_stats", notices, |text| Ok(text.to_owned()));
    if let Some(other) = stats.filter(|text| !["", "essential", "all"].contains(&text.as_str())) {
        let reason = format!("Config weft_stats is {other:?}, so no Envoy starts: expected \"essential\" or \"all\"");
        notices.push(config.notice(reason));
    }
    for number in [
        "local_connect_timeout_ms",
        "local_request_timeout_ms",
        "local_idle_timeout_ms",
        "max_request_headers_kb",
        "max_inbound_connections",
    ] {
        config.number(number, notices);
    }
    config.is("balance_inbound_connections", EXACT, notices);
    for address in ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr", "envoy_ready_bind_addr"] {
        config.address(address, notices);
    }
}

/// Reports extensions that are invalid or not supported.
fn extensions(about: &str, extensions: &[Value], notices: &mut Vec<Notice>) {
    for (position, item) in extensions.iter().enumerate() {
        match EnvoyExtension::read(item) {
            Ok(extension) if extension.settings.is_some() => {}
            Ok(extension) => {
                notices.push(Notice::no_effect(about, format!("EnvoyExtensions[{position}] {}", extension.name)));
            }
            Err(inner) => {
                let mut faults = Faults::default();
                faults.extend_from(&format!("EnvoyExtensions[{position}]"), inner);
                notices.extend(faults.0.iter().map(|fault| Notice::new(about, fault.to_string())));
            }
        }
    }
}

fn protocol(about: &str, name: &str, notices: &mut Vec<Notice>) {
    if !PROTOCOLS.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        notices.push(Notice::new(about, format!("protocol {name:?} is unknown; proxies treat it as tcp")));
    }
}

/// Reports subset filters with unknown fields, which validation accepts.
fn subsets(about: &str, resolver: &ServiceResolver, notices: &mut Vec<Notice>) {
    for (name, subset) in resolver.subsets.iter().filter(|(_, subset)| !subset.filter.is_empty()) {
        if let Err(why) = Filter::parse(&subset.filter, &HEALTH_ROW) {
            notices.push(Notice::new(
                about,
                format!("subset {name} has no instances, because its filter is invalid: {why}"),
            ));
        }
    }
}

fn unlisted(about: &str, document: &impl Serialize, effective: &[&str], notices: &mut Vec<Notice>) {
    notices.extend(set_fields(document, effective).into_iter().map(|field| Notice::no_effect(about, field)));
}

/// The paths of all fields of `document` that are set but not in `listed`. A listed path covers all fields below it,
/// and all items of a list.
fn set_fields(document: &impl Serialize, listed: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    if let Ok(document) = serde_json::to_value(document) {
        walk(&document, "", "", listed, &mut found);
    }
    found
}

fn walk(value: &Value, shown: &str, path: &str, listed: &[&str], found: &mut Vec<String>) {
    if is_unset(value) || listed.contains(&path) {
        return;
    }
    let is_below = |known: &&str| known.strip_prefix(path).is_some_and(|rest| rest.starts_with('.'));
    let join = |to: &str, name: &str| if to.is_empty() { name.to_owned() } else { format!("{to}.{name}") };
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                walk(value, &join(shown, name), &join(path, name), listed, found);
            }
        }
        Value::Array(items) if listed.iter().any(is_below) => {
            for (position, item) in items.iter().enumerate() {
                walk(item, &format!("{shown}[{position}]"), path, listed, found);
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Null => {
            found.push(shown.to_owned());
        }
    }
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        // `none`, the default mode of mesh gateways, and `default`, the only namespace, count as not set.
        Value::String(text) => matches!(text.as_str(), "" | "none" | "default"),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    fn notices(document: Value) -> Vec<String> {
        let entry = ConfigEntry::decode(document).unwrap();
        entry.validate().unwrap();
        super::entry(&entry).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn unsupported_fields_are_reported() {
        let defaults = json!({
            "Kind": "service-defaults", "Name": "web", "Protocol": "http", "ExternalSNI": "web.example",
            "MeshGateway": {"Mode": "none"}, "Expose": {"Checks": true}, "Meta": {"a": "b"},
            "UpstreamConfig": {
                "Defaults": {"ConnectTimeoutMs": 1, "MeshGateway": {"Mode": "remote"}},
                "Overrides": [{"Name": "db", "EnvoyClusterJSON": "{}", "Limits": {"MaxConnections": 1}}],
            },
        });
        let about = "service-defaults web: ";
        let end = " is not supported yet and has no effect";
        assert_eq!(notices(defaults), ["Expose.Checks", "ExternalSNI"].map(|field| format!("{about}{field}{end}")));
    }

    #[test]
    fn supported_settings_give_no_notice() {
        for document in [
            json!({"Kind": "service-defaults", "Name": "web", "Protocol": "GRPC", "MutualTLSMode": "strict",
                "TransparentProxy": {}, "Mode": "direct", "MaxInboundConnections": 3}),
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http", "envoy_tracing_json": "{}",
                "LocalConnectTimeoutMs": 5}, "AccessLogs": {"Enabled": true}}),
            json!({"Kind": "mesh", "TLS": {"Incoming": {"TLSMinVersion": "TLSv1_2"}}}),
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "3s", "DefaultSubset": "v1",
                "Subsets": {"v1": {"Filter": "Service.Meta.version == v1", "OnlyPassing": true}}}),
            json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "*", "Action": "allow"}]}),
        ] {
            assert_eq!(notices(document.clone()), [""; 0], "{document}");
        }
    }

    #[test]
    fn an_ignored_spelling_of_the_protocol_is_reported() {
        let found = notices(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"Protocol": "http"}}));
        let reason = "Config Protocol has no effect: this key must be written \"protocol\"";
        assert_eq!(found, [format!("proxy-defaults global: {reason}")]);
    }

    #[test]
    fn invalid_subset_filters_and_unknown_protocols_are_reported() {
        let resolver = json!({"Kind": "service-resolver", "Name": "web", "RequestTimeout": "5s",
            "Subsets": {"v1": {"Filter": "Service.Nope == 1"}}});
        let found = notices(resolver);
        assert!(found[0].contains("Selector \"Service.Nope\" is not valid"), "{found:?}");
        let unknown = notices(json!({"Kind": "service-defaults", "Name": "web", "Protocol": "htttp"}));
        assert!(unknown[0].contains("protocol \"htttp\" is unknown"), "{unknown:?}");
    }
}
