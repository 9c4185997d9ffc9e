//! Findings about source networks that allow more than their author may expect.

use std::net::IpAddr;

use weft_mesh::effective;
use weft_model::ServiceName;
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::catalog::Service;
use weft_model::config_entry::{Kind, NetworkIntentions, NetworkRule, ServiceIntentions};
use weft_names::Network;
use weft_state::StateView;

use super::{Code, Context, Finding};

pub(super) fn findings(context: &Context<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut nodes: Option<Vec<IpAddr>> = None;

    for entry in context.view.documents::<NetworkIntentions>() {
        let service = &entry.name;
        let reads_entry = (context.allows)(&Permission::Intention(service.to_string(), AccessLevel::Read));
        if !reads_entry || !context.may_see(service) {
            continue;
        }

        let nodes: &[IpAddr] = nodes.get_or_insert_with(|| node_addresses(context));
        let too_wide = entry.rules().filter_map(|rule| too_wide(rule, service, nodes));
        for message in too_wide.chain(skipped_checks(context.view, service)) {
            let kind = Kind::NetworkIntentions.as_str();
            findings.extend(Code::WideNetwork.finding(kind, service.as_str(), &entry.meta, message));
        }
    }
    findings
}

/// The addresses of the nodes that the token may read.
fn node_addresses(context: &Context<'_>) -> Vec<IpAddr> {
    let mut nodes = context.view.nodes();
    nodes.retain(|node| {
        (context.allows)(&Permission::Named(NamedResource::Node, node.value.name.to_string(), AccessLevel::Read))
    });
    nodes.iter().filter_map(|node| node.value.address.parse().ok()).collect()
}

/// One public port and one address are deliberate choices, and get no finding.
fn too_wide(rule: NetworkRule, service: &ServiceName, nodes: &[IpAddr]) -> Option<String> {
    let NetworkRule { network, port } = rule;
    if network.is_everybody() {
        return port.is_none().then(|| format!("{network} opens all ports of {service} to everybody"));
    }
    if network == Network::from(network.address()) {
        return None;
    }

    let node = nodes.iter().find(|address| network.contains(**address))?;
    Some(format!("{network} contains the node at {node}, whose programs can bypass the other intentions of {service}"))
}

/// Names the checks of a service that apply only to callers with mutual TLS.
fn skipped_checks(view: &StateView<'_>, service: &ServiceName) -> Option<String> {
    let defaults = view.service_defaults(service.as_str()).unwrap_or_default();
    let proxy = effective::proxy(view, &Service { name: service.clone(), ..Service::default() });
    let mut intentions = service.with_wildcards().filter_map(|name| view.document::<ServiceIntentions>(name.as_str()));

    let checks = [
        ("JWT", intentions.any(|entry| entry.jwt_providers().next().is_some())),
        ("ExtAuthz", defaults.ext_authz.is_some()),
        ("RateLimits", defaults.rate_limits.is_some()),
        ("EnvoyExtensions", !proxy.envoy_extensions.is_empty()),
    ];
    let skipped = Vec::from_iter(checks.into_iter().filter(|(_, is_set)| *is_set).map(|(field, _)| field));
    if skipped.is_empty() {
        return None;
    }
    Some(format!("callers from these networks bypass the {} of {service}", skipped.join(", ")))
}
