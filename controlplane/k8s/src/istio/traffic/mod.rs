//! Converts the kinds of `networking.istio.io`.

mod backends;
mod delegate;
mod destination_rule;
mod egress;
mod exposure;
mod gateway;
mod gateway_pods;
mod http_rule;
mod listener;
mod service_entry;
mod sidecar;
mod static_backend;
mod tls_options;
mod traffic_policy;
mod virtual_service;

pub(super) use gateway::{Gateway, convert as convert_gateways};
pub(super) use gateway_pods::suggests_gateway;
pub(super) use http_rule::{METHODS, any_path, is_plain_path};
pub(super) use service_entry::is_loopback_entry;
pub(super) use sidecar::{EgressLimit, blocked_callers};
pub(super) use virtual_service::{ITEMS_MAX, PART};

use super::accounts::Accounts;
use super::field::Field;
use super::input::Input;
use super::output::Output;

/// Converts all kinds but the Gateways, on which the accounts depend.
pub(super) fn convert(input: &Input<'_>, gateways: &[Gateway], accounts: &Accounts<'_>, output: &mut Output) {
    destination_rule::convert(input, gateways, accounts, output);
    virtual_service::convert(input, gateways, output);
    service_entry::convert(input, &egress::read(input), accounts, output);
    sidecar::convert(input, accounts, output);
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
