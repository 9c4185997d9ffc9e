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

/// The lines that say which connections to hosts outside the mesh may be missing.
pub(crate) fn unseen_outside(answer: &weft_api::wire::access_logs::OutsideAnswer) -> String {
    let lines = [
        (
            "Connections of these services may be missing, because a server has started within the window, or a sidecar is \
             away, has connected in the last minute or has an earlier version",
            &answer.not_known,
        ),
        ("These services have sidecars that are not transparent, and see no such connection", &answer.not_transparent),
    ];
    let lines = lines.iter().filter(|(_, names)| !names.is_empty());
    let lines = lines
        .map(|(text, names)| format!("{text}: {}\n", crate::output::printable(&crate::output::joined(*names, ", "))));
    let elsewhere = other_datacenters(&answer.other_datacenters)
        .map(|names| format!("Ask these datacenters too, with --datacenter: {names}\n"));
    lines.chain(elsewhere).collect::<String>() + &unreported(&answer.servers)
}
