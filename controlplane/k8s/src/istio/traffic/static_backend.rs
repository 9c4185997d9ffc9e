//! Converts a `ServiceEntry` with fixed addresses, to which a Gateway routes, into a Service without a selector.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde_json::json;

use super::destination_rule::adds_no_tls;
use super::exported_to;
use crate::gateway_api::hostnames::covers;
use crate::istio::field::Field;
use crate::istio::input::{Input, items, only, text};
use crate::istio::output::{Output, label};
use crate::kubernetes::Key;

/// The ServiceEntry that is only for this host, if every gateway can see it and calls its addresses without TLS.
pub(super) fn find<'a>(input: &'a Input<'_>, host: &str) -> Option<Field<'a>> {
    let is_for_host = |rule: &Field<'_>| covers(text(rule.view("host")), host);
    if input.specs("DestinationRule").iter().any(|rule| is_for_host(rule) && !adds_no_tls(rule)) {
        return None;
    }

    let entries = input.specs("ServiceEntry");
    let spec = only(entries.into_iter().filter(|spec| items(spec.view("hosts")).iter().any(|own| own == host)))?;
    let is_visible = exported_to(&spec).is_none() && items(spec.view("hosts")).len() == 1;
    let is_external = spec.view("location").as_str().is_none_or(|location| location == "MESH_EXTERNAL");
    (is_visible && is_external && !addresses(&spec).is_empty()).then_some(spec)
}

/// Adds the Service and its endpoints, and returns its name and port. `None` unless the entry has the port.
pub(super) fn print(
    input: &Input<'_>,
    spec: &Field<'_>,
    namespace: &str,
    chosen: Option<u16>,
    output: &mut Output,
) -> Option<(Key, u16)> {
    let mut ports = spec.get("ports").items();
    ports.retain(|port| chosen.is_none() || port.get("number").port() == chosen);
    let port = only(ports)?;
    let number = port.get("number").port()?;
    let name = port.get("name").text().unwrap_or_default();
    let usual = port.get("targetPort").port().unwrap_or(number);

    // An EndpointSlice has the same port for all its addresses.
    let endpoints = spec.get("endpoints").items();
    let targets = endpoints.iter().map(|endpoint| endpoint.get("ports").get(name).port().unwrap_or(usual));
    let target = only(BTreeSet::from_iter(targets))?;

    let protocol = match port.get("protocol").text().unwrap_or_default().to_uppercase().as_str() {
        "HTTP2" | "GRPC" => Some("kubernetes.io/h2c"),
        _ => None,
    };
    let mut key = Key::new(namespace, &label(&format!("{}-{number}", spec.source.key.name)));
    while input.service(namespace, &key.name).is_some() {
        key.name = label(&format!("{}-static", key.name));
    }
    output.add_static_service(&key, json!({"port": number, "appProtocol": protocol}), target, &addresses(spec));

    for field in ["hosts", "location", "resolution", "addresses", "ports", "endpoints"] {
        spec.get(field).skip();
    }
    output.static_entries.insert(spec.source.key.clone());
    spec.get("endpoints").narrow("Gateways reach these addresses through a Service; pods resolve the hosts with DNS");
    Some((key, number))
}

/// Empty unless each endpoint has only ports, and an address that Kubernetes accepts.
fn addresses(spec: &Field<'_>) -> Vec<Ipv4Addr> {
    let mut addresses = Vec::new();
    for endpoint in items(spec.view("endpoints")) {
        let mut fields = endpoint.as_object().into_iter().flatten().map(|(name, _)| name);
        let is_plain = fields.all(|name| name == "address" || name == "ports");
        match text(&endpoint["address"]).parse::<Ipv4Addr>() {
            Ok(address) if is_plain && !address.is_loopback() && !address.is_link_local() => {
                addresses.push(address);
            }
            Ok(_) | Err(_) => return Vec::new(),
        }
    }
    addresses
}
