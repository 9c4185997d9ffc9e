//! The field of a document's fault or conflict, as the API spells it.

use weft_model::config_entry::{Kind, ServiceResolver};
use weft_model::{ConfigOp, Fault, TxnOp};

use crate::error::messages;

/// Empty if the fault is about the whole document.
pub(crate) fn of(fault: &Fault) -> String {
    if fault.place().is_empty() {
        return messages::field(&fault.message).to_owned();
    }
    if fault.path.is_empty() {
        // Registrations name their fields as an agent's files do.
        return fault.at.split_inclusive(['.', '_']).map(capitalized).collect();
    }

    // Consul's messages describe a place within a route in words: `Route[0] Header[1]`.
    if let Some((list @ ("Route" | "Rule"), rest)) = fault.path.split_once('[')
        && let Some((position, _)) = rest.split_once(']')
    {
        return format!("{list}s[{position}]");
    }
    fault.path.clone()
}

/// The field of a written config entry that conflicts with other entries. The log's message is about a discovery chain, and
/// is the same whichever of its entries was written last.
pub(crate) fn of_conflict(operation: &TxnOp, message: &str) -> &'static str {
    const OF_CHAINS: [&str; 3] = ["discovery chain ", "detected circular ", "service \""];
    const REFERENCES: [(Kind, &str); 4] = [
        (Kind::ProxyDefaults, "Config.protocol"),
        (Kind::ServiceDefaults, "Protocol"),
        (Kind::ServiceRouter, "Routes"),
        (Kind::ServiceSplitter, "Splits"),
    ];

    if matches!(operation, TxnOp::Config(ConfigOp::Delete { .. })) {
        return "Name";
    }
    let TxnOp::Config(ConfigOp::Set { entry, .. }) = operation else { return "" };
    if !OF_CHAINS.iter().any(|start| message.starts_with(start)) {
        return "";
    }

    if let Some(resolver) = entry.document() {
        return of_resolver(resolver, message);
    }
    if entry.kind() == Kind::ServiceDefaults && message.contains("external SNI") {
        return "ExternalSNI";
    }
    REFERENCES.iter().find(|(kind, _)| *kind == entry.kind()).map_or("", |(_, field)| *field)
}

fn of_resolver(resolver: &ServiceResolver, message: &str) -> &'static str {
    let is_own_subset = message.starts_with(&format!("service {:?} ", resolver.name)) && message.contains(" subset");
    if is_own_subset {
        "Subsets"
    } else if resolver.redirect.is_none() && !resolver.failover.is_empty() {
        "Failover"
    } else {
        "Redirect"
    }
}

fn capitalized(word: &str) -> String {
    let mut letters = word.trim_end_matches('_').chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
