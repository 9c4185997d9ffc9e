//! Formats an intention as one line.

use serde_json::Value;

/// The text of an intention's field; empty if the field is missing.
pub(super) fn text<'a>(intention: &'a Value, key: &str) -> &'a str {
    intention[key].as_str().unwrap_or_default()
}

/// The action of an intention, `allow` or `deny`, or the number of its permissions, and whether it is in audit mode.
pub(super) fn action(intention: &Value) -> String {
    let audit = if intention["Audit"] == true { ", audit" } else { "" };
    match intention["Permissions"].as_array().map(Vec::len) {
        None | Some(0) => format!("{}{audit}", text(intention, "Action")),
        Some(1) => format!("1 permission{audit}"),
        Some(several) => format!("{several} permissions{audit}"),
    }
}

/// `web => api (deny)`.
pub(super) fn line(intention: &Value) -> String {
    let (source, destination) = (source(intention), text(intention, "DestinationName"));
    format!("{source} => {destination} ({})", action(intention))
}

/// The source of an intention: `web`, or `peer:west/web` for a service of a cluster peer.
pub(super) fn source(intention: &Value) -> String {
    let name = text(intention, "SourceName");
    intention["SourcePeer"].as_str().map_or_else(|| name.to_owned(), |peer| format!("peer:{peer}/{name}"))
}
