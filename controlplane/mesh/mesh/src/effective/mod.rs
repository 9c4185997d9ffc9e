//! The effective configuration of a proxy, for the REST API and for xDS. The registration takes precedence over the
//! `service-defaults` of the service that the proxy represents, and those over `proxy-defaults`.

mod upstreams;

pub use upstreams::declared_protocol;

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use weft_model::ServiceName;
use weft_model::Topic;
use weft_model::catalog::{MeshGatewayMode, Proxy, ProxyMode, Service, ServiceKind, Upstream, is_same_setting};
use weft_model::config_entry::{CLUSTER_DEFAULTS_NAME, Kind};
use weft_model::config_entry::{EnvoyExtension, PROXY_DEFAULTS_NAME, Protocol, ProxyDefaults, ServiceDefaults};
use weft_state::StateView;

use crate::mesh_gateways::GatewayMode;
use crate::names;
use crate::opaque::Opaque;

/// A proxy or gateway instance with its effective configuration, as `merge-central-config` shows it. A transparent
/// proxy also gets the upstreams that only config entries define.
#[must_use]
pub fn service(view: &StateView<'_>, service: &Service) -> Service {
    let (mut proxy, entries) = merged(view, service);
    if proxy.mode == ProxyMode::Transparent {
        entries.add_unregistered(view, &mut proxy);
    }
    Service { proxy: Some(proxy.into()), ..service.clone() }
}

/// The effective configuration of a proxy. Its upstreams are those of the registration, in the same order.
#[must_use]
pub fn proxy(view: &StateView<'_>, service: &Service) -> Proxy {
    merged(view, service).0
}

/// The protocol in the effective configuration of a proxy or an upstream.
pub fn protocol_in(config: &Map<String, Value>) -> Protocol {
    Opaque::new("", [config]).text("protocol", &mut Vec::new()).map_or(Protocol::Tcp, Protocol::parse)
}

/// Like [`proxy`], without the upstreams.
pub(crate) fn without_upstreams(view: &StateView<'_>, service: &Service) -> Proxy {
    merged_with(view, service, Vec::new()).0
}

/// The effective configuration of an upstream that the registration of the proxy does not have. An empty `port` is the
/// default one.
pub fn unregistered_upstream(view: &StateView<'_>, service: &Service, name: &ServiceName, port: &str) -> Upstream {
    let upstream =
        Upstream { destination_name: name.clone(), destination_port: port.to_owned(), ..Upstream::default() };
    completed(view, service, upstream)
}

/// Like [`unregistered_upstream`], for an upstream that may name a datacenter or a peer.
pub(crate) fn completed(view: &StateView<'_>, service: &Service, upstream: Upstream) -> Upstream {
    let (merged, _) = merged_with(view, service, vec![upstream.clone()]);
    merged.upstreams.into_iter().next().unwrap_or(upstream)
}

/// The mesh gateway mode that a proxy's registration, or the `service-defaults` of its service, sets for an upstream.
/// `proxy-defaults` does not count here, because the `service-defaults` of each target takes precedence over it.
pub fn chosen_gateway_mode(view: &StateView<'_>, service: &Service, upstream: &Upstream) -> Option<GatewayMode> {
    let proxy = service.proxy.as_deref();
    let name = names::upstream(upstream);
    let registered = proxy.and_then(|proxy| {
        proxy
            .upstreams
            .iter()
            .find(|other| other.destination_name == upstream.destination_name && names::upstream(other) == name)
    });
    if let Some(registered) = registered
        && let Some(mode) = GatewayMode::parse(&registered.mesh_gateway.mode)
    {
        return Some(mode);
    }

    let represented = service.proxy_identity()?;
    let sources = upstreams::Sources {
        own: view.service_defaults(represented.as_str()).unwrap_or_default(),
        proxy_defaults: ProxyDefaults::default(),
        registered_gateway: proxy.map(|proxy| proxy.mesh_gateway.mode.clone()).unwrap_or_default(),
    };
    GatewayMode::parse(&sources.gateway(&upstream.destination_name, &upstream.destination_peer))
}

fn merged(view: &StateView<'_>, service: &Service) -> (Proxy, upstreams::Sources) {
    merged_with(view, service, service.proxy.as_ref().map(|proxy| proxy.upstreams.clone()).unwrap_or_default())
}

/// Merges a registration that has these upstreams in place of its own.
fn merged_with(view: &StateView<'_>, service: &Service, upstreams: Vec<Upstream>) -> (Proxy, upstreams::Sources) {
    let mut proxy = Proxy { upstreams, ..service.proxy.as_deref().cloned().unwrap_or_default() };
    let is_sidecar = service.kind == ServiceKind::ConnectProxy;
    let represented = if is_sidecar { proxy.destination_service_name.as_str() } else { service.name.as_str() };
    let own = view.service_defaults(represented).unwrap_or_default();
    let proxy_defaults = view.proxy_defaults().unwrap_or_default();
    // That entry also decides which certificate a proxy gets, so it concerns those that read none of its settings.
    view.note(Topic::ConfigEntry(Kind::ClusterDefaults, CLUSTER_DEFAULTS_NAME.to_owned()));
    fill(&mut proxy.config, &config(&own, proxy_defaults.config.iter()));
    // The mesh gateway mode of upstreams depends on the mode in the proxy's registration, not on the effective one.
    let registered_gateway = proxy.mesh_gateway.mode.clone();
    fill_rest(&mut proxy, &own, &proxy_defaults);
    let entries = upstreams::Sources { own, proxy_defaults, registered_gateway };
    entries.fill(view, &mut proxy);
    (proxy, entries)
}

/// Some settings of the `Config` map that config entries give the sidecars of a service.
pub(crate) fn central_config(view: &StateView<'_>, service: &str, keys: &[&str]) -> Map<String, Value> {
    let general = view.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME).into_iter().flat_map(|defaults| &defaults.config);
    let wanted = general.filter(|(key, _)| keys.iter().any(|wanted| is_same_setting(key, wanted)));
    config(view.document(service).unwrap_or(&ServiceDefaults::default()), wanted)
}

/// The protocol in the effective configuration of a sidecar.
pub fn protocol(view: &StateView<'_>, sidecar: &Proxy) -> Protocol {
    let mut config = sidecar.config.clone();
    fill(&mut config, &central_config(view, sidecar.destination_service_name.as_str(), &["protocol"]));
    protocol_in(&config)
}

/// Whether the effective configuration of a sidecar has the transparent mode.
#[must_use]
pub fn is_transparent(view: &StateView<'_>, sidecar: &Service) -> bool {
    if sidecar.kind != ServiceKind::ConnectProxy {
        return false;
    }
    let Some(proxy) = sidecar.proxy.as_deref() else { return false };

    let mut mode = proxy.mode;
    if mode == ProxyMode::Default
        && let Some(defaults) = view.document::<ServiceDefaults>(proxy.destination_service_name.as_str())
    {
        mode = defaults.mode;
    }
    if mode == ProxyMode::Default
        && let Some(defaults) = view.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME)
    {
        mode = defaults.mode;
    }
    mode == ProxyMode::Transparent
}

/// The `Config` map of a proxy that results from the config entries, without the registration. `general` are the settings
/// of `proxy-defaults`.
fn config<'a>(
    defaults: &ServiceDefaults,
    general: impl Iterator<Item = (&'a String, &'a Value)>,
) -> Map<String, Value> {
    let unless_empty = |value: &str| (!value.is_empty()).then(|| Value::from(value));
    let unless_zero = |value: u64| (value > 0).then(|| Value::from(value));
    let settings = [
        ("protocol", unless_empty(&defaults.protocol)),
        ("max_inbound_connections", unless_zero(defaults.max_inbound_connections.into())),
        ("max_request_headers_kb", defaults.max_request_headers_kb.map(Value::from)),
        ("local_connect_timeout_ms", unless_zero(defaults.local_connect_timeout_ms)),
        ("local_request_timeout_ms", unless_zero(defaults.local_request_timeout_ms)),
        ("balance_inbound_connections", unless_empty(&defaults.balance_inbound_connections)),
    ];

    let mut config: Map<_, _> =
        settings.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
    fill(&mut config, general.filter(|(key, _)| !is_ignored_protocol(key)));
    config
}

/// Whether a key of `proxy-defaults` is `protocol` in another spelling. Discovery chains ignore it, as in Consul, so
/// the public listener must ignore it too: both ends of a connection need the same protocol.
pub(crate) fn is_ignored_protocol(key: &str) -> bool {
    key != "protocol" && is_same_setting(key, "protocol")
}

/// Fills the fields outside `Config` that a registration leaves unset: first from the `service-defaults` of the proxy's
/// own service, then from `proxy-defaults`.
///
/// Flags are on if any of the three sources sets them.
fn fill_rest(proxy: &mut Proxy, own: &ServiceDefaults, proxy_defaults: &ProxyDefaults) {
    if proxy.mesh_gateway.mode.is_empty() {
        proxy.mesh_gateway.mode = first(&[&own.mesh_gateway.mode, &proxy_defaults.mesh_gateway.mode]);
    }
    let modes = [proxy.mode, own.mode, proxy_defaults.mode];
    proxy.mode = modes.into_iter().find(|mode| *mode != ProxyMode::Default).unwrap_or_default();

    for central in own.transparent_proxy.iter().chain(&proxy_defaults.transparent_proxy) {
        let transparent = proxy.transparent_proxy.get_or_insert_default();
        if transparent.outbound_listener_port == 0 {
            transparent.outbound_listener_port = central.outbound_listener_port;
        }
        transparent.dialed_directly |= central.dialed_directly;
        transparent.tproxy |= central.tproxy;
    }

    proxy.expose.checks |= own.expose.checks || proxy_defaults.expose.checks;
    for central in [&own.expose.paths, &proxy_defaults.expose.paths] {
        if proxy.expose.paths.is_empty() {
            proxy.expose.paths.clone_from(central);
        }
    }

    if proxy.access_logs.is_none() {
        // Serializing plain data cannot fail.
        proxy.access_logs = proxy_defaults.access_logs.as_ref().and_then(|logs| weft_codec::json::to_value(logs).ok());
    }

    // The extensions of a registration replace those of config entries, except mandatory ones: those that are
    // `Required` or whose purpose is to refuse calls.
    let registered = &proxy.envoy_extensions;
    let stays = |item: &&Value| registered.is_empty() || (EnvoyExtension::must_run(item) && !registered.contains(item));
    let central = proxy_defaults.envoy_extensions.iter().chain(&own.envoy_extensions).filter(stays);
    proxy.envoy_extensions = central.chain(registered).cloned().collect();
}

/// The first of these modes that is set.
fn first(modes: &[&MeshGatewayMode]) -> MeshGatewayMode {
    modes.iter().copied().find(|mode| !mode.is_empty()).cloned().unwrap_or_default()
}

/// Adds to `config` the settings of the config entries in `central` that it lacks, also in nested maps. Keys are
/// compared like setting names: `MaxFailures` equals `max_failures`. A setting that is `null` or an empty string counts
/// as missing.
fn fill<'a>(config: &mut Map<String, Value>, central: impl IntoIterator<Item = (&'a String, &'a Value)>) {
    let folded = |key: &str| key.replace('_', "").to_ascii_lowercase();
    // Of several spellings, the first one counts.
    let mut spellings: BTreeMap<_, _> = config.keys().rev().map(|key| (folded(key), key.clone())).collect();

    for (key, value) in central {
        let spelling = spellings.entry(folded(key)).or_insert_with(|| key.clone());
        let Some(existing) = config.get_mut(spelling.as_str()) else {
            config.insert(key.clone(), value.clone());
            continue;
        };

        if let (Value::Object(inner), Value::Object(central)) = (&mut *existing, value) {
            fill(inner, central);
        } else if existing.is_null() || existing.as_str() == Some("") {
            existing.clone_from(value);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    #[test]
    fn central_settings_replace_only_those_that_are_not_set() {
        let mut config = json!({"Protocol": "", "bind_address": null, "bind_port": 0, "Limits": {"a": 1}});
        let central = json!({"protocol": "http", "bind_address": "::1", "bind_port": 5, "limits": {"A": 2, "b": 2}});
        fill(config.as_object_mut().unwrap(), central.as_object().unwrap());
        let expected = json!({"Protocol": "http", "bind_address": "::1", "bind_port": 0, "Limits": {"a": 1, "b": 2}});
        assert_eq!(config, expected);
    }
}
