//! Findings in registrations: upstreams to unknown services, protocols that differ, and ports that are used twice.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::{DestinationType, Node, Service, ServiceKind, Upstream};

use super::{Code, Context, Finding, remote, unknown_services, upgrade};
use crate::explain::protocol_in;
use crate::write_notices::neighbours;
use crate::{Written, effective};

/// The findings about the instances on a node that the reader may see.
pub(super) fn on_node(context: &Context<'_>, node: &Node) -> Vec<Finding> {
    let (mut findings, mut ports) = (Vec::new(), BTreeMap::new());
    let services = context.view.node_services(&node.name);
    for service in services.iter().map(|service| &*service.value).filter(|service| context.may_see(&service.name)) {
        let mut found = Vec::new();
        if service.kind != ServiceKind::Typical || service.native {
            found.extend(of_proxy(context, node, service));
        }
        // One application can be registered under several names, but no application shares the port of a proxy.
        let address = if service.address.is_empty() { &node.address } else { &service.address };
        let first: &Service = ports.entry((address, service.port)).or_insert(service);
        let (port, has_one_proxy) =
            (service.port, first.proxy_identity().is_some() != service.proxy_identity().is_some());
        if port != 0 && has_one_proxy {
            let message = format!("{} and {} on {} both have the port {port}", first.id, service.id, node.name);
            found.push((Code::PortClash, message));
        }
        let name = service.proxy_identity().filter(|name| context.may_see(name)).unwrap_or(&service.name).as_str();
        let finding = |(code, message): (Code, String)| code.finding("service", name, &service.meta, message);
        findings.extend(found.into_iter().filter_map(finding));
    }
    findings
}

fn of_proxy(context: &Context<'_>, node: &Node, proxy: &Service) -> Vec<(Code, String)> {
    let clashes = neighbours(context.view, &node.name, proxy, &|service| context.may_see(service));
    let notices = context.notices(&Written::Instance { node: node.name.clone(), id: proxy.id.clone() });
    let coded = notices.iter().filter(|notice| !context.inherited.contains(&notice.reason)).map(|notice| match clashes
        .contains(notice)
    {
        true => (Code::PortClash, notice.to_string()),
        false => (Code::IgnoredSetting, notice.to_string()),
    });
    let mut found: Vec<_> = coded.collect();
    found.extend(remote::of_proxy(context, node, proxy));
    let extensions = proxy.proxy.iter().flat_map(|proxy| upgrade::of_extensions(&proxy.envoy_extensions));
    found.extend(extensions.map(|message| (Code::ChangedByUpgrade, message)));
    let local = &context.mesh.scope().datacenter;
    for upstream in effective::proxy(context.view, proxy).upstreams {
        let is_here =
            upstream.destination_peer.is_empty() && (upstream.datacenter.is_empty() || upstream.datacenter == *local);
        if is_here
            && upstream.destination_type == DestinationType::Service
            && context.may_see(&upstream.destination_name)
        {
            found.extend(unknown_services::of_upstream(context, &upstream.destination_name));
            found.extend(protocols(context, &upstream));
        }
    }
    found
}

/// Compares the protocol of an upstream with those of the called service's sidecars. Named ports have their own.
fn protocols(context: &Context<'_>, upstream: &Upstream) -> Vec<(Code, String)> {
    let (callee, own) = (&upstream.destination_name, protocol_in(&upstream.config));
    let mut known = context.protocols.borrow_mut();
    let theirs = known.entry(callee.clone()).or_insert_with(|| {
        let instances = context.view.connect_instances(callee).into_iter().map(|instance| instance.service.value);
        let sidecars = instances.filter(|service| service.kind == ServiceKind::ConnectProxy);
        sidecars.map(|sidecar| protocol_in(&effective::proxy(context.view, &sidecar).config)).collect()
    });
    let others: BTreeSet<_> =
        theirs.iter().filter(|theirs| **theirs != own && upstream.destination_port.is_empty()).collect();
    let message =
        |theirs: &str| format!("the upstream {callee} uses {}, but a sidecar of {callee} uses {theirs}", own.as_str());
    others.into_iter().map(|theirs| (Code::ProtocolMismatch, message(theirs.as_str()))).collect()
}
