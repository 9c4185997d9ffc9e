//! The checks of the namespaces that still accept plain text, or allow calls by default.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_model::names::namespace::split;

use super::{Installation, Lines};
use crate::access::Access;
use crate::kubernetes::resource::POD;
use crate::kubernetes::{Object, items, text};
use crate::openings::{allows_by_default, is_permissive};
use crate::owners::mirroring::mirror;

pub(super) async fn check(installation: &Installation<'_>, namespaces: &[Object], lines: &mut Lines) {
    let Installation { kubernetes, settings } = installation;
    let plain: Vec<_> = namespaces.iter().filter(|it| is_permissive(settings, it)).collect();
    let allowing: Vec<_> = namespaces.iter().filter(|it| allows_by_default(settings, it)).collect();
    // Without access to the servers, the lines name only the namespaces.
    let access = if plain.is_empty() && allowing.is_empty() { None } else { Access::to_all(installation).await.ok() };
    let read = async |path| match &access {
        Some(access) => access.get(path).await.unwrap_or_default(),
        None => Value::Null,
    };
    // The servers refuse no registration for an invariant, so a namespace that accepts plain text can break one.
    if !plain.is_empty() {
        let proofs = read("/v1/weft/prove").await;
        let open = items(&proofs["Proofs"]).iter().filter(|proof| text(&proof["Reason"]).ends_with("permissive)"));
        let open =
            open.map(|it| format!("{}: {}: {}", text(&it["Invariant"]), text(&it["Assertion"]), text(&it["Reason"])));
        if !items(&proofs["Proofs"]).is_empty() {
            lines.require(
                "no plain text gets around an invariant",
                Ok(open.collect()),
                "weft k8s require-mtls NAMESPACE",
            );
        }
    }
    let callers = read("/v1/weft/plain-callers?window=5m").await;
    let edges = read("/v1/weft/edges").await;
    let has_callers = !items(&callers["Callers"]).is_empty();
    let pods = if has_callers { kubernetes.list(&POD, "", "").await.unwrap_or_default() } else { Vec::new() };
    let caller = |row: &Value| {
        let is_host = |pod: &&Object| items(&pod.status["hostIPs"]).iter().any(|it| it["ip"] == row["Address"]);
        let node = pods.iter().find(is_host).map(|pod| format!("the node {}", text(&pod.spec["nodeName"])));
        let has_address = |pod: &&Object| {
            pod.spec["hostNetwork"] != true && items(&pod.status["podIPs"]).iter().any(|it| it["ip"] == row["Address"])
        };
        let from = pods
            .iter()
            .find(has_address)
            .map(|pod| format!("the pod {}", pod.key()))
            .or(node)
            .unwrap_or_else(|| text(&row["Address"]).to_owned());
        format!("{from} → {}", text(&row["To"]))
    };
    let is_to = |row: &&Value, namespace: &Object| split(text(&row["To"])).0 == mirror(settings, namespace);
    let details =
        plain.iter().map(|it| listed(it, items(&callers["Callers"]).iter().filter(|row| is_to(row, it)).map(caller)));
    lines.advise("all namespaces require mutual TLS", Ok(details.collect()), "weft k8s require-mtls NAMESPACE");
    let details = allowing.iter().map(|namespace| {
        let own = items(&edges["Edges"]).iter().filter(|row| is_to(row, namespace));
        let own = own.filter(|row| row["AllowedBy"] == crate::openings::default_rule(text(&row["To"])));
        listed(namespace, own.map(|row| format!("{} → {}", text(&row["From"]), text(&row["To"]))))
    });
    lines.advise("all calls need an intention", Ok(details.collect()), "weft k8s default-deny NAMESPACE");
}

/// A namespace with its first calls of the last five minutes.
fn listed(namespace: &Object, calls: impl Iterator<Item = String>) -> String {
    const CALLS_MAX: usize = 8;
    let calls: BTreeSet<_> = calls.collect();
    let more = calls.len().checked_sub(CALLS_MAX + 1).map(|more| format!("and {} more", more + 1));
    let calls = calls.into_iter().take(CALLS_MAX).chain(more).collect::<Vec<_>>().join(", ");
    if calls.is_empty() { namespace.name().to_owned() } else { format!("{}, with the calls {calls}", namespace.name()) }
}
