//! The texts for callers, servers and datacenters that several commands print.

use std::collections::BTreeMap;

use weft_calls::ServersAsked;
use weft_model::{Datacenter, ServiceName};

use crate::output::{joined, printable};

/// The caller of a refused, judged or tapped call.
pub(crate) fn caller(from: Option<&ServiceName>, peer: Option<&str>) -> String {
    match (from, peer) {
        (None, _) => "(outside the mesh)".to_owned(),
        (Some(from), None) => from.to_string(),
        (Some(from), Some(peer)) => format!("{from} at peer {peer}"),
    }
}

/// `api`, `api in dc2`, `api at peer east`. An empty datacenter or peer is none.
pub(crate) fn placed(name: &str, datacenter: Option<&Datacenter>, peer: Option<&str>) -> String {
    match (datacenter.map_or("", Datacenter::as_str), peer.unwrap_or_default()) {
        ("", "") => name.to_owned(),
        (datacenter, "") => format!("{name} in {datacenter}"),
        (_, peer) => format!("{name} at peer {peer}"),
    }
}

/// A line for each datacenter that has not told its part of an answer. `what` is for example `Calls from`.
pub(crate) fn not_known(what: &str, reasons: &BTreeMap<Datacenter, String>) -> String {
    reasons.iter().map(|(name, reason)| printable(&format!("{what} {name} are not known: {reason}")) + "\n").collect()
}

/// The rule that has refused a call, as in the header `x-weft-rule`.
pub(crate) fn rule(rule: &str, revision: Option<u64>) -> String {
    revision.map_or_else(|| rule.to_owned(), |revision| format!("{rule}@{revision}"))
}

/// A line with the servers that did not answer, if there are any.
pub(crate) fn unreported(servers: &ServersAsked) -> String {
    if servers.unreported.is_empty() {
        return String::new();
    }
    format!(
        "Servers that did not answer, and whose proxies are not counted: {}\n",
        printable(&servers.unreported.join(", "))
    )
}

/// The datacenters whose proxies an answer does not count, separated by commas; `None` without a federation.
pub(crate) fn other_datacenters(names: &[Datacenter]) -> Option<String> {
    (!names.is_empty()).then(|| printable(&joined(names, ", ")))
}
