//! Prints revisions, the differences of objects field by field, and the plans of dry runs.

mod fields;

use serde_json::Value;

use crate::client::{Client, Request};
use crate::figures::{caller, other_datacenters, rows};
use crate::output::{plain, printable};

/// The flags for the reason of a write, and for the invariants that it may break.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NoteFlag {
    /// Reason for the change, which "weft history" shows
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    /// Invariant that the change may break, which needs operator:write; may be given several times
    #[arg(long = "override", value_name = "INVARIANT")]
    overrides: Vec<String>,
}

impl NoteFlag {
    /// The flags `--override` as they were given, each after a space.
    pub(crate) fn override_flags(&self) -> String {
        self.overrides.iter().map(|name| format!(" --override {name}")).collect()
    }

    pub(crate) fn add_to(&self, client: Client) -> Client {
        client.writing_with("note", self.note.as_slice()).writing_with("override", &self.overrides)
    }

    pub(crate) fn note(&self) -> Option<&str> {
        self.note.as_deref()
    }

    /// The flags with this note, unless they have one.
    pub(crate) fn or_note(&self, note: Option<&str>) -> Self {
        Self { note: self.note().or(note).map(str::to_owned), ..self.clone() }
    }
}

/// The flag for reads of former policy.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AsOfFlag {
    /// Use the policy as it was at this revision or time (RFC 3339)
    #[arg(long, value_name = "REVISION")]
    as_of: Option<String>,
}

impl AsOfFlag {
    pub(crate) fn add_to<'a>(&self, request: Request<'a>) -> Request<'a> {
        request.param_if("as-of", self.as_of.as_deref())
    }
}

/// `service-defaults/web`, or `default-policy`.
pub(crate) fn object(row: &Value) -> String {
    let [kind, name] = ["Kind", "Name"].map(|key| row[key].as_str().unwrap_or_default());
    if name.is_empty() { kind.to_owned() } else { format!("{kind}/{name}") }
}

/// A time of the API in whole seconds.
pub(crate) fn time(value: &Value) -> String {
    let time = plain(value);
    time.split_once('.').map_or_else(|| time.clone(), |(seconds, _)| format!("{seconds}Z"))
}

/// The author of a revision: the description of a token, else its accessor ID, or an address.
pub(crate) fn author(revision: &Value) -> String {
    let known = ["Author", "AccessorID"].into_iter().map(|key| plain(&revision[key])).find(|text| !text.is_empty());
    match revision["Cause"].as_str() {
        Some("replication") => "the primary datacenter".to_owned(),
        Some("restore") => format!("{} (snapshot restore)", known.as_deref().unwrap_or("unknown")),
        Some(_) | None => known.unwrap_or_else(|| "unknown".to_owned()),
    }
}

/// `revision 42 by dana at 2026-12-18T12:04:11Z: INC-4711`.
pub(crate) fn revision(revision: &Value) -> String {
    let note = Some(plain(&revision["Note"])).filter(|note| !note.is_empty()).map(|note| format!(": {note}"));
    let (index, note) = (&revision["Index"], note.unwrap_or_default());
    printable(&format!("revision {index} by {} at {}{note}", author(revision), time(&revision["Time"])))
}

/// The list `Changes` of an answer: a line for each object, and below it a line for each field that differs.
pub(crate) fn listing(answer: &Value) -> String {
    let lines: Vec<_> = rows(&answer["Changes"]).iter().flat_map(change).collect();
    if lines.is_empty() { "No changes.\n".to_owned() } else { text(&lines) }
}

/// The changes of a dry run, and their effect on proxies.
pub(crate) fn plan(plan: &Value) -> String {
    if rows(&plan["Changes"]).is_empty() {
        return listing(plan);
    }
    let effect = |row: &Value| {
        let reconnecting = row["Reconnecting"].as_u64().filter(|count| *count > 0);
        let closing = reconnecting.map(|count| format!(", {count} with a new listener that closes open connections"));
        format!("{} changed{}", row["Changed"], closing.unwrap_or_default())
    };
    let mut lines: Vec<String> = rows(&plan["Access"]).iter().flat_map(access).collect();
    if plan["HasMoreAccess"] == true {
        lines.push("Access: more pairs of services change, and are not shown".to_owned());
    }
    let scope =
        other_datacenters(&plan["Proxies"]).map(|names| format!(" in the primary datacenter; not known for {names}"));
    lines.push(format!("Proxies: {}{}", effect(&plan["Proxies"]), scope.unwrap_or_default()));
    for service in rows(&plan["Proxies"]["Services"]) {
        lines.push(format!("    {}: {}", plain(&service["Service"]), effect(service)));
        lines.extend(rows(&service["Notices"]).iter().map(|notice| format!("        warning: {}", plain(notice))));
    }
    listing(plan) + &text(&lines)
}

/// A line for a pair of services whose access changes, and below it a line for each example.
fn access(row: &Value) -> Vec<String> {
    let [to, was, is] = ["To", "Was", "Is"].map(|key| plain(&row[key]));
    let from = if row["WithoutTLS"] == true { "clients without a certificate".to_owned() } else { caller(row) };
    let port = row["Port"]
        .as_str()
        .map(|port| if port.is_empty() { ", default port".into() } else { format!(", port {port}") });
    let routed = row["RoutedTo"].as_array().map(|all| match all.iter().map(plain).collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => ", by its routes".to_owned(),
        names => format!(", routed to {names}"),
    });
    let to = [Some(to), port, routed].into_iter().flatten().collect::<String>();
    let mut lines = vec![format!("Access: {from} -> {to}   was: {was}   is: {is}")];
    for (key, words) in [
        ("NewlyAllowed", "newly allowed, for example"),
        ("NewlyRefused", "newly refused, for example"),
        ("Unknown", "not known"),
    ] {
        lines.extend(row[key].as_str().map(|text| format!("    {words}: {text}")));
    }
    lines
}

fn text(lines: &[String]) -> String {
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn change(change: &Value) -> Vec<String> {
    let sign = match (&change["Before"], &change["After"]) {
        (_, Value::Null) => '-',
        // A plan omits a former value that the token may not read.
        (Value::Null, _) if change["ModifyIndex"].as_u64().unwrap_or(0) == 0 => '+',
        _ => '~',
    };
    let fields = fields::lines(&change["Before"], &change["After"]).into_iter().map(|line| format!("    {line}"));
    std::iter::once(format!("{sign} {}", object(change))).chain(fields).collect()
}
