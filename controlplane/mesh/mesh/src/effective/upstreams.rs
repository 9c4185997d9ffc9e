//! Applies config entries to the upstreams of a proxy. In ascending precedence: `proxy-defaults`, `service-defaults` of
//! the upstream, `UpstreamConfig.Defaults` and `UpstreamConfig.Overrides` of the caller, and the registration.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use weft_model::ServiceName;
use weft_model::catalog::{DestinationType, MeshGateway, MeshGatewayMode, Proxy, Upstream};
use weft_model::config_entry::{ProxyDefaults, ServiceDefaults, UpstreamDefaults};
use weft_model::discovery_chain::set_protocol;
use weft_state::StateView;

use super::{fill, first};

/// The upstream name that stands for all upstreams.
const ALL: &str = "*";

pub(super) struct Sources {
    /// The `service-defaults` of the service that the proxy represents.
    pub(super) own: ServiceDefaults,
    pub(super) proxy_defaults: ProxyDefaults,
    /// The mesh gateway mode in the proxy's registration.
    pub(super) registered_gateway: MeshGatewayMode,
}

impl Sources {
    /// Adds to each registered upstream the settings of config entries that its registration lacks.
    pub(super) fn fill(&self, view: &StateView<'_>, proxy: &mut Proxy) {
        let services =
            proxy.upstreams.iter_mut().filter(|upstream| upstream.destination_type == DestinationType::Service);
        for upstream in services {
            if upstream.mesh_gateway.mode.is_empty() {
                upstream.mesh_gateway.mode = self.gateway(&upstream.destination_name, &upstream.destination_peer);
            }
            let config = if upstream.destination_peer.is_empty() {
                self.config(view, &upstream.destination_name, &upstream.destination_port)
            } else {
                self.config_at_peer(view, upstream)
            };
            fill(&mut upstream.config, &config);
        }
    }

    /// Adds the upstreams that config entries define and the proxy's registration does not.
    pub(super) fn add_unregistered(&self, view: &StateView<'_>, proxy: &mut Proxy) {
        let services = proxy.upstreams.iter().filter(|upstream| upstream.destination_type == DestinationType::Service);
        let registered: BTreeSet<_> = services.map(|upstream| upstream.destination_name.clone()).collect();

        let wildcard = self.for_all().map(|_| ServiceName::from(ALL));
        let overrides = self
            .own
            .upstream_config
            .iter()
            .flat_map(|config| &config.overrides)
            .filter(|upstream| upstream.peer.is_empty());
        let configured =
            wildcard.into_iter().chain(overrides.map(|upstream| ServiceName::from(upstream.name.as_str())));

        proxy.upstreams.extend(configured.filter(|name| !registered.contains(name)).map(|name| Upstream {
            mesh_gateway: MeshGateway { mode: self.gateway(&name, "") },
            config: self.config(view, &name, ""),
            destination_name: name,
            ..Upstream::default()
        }));
    }

    fn for_all(&self) -> Option<&UpstreamDefaults> {
        self.own.upstream_config.as_ref()?.defaults.as_ref()
    }

    fn for_one(&self, name: &ServiceName, peer: &str) -> Option<&UpstreamDefaults> {
        self.own
            .upstream_config
            .as_ref()?
            .overrides
            .iter()
            .find(|upstream| upstream.name == name.as_str() && upstream.peer == peer)
    }

    pub(super) fn gateway(&self, name: &ServiceName, peer: &str) -> MeshGatewayMode {
        let mode = |settings: Option<&UpstreamDefaults>| {
            settings.map(|settings| settings.mesh_gateway.mode.clone()).unwrap_or_default()
        };
        first(&[
            &mode(self.for_one(name, peer)),
            &mode(self.for_one(name, "")),
            &self.registered_gateway,
            &mode(self.for_all()),
            &self.own.mesh_gateway.mode,
            &self.proxy_defaults.mesh_gateway.mode,
        ])
    }

    /// The settings for a service of a cluster peer: those of the caller, and the protocol that the peer has sent.
    fn config_at_peer(&self, view: &StateView<'_>, upstream: &Upstream) -> Map<String, Value> {
        let mut config = self.for_all().map(settings_of).unwrap_or_default();
        config.extend(
            self.for_one(&upstream.destination_name, &upstream.destination_peer).map(settings_of).unwrap_or_default(),
        );
        config.extend(crate::peers::protocol(view, upstream).map(|protocol| ("protocol".to_owned(), protocol.into())));
        config
    }

    fn config(&self, view: &StateView<'_>, name: &ServiceName, port: &str) -> Map<String, Value> {
        let mut config = self.for_all().map(settings_of).unwrap_or_default();
        // A block like `limits` in the `UpstreamConfig.Overrides` of one upstream replaces the block in
        // `UpstreamConfig.Defaults` as a whole.
        config.extend(self.for_one(name, "").map(settings_of).unwrap_or_default());
        if *name != ALL
            && !config.contains_key("protocol")
            && let Some(protocol) = declared_protocol(view, name, port)
        {
            config.insert("protocol".to_owned(), protocol.into());
        }
        config
    }
}

/// The protocol of a service's port, if a config entry sets it.
#[must_use]
pub fn declared_protocol(view: &StateView<'_>, service: &ServiceName, port: &str) -> Option<String> {
    if !port.is_empty()
        && let Some(defaults) = view.document::<ServiceDefaults>(service.as_str())
        && let Some(protocol) = defaults.port_protocol(port)
    {
        return Some(protocol.to_owned());
    }
    set_protocol(view, service.as_str())
}

/// Converts the upstream settings of a config entry to the keys of an upstream's `Config` map.
fn settings_of(settings: &UpstreamDefaults) -> Map<String, Value> {
    let text = |value: &str| (!value.is_empty()).then(|| Value::from(value));
    let all = [
        ("envoy_listener_json", text(&settings.envoy_listener_json)),
        ("envoy_cluster_json", text(&settings.envoy_cluster_json)),
        ("protocol", text(&settings.protocol)),
        ("connect_timeout_ms", (settings.connect_timeout_ms > 0).then(|| settings.connect_timeout_ms.into())),
        ("limits", settings.limits.as_ref().and_then(|limits| weft_codec::json::to_value(limits).ok())),
        (
            "passive_health_check",
            settings.passive_health_check.as_ref().and_then(|check| weft_codec::json::to_value(check).ok()),
        ),
        (
            "active_health_check",
            settings.active_health_check.as_ref().and_then(|check| weft_codec::json::to_value(check).ok()),
        ),
        ("retry_budget", settings.retry_budget.as_ref().and_then(|budget| weft_codec::json::to_value(budget).ok())),
        ("pool", settings.pool.as_ref().and_then(|pool| weft_codec::json::to_value(pool).ok())),
        ("balance_outbound_connections", text(&settings.balance_outbound_connections)),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}
