//! Converts the kinds of `networking.istio.io`.

mod backends;
mod destination_rule;
mod egress;
mod exposure;
mod gateway;
mod gateway_pods;
mod http_rule;
mod listener;
mod service_entry;
mod sidecar;
mod tls_options;
mod traffic_policy;
mod virtual_service;

pub(super) use gateway::Gateway;
pub(super) use gateway_pods::suggests_gateway;

use super::field::Field;
use super::input::Input;
use super::output::Output;

/// Returns the gateways, to which Istio's policies may apply.
pub(super) fn convert(input: &Input<'_>, output: &mut Output) -> Vec<Gateway> {
    let gateways = gateway::convert(input, output);
    destination_rule::convert(input, &gateways, output);
    virtual_service::convert(input, &gateways, output);
    service_entry::convert(input, &egress::read(input), output);
    sidecar::convert(input);
    gateways
}

/// The namespaces in which an object is visible; `None` for all.
fn exported_to<'a>(spec: &Field<'a>) -> Option<Vec<&'a str>> {
    let listed = spec.get("exportTo").texts();
    if listed.is_empty() || listed.contains(&"*") {
        return None;
    }
    let visible = listed.into_iter().filter(|name| *name != "~");
    Some(visible.map(|name| if name == "." { spec.namespace() } else { name }).collect())
}

/// A host as the Gateway API writes it, where the empty name stands for all hosts.
fn hostname(host: &str) -> String {
    if host == "*" { String::new() } else { host.to_lowercase() }
}
