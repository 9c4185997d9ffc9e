//! Static listeners that expose single paths of Envoy's admin interface, such as its metrics.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde_json::{Value, json};
use weft_client::Address;

use super::endpoint;

const ADMIN_CLUSTER: &str = "self_admin";

/// A page of Envoy's admin interface that a static listener can expose.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AdminPage {
    /// The `envoy_*` config key that holds the address of the static listener.
    pub(super) key: &'static str,
    /// The listener's name.
    listener: &'static str,
    /// The page's path on the static listener.
    path: &'static str,
    /// The page's path on the admin interface.
    admin_path: &'static str,
}

impl AdminPage {
    pub(super) fn is_health_check(&self) -> bool {
        self.path == "/ready"
    }
}

/// All pages of Envoy's admin interface that static listeners can expose.
pub(super) const ADMIN_PAGES: &[AdminPage] = &[
    AdminPage {
        key: "envoy_prometheus_bind_addr",
        listener: "envoy_prometheus_metrics_listener",
        path: "/metrics",
        admin_path: "/stats/prometheus",
    },
    AdminPage {
        key: "envoy_stats_bind_addr",
        listener: "envoy_metrics_listener",
        path: "/stats",
        admin_path: "/stats",
    },
    AdminPage { key: "envoy_ready_bind_addr", listener: "envoy_ready_listener", path: "/ready", admin_path: "/ready" },
];

/// A page of Envoy's admin interface, and the address of the static listener that exposes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExposedPage {
    pub(super) page: &'static AdminPage,
    pub(super) bind: SocketAddr,
    /// Whether a connection may begin with a header of the PROXY protocol, as that of a load balancer's check does.
    pub(super) takes_proxy_header: bool,
}

/// The cluster through which the static listeners reach Envoy's admin interface.
pub(super) fn admin_cluster(admin: SocketAddr) -> Value {
    let reachable = match admin.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        IpAddr::V4(_) | IpAddr::V6(_) => admin.ip(),
    };
    endpoint::cluster(ADMIN_CLUSTER, &[Address::plain(SocketAddr::new(reachable, admin.port()))])
}

/// Envoy's JSON for the listener of one exposed page.
pub(super) fn listener(exposed: &ExposedPage) -> Value {
    let mut listener = json!({
        "name": exposed.page.listener,
        "address": endpoint::socket(exposed.bind),
        "filter_chains": [{ "filters": [{
            "name": "envoy.filters.network.http_connection_manager",
            "typed_config": connection_manager(exposed.page),
        }] }],
    });

    if exposed.takes_proxy_header {
        listener["listener_filters"] = json!([{
            "name": "envoy.filters.listener.proxy_protocol",
            "typed_config": {
                "@type": "type.googleapis.com/envoy.extensions.filters.listener.proxy_protocol.v3.ProxyProtocol",
                "allow_requests_without_proxy_protocol": true,
            },
        }]);
    }
    listener
}

/// An HTTP connection manager that forwards the page's path to the admin interface, and answers all others with 404.
fn connection_manager(page: &AdminPage) -> Value {
    let to_admin = json!({
        "match": { "path": page.path },
        "route": { "cluster": ADMIN_CLUSTER, "prefix_rewrite": page.admin_path },
    });
    let not_found = json!({ "match": { "prefix": "/" }, "direct_response": { "status": 404 } });

    let mut manager = json!({
        "@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": page.listener,
        "codec_type": "HTTP1",
        "route_config": {
            "name": page.listener,
            "virtual_hosts": [{ "name": page.listener, "domains": ["*"], "routes": [to_admin, not_found] }],
        },
        "http_filters": [{
            "name": "envoy.filters.http.router",
            "typed_config": { "@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router" },
        }],
    });

    if page.is_health_check() {
        // HAProxy checks with HTTP/1.0 by default.
        manager["http_protocol_options"] = json!({ "accept_http_10": true, "default_host_for_http_10": "localhost" });
    }
    manager
}
