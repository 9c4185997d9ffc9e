//! The field of a document's fault, as the API spells it.

use weft_model::Fault;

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

fn capitalized(word: &str) -> String {
    let mut letters = word.trim_end_matches('_').chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}
