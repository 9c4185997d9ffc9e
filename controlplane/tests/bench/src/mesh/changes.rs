//! The small changes, each as the path and the body of a PUT. Each `serial` gives another change. Most concern the first
//! service or one of its upstreams, because the sidecars of that service connect first.

use serde_json::{Value, json};

use super::catalog::{Catalog, name};

const REGISTER: &str = "/v1/catalog/register";

pub(super) fn health(catalog: Catalog, serial: usize) -> (String, Value) {
    let status = if serial.is_multiple_of(2) { "critical" } else { "passing" };
    (REGISTER.into(), catalog.instance(called(catalog), 0).health(status))
}

pub(super) fn token(catalog: Catalog, serial: usize) -> (String, Value) {
    ("/v1/acl/token".into(), catalog.added_instance(0, serial).token())
}

pub(super) fn intention(catalog: Catalog, serial: usize) -> (String, Value) {
    intention_from(catalog, &format!("guest-{serial}"))
}

pub(super) fn enforced(catalog: Catalog, serial: usize) -> (String, Value) {
    let (path, body) = intention(catalog, serial);
    (path + "&enforced=20s", body)
}

pub(super) fn edge(catalog: Catalog, serial: usize) -> (String, Value) {
    intention_from(catalog, &name(1 + serial % (catalog.services - 1)))
}

pub(super) fn resolver(catalog: Catalog, serial: usize) -> (String, Value) {
    let timeout = format!("{}ms", 5000 + serial);
    ("/v1/config".into(), json!({"Kind": "service-resolver", "Name": name(called(catalog)), "ConnectTimeout": timeout}))
}

pub(super) fn instance(catalog: Catalog, serial: usize) -> (String, Value) {
    (REGISTER.into(), catalog.registration(catalog.added_instance(called(catalog), serial)))
}

pub(super) fn service(catalog: Catalog, serial: usize) -> (String, Value) {
    (REGISTER.into(), catalog.registration(catalog.added_instance(catalog.services + serial, serial)))
}

/// An invariant that holds. Its proof visits the whole mesh, whether it searches from the source or from the destination.
pub(super) fn invariant() -> Value {
    let never = json!([{"From": name(0), "To": "isolated"}, {"From": "isolated", "To": name(0)}]);
    json!({"Kind": "invariant", "Name": "isolation", "Through": true, "Never": never})
}

/// The action of an intention that differs from the default policy.
pub(super) const fn action(catalog: Catalog) -> &'static str {
    if catalog.allows_by_default { "deny" } else { "allow" }
}

fn intention_from(catalog: Catalog, source: &str) -> (String, Value) {
    (
        format!("/v1/connect/intentions/exact?source={source}&destination={}", name(0)),
        json!({"Action": action(catalog)}),
    )
}

fn called(catalog: Catalog) -> usize {
    catalog.upstreams(0)[0]
}
