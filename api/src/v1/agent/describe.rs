//! `/v1/agent/self` and `/v1/agent/version`: the first requests of most clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use weft_host::AgentInfo;
use weft_model::catalog::{AddressScope, Node};
use weft_state::StateView;
use weft_state::wire::service::MachineAddresses;

use super::member::own_member;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::agent::{AgentNode, Config, SelfRow, VersionAnswer, XdsAnswer, XdsPorts, XdsRow};
use crate::wire::coordinate::CoordinateRow;

const BUILD_DATE: &str = "1970-01-01T00:00:01Z";

/// Returns the agent's configuration, cluster member and statistics.
pub(crate) fn itself(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let agent = &call.host.agent;
    let node = &agent.node;
    let primary = view.federation().map_or_else(|| agent.primary_datacenter.clone(), |place| place.primary);

    Ok(Answer::json(SelfRow {
        config: Config {
            datacenter: node.datacenter.as_str().to_owned(),
            primary_datacenter: primary.to_string(),
            node_name: node.name.as_str().to_owned(),
            node_id: node.id.clone(),
            revision: agent.revision.clone(),
            server: call.host.server.is_some(),
            version: format!("{}{}", agent.version, if agent.is_enterprise { "+ent" } else { "" }),
            weft_version: agent.weft_version.clone(),
            build_date: BUILD_DATE,
        },
        debug_config: debug_config(call, &current_node(call, view)),
        coord: coordinate(call, view)?,
        member: own_member(call),
        stats: stats(call),
        // The node's metadata comes from the state, because a reload of the configuration can change it.
        meta: view.node(&node.name).map_or_else(|| node.meta.clone(), |known| known.value.meta.clone()),
        xds: xds_ports(agent),
    }))
}

/// Returns the part of `/v1/agent/self` that a sidecar needs to start. Allowed with write access to any service.
pub(crate) fn xds(call: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let agent = &call.host.agent;
    let config = AgentNode { datacenter: agent.node.datacenter.to_string(), node_name: agent.node.name.to_string() };
    let machine = MachineAddresses {
        addresses: addresses(&current_node(call, view)),
        dns: agent.dns_addresses.first().copied(),
        dns_domains: call.host.mesh.scope().dns_domains.iter().chain(&agent.kubernetes_zones).cloned().collect(),
    };
    Ok(Answer::json(XdsAnswer { config, machine, xds: xds_ports(agent), ..XdsAnswer::default() }))
}

fn xds_ports(agent: &AgentInfo) -> XdsRow {
    let ports = XdsPorts { plaintext: Some(port(agent.grpc_port)), tls: Some(port(agent.grpc_tls_port)) };
    let supported_proxies = BTreeMap::from([("envoy", agent.envoy_versions.clone())]);
    XdsRow { supported_proxies, port: ports.plaintext, ports }
}

/// The cluster's statistics, and whether ACLs are enabled.
fn stats(call: &ApiCall) -> BTreeMap<String, BTreeMap<String, String>> {
    let mut stats = call.host.cluster.stats();
    let acl = if call.host.access.enabled() { "enabled" } else { "disabled" };
    stats.entry("consul".to_owned()).or_default().insert("acl".to_owned(), acl.to_owned());
    stats
}

/// The agent's network coordinate; the origin until one is measured.
fn coordinate(call: &ApiCall, view: &StateView<'_>) -> Result<Value, ApiError> {
    let place = view.coordinate(call.own_node()).map(|place| place.coord).unwrap_or_default();
    weft_codec::json::to_value(&CoordinateRow::from(&place)).map_err(|error| ApiError::failed(error.to_string()))
}

/// The agent's node with the addresses that its machine has now.
pub(super) fn current_node(call: &ApiCall, view: &StateView<'_>) -> Arc<Node> {
    view.node(call.own_node()).map_or_else(|| Arc::new(call.host.agent.node.clone()), |stored| stored.value)
}

/// The addresses by which the mesh knows a node, beginning with the advertised one.
fn addresses(node: &Node) -> Vec<IpAddr> {
    let registered = [&node.address].into_iter().chain(node.tagged_addresses.get("lan_ipv6"));
    let mut addresses: Vec<IpAddr> = registered.filter_map(|address| address.parse().ok()).collect();
    for reported in node.reported_addresses() {
        if reported.scope == AddressScope::Network && !addresses.contains(&reported.address) {
            addresses.push(reported.address);
        }
    }
    addresses
}

/// The agent's configuration values that API clients read. None is secret.
fn debug_config(call: &ApiCall, current: &Node) -> Value {
    let agent: &AgentInfo = &call.host.agent;
    let node = &agent.node;
    json!({
        "ACLDefaultPolicy": agent.acl_default_policy.as_str(),
        "ACLsEnabled": call.host.access.enabled(),
        "AdvertiseAddrLAN": current.address,
        "ConnectEnabled": true,
        "ConnectSidecarMinPort": agent.sidecar_ports.0,
        "ConnectSidecarMaxPort": agent.sidecar_ports.1,
        "DNSAddrs": dns_addresses(agent),
        "DNSPort": port(agent.dns_port),
        "DNSDomain": agent.dns_domain,
        "Datacenter": node.datacenter,
        "DevMode": agent.dev_mode,
        // `consul debug` reads this value; weft has no profiling endpoints.
        "EnableDebug": false,
        "GRPCPort": port(agent.grpc_port),
        "GRPCTLSPort": port(agent.grpc_tls_port),
        "HTTPPort": port(agent.http_port),
        "HTTPSPort": port(agent.https_port),
        "NodeID": node.id,
        "NodeName": node.name,
        "PrimaryDatacenter": agent.primary_datacenter,
        // There is no gossip: other agents join at the server port.
        "SerfAdvertiseAddrLAN": format!("tcp://{}", agent.server_address),
        "ServerMode": call.host.server.is_some(),
        "TaggedAddresses": current.tagged_addresses,
        "Version": agent.version,
        "WeftVersion": agent.weft_version,
    })
}

/// The addresses of the DNS server as URLs, as in Consul.
fn dns_addresses(agent: &AgentInfo) -> Vec<String> {
    let of = |way: &'static str| agent.dns_addresses.iter().map(move |address| format!("{way}://{address}"));
    of("tcp").chain(of("udp")).collect()
}

/// Consul shows -1 for a disabled port.
fn port(port: u16) -> i32 {
    if port == 0 { -1 } else { i32::from(port) }
}

/// Returns the agent's version.
pub(crate) fn version(call: &ApiCall, _: &StateView<'_>) -> ApiResult {
    let agent = &call.host.agent;
    Ok(Answer::json(VersionAnswer {
        sha: agent.revision.clone(),
        build_date: BUILD_DATE,
        human_version: agent.version.clone(),
        weft_version: agent.weft_version.clone(),
        fips: "",
    }))
}
