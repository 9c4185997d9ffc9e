//! The admin page `/config_dump`: the xDS resources in use, in the format of Envoy's response. Each resource has the
//! fields that this proxy reads, without private keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use weft_proto::envoy::core::Node;

use super::view::ProxyView;
use crate::access_log::AccessLogs;
use crate::address::NetAddr;
use crate::config::{ByName, Cluster, Discovery, Endpoints, FilterChain, Listener};
use crate::filter::Rules;
use crate::routes::{Action, Host, Routes};
use crate::tls::{ExternalTls, Transport};

/// The whole response to `/config_dump`. `include_eds` adds the endpoints.
pub(super) fn dump(node: &Node, view: &ProxyView, include_eds: bool) -> Value {
    let resources = &view.resources;
    let clusters = sorted(&resources.clusters).into_values().map(|config| json!({ "cluster": cluster(config) }));
    let listeners = sorted(&resources.listeners).into_iter().map(|(name, listener)| state(view, name, listener));
    let routes =
        sorted(&resources.routes).into_iter().map(|(name, table)| json!({ "route_config": routes(name, table) }));

    let leaves = resources.leaves.keys().map(|name| {
        let hidden = json!({ "private_key": { "inline_string": "[redacted]" } });
        json!({ "name": name, "secret": { "name": name, "tls_certificate": hidden } })
    });
    let roots = resources
        .roots
        .keys()
        .map(|name| json!({ "name": name, "secret": { "name": name, "validation_context": {} } }));

    let filters = resources.filters.iter().map(
        |(name, settings)| json!({ "ecds_filter": { "name": name, "typed_config": format!("{:?}", settings.filter) } }),
    );

    let mut configs = vec![
        part("Bootstrap", "bootstrap", json!({ "node": { "id": node.id, "cluster": node.cluster } })),
        part("Clusters", "dynamic_active_clusters", clusters.collect()),
        part("Listeners", "dynamic_listeners", listeners.collect()),
        part("Routes", "dynamic_route_configs", routes.collect()),
        part("Secrets", "dynamic_active_secrets", leaves.chain(roots).collect()),
        part("Ecds", "ecds_filters", filters.collect()),
    ];
    if include_eds {
        let endpoints = sorted(&resources.endpoints)
            .into_iter()
            .map(|(name, endpoints)| json!({ "endpoint_config": assignment(name, endpoints) }));
        configs.push(part("Endpoints", "dynamic_endpoint_configs", endpoints.collect()));
    }
    json!({ "configs": configs })
}

/// Sorts by name.
fn sorted<T>(all: &ByName<T>) -> BTreeMap<&String, &Arc<T>> {
    all.iter().collect()
}

fn part(kind: &str, field: &str, value: Value) -> Value {
    json!({ "@type": format!("type.googleapis.com/envoy.admin.v3.{kind}ConfigDump"), field: value })
}

/// A listener as the control plane has sent it. If the listener does not serve with this configuration, the reason is
/// added.
fn state(view: &ProxyView, name: &str, wire: &Listener) -> Value {
    let mut state = json!({ "name": name });
    let key = if view.config.listeners.contains_key(name) { "active_state" } else { "warming_state" };
    state[key] = json!({ "listener": listener(wire) });
    if let Some(fault) = view.faults.get(name) {
        state["error_state"] = json!({ "details": fault });
    }
    state
}

/// A listener as `/config_dump` shows it.
fn listener(listener: &Listener) -> Value {
    let stat_prefix = &listener.telemetry.stat_prefix;
    let filter = match &listener.service {
        FilterChain::Tcp { rules, proxy } => {
            let weighted = proxy.clusters.iter().map(|(name, weight)| json!({ "name": name, "weight": weight }));
            let clusters = match proxy.clusters.as_slice() {
                [(only, _)] => json!({ "stat_prefix": stat_prefix, "cluster": only }),
                _ => {
                    let clusters = weighted.collect::<Vec<_>>();
                    json!({ "stat_prefix": stat_prefix, "weighted_clusters": { "clusters": clusters } })
                }
            };
            json!({ "tcp_proxy": clusters, "rbac": described(rules.as_ref()) })
        }
        FilterChain::Http { routes, .. } => json!({
            "http_connection_manager": { "stat_prefix": stat_prefix, "rds": { "route_config_name": routes } },
        }),
    };

    let socket = listener.transport.as_ref().map(transport).or_else(|| listener.external_tls.as_deref().map(external));
    let logs = |logs: &AccessLogs| logs.list.iter().map(|log| log.sink.to_string()).collect::<Vec<_>>();
    json!({
        "name": listener.name,
        "address": address(&listener.address),
        "filter_chains": [{ "filters": [filter], "transport_socket": socket }],
        "access_log": logs(&listener.telemetry.logs),
    })
}

fn cluster(cluster: &Cluster) -> Value {
    let (kind, members) = match &cluster.discovery {
        Discovery::Eds => ("EDS", None),
        Discovery::Inline(_) => ("STATIC", None),
        Discovery::Aggregate(members) => ("envoy.clusters.aggregate", Some(members)),
        Discovery::Called => ("ORIGINAL_DST", None),
    };
    json!({
        "name": cluster.name,
        "type": kind,
        "clusters": members,
        "lb_policy": format!("{:?}", cluster.policy),
        "protocol": format!("{:?}", cluster.protocol),
        "connect_timeout": seconds(cluster.connect_timeout),
        "load_assignment": cluster.inline_endpoints().map(|endpoints| assignment(&cluster.name, endpoints)),
        "transport_socket": cluster.transport.as_ref().map(transport).or_else(|| cluster.external_tls.as_deref().map(external)),
    })
}

fn assignment(name: &str, endpoints: &Endpoints) -> Value {
    let mut priorities: BTreeMap<u32, Vec<Value>> = BTreeMap::new();
    for endpoint in &endpoints.list {
        let address = json!({ "address": address(&endpoint.address) });
        let endpoint_json = json!({ "endpoint": address, "load_balancing_weight": endpoint.weight });
        priorities.entry(endpoint.priority).or_default().push(endpoint_json);
    }
    let priorities = priorities.iter().map(|(priority, all)| json!({ "priority": priority, "lb_endpoints": all }));
    json!({ "cluster_name": name, "endpoints": priorities.collect::<Vec<_>>() })
}

fn routes(name: &str, routes: &Routes) -> Value {
    let hosts: Vec<_> = routes.hosts.iter().map(|host| virtual_host(routes, host)).collect();
    json!({ "name": name, "virtual_hosts": hosts })
}

/// A virtual host and its routes as `/config_dump` shows them.
fn virtual_host(routes: &Routes, host: &Host) -> Value {
    let mut dumped_routes = Vec::new();
    for route in &host.list {
        let mut text = json!({ "name": route.name, "match": format!("{:?}", route.criteria) });
        if let Some(name) = &route.jwt_requirement {
            text["typed_per_filter_config"] = json!({ "envoy.filters.http.jwt_authn": { "requirement_name": name } });
        }
        match &route.action {
            Action::Forward(forward) => {
                let clusters = forward
                    .clusters
                    .weights()
                    .map(|(index, weight)| json!({ "name": routes.clusters.get(index), "weight": weight }));
                let timeout = seconds(forward.timeouts.response.unwrap_or_default());
                let clusters: Vec<_> = clusters.collect();
                text["route"] = json!({ "weighted_clusters": { "clusters": clusters }, "timeout": timeout });
            }
            Action::Redirect(redirect) => text["redirect"] = format!("{redirect:?}").into(),
            Action::Respond(response) => text["direct_response"] = json!({ "status": response.status }),
        }
        dumped_routes.push(text);
    }

    json!({
        "name": host.name,
        "domains": host.domains.iter().map(|domain| &**domain).collect::<Vec<_>>(),
        "routes": dumped_routes,
        "typed_per_filter_config": { "envoy.filters.http.rbac": described(routes.rules.as_ref()) },
    })
}

/// RBAC rules in Rust's debug format.
fn described(rules: Option<&Rules>) -> Option<String> {
    rules.map(|rules| format!("{rules:?}"))
}

fn transport(tls: &Transport) -> Value {
    json!({ "name": "envoy.transport_sockets.tls", "sni": tls.server_name, "secrets": [tls.leaf, tls.roots] })
}

fn external(tls: &ExternalTls) -> Value {
    json!({ "name": "envoy.transport_sockets.tls", "secrets": Vec::from_iter(tls.secrets()) })
}

fn address(address: &NetAddr) -> Value {
    match address {
        NetAddr::Ip(ip) => json!({ "socket_address": { "address": ip.ip().to_string(), "port_value": ip.port() } }),
        NetAddr::Name(host, port) => json!({ "socket_address": { "address": host, "port_value": port } }),
        NetAddr::Internal(name) => json!({ "envoy_internal_address": { "server_listener_name": name } }),
        NetAddr::Path(path, _) => json!({ "pipe": { "path": path.display().to_string() } }),
    }
}

fn seconds(duration: Duration) -> String {
    format!("{}s", duration.as_secs_f64())
}
