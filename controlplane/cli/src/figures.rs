//! Requests, errors and latency in the tables of `weft stat` and `weft edges`.

use serde_json::Value;

use crate::client::{Client, Request};
use crate::output::{plain, printable};

/// From this share of errors on, calls count as failing.
const FAILING: f64 = 0.05;

/// The flags that select calls.
#[derive(Debug, clap::Args)]
pub(crate) struct CallFlags {
    /// Only calls from this service
    #[arg(long, value_name = "SERVICE")]
    pub(crate) from: Option<String>,
    /// Only calls to this service
    #[arg(long, value_name = "SERVICE")]
    pub(crate) to: Option<String>,
    /// The time until now, from 10s to 1h [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub(crate) window: Option<String>,
}

impl CallFlags {
    /// A request for this path with the flags as parameters.
    pub(crate) fn request<'a>(&self, client: &'a Client, path: &str) -> Request<'a> {
        let request = client.get(path).param_if("window", self.window.as_deref());
        request.param_if("from", self.from.as_deref()).param_if("to", self.to.as_deref())
    }
}

pub(crate) fn rows(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

pub(crate) fn is_failing(figures: &Value) -> bool {
    figures["ErrorRate"].as_f64().is_some_and(|rate| rate >= FAILING)
}

/// Formats a number, or `-` if it is unknown.
fn known(value: &Value, format: impl Fn(f64) -> String) -> String {
    value.as_f64().map_or_else(|| "-".to_owned(), format)
}

pub(crate) fn count(value: &Value) -> String {
    known(value, |count| count.to_string())
}

/// A TCP service has connections and no requests.
pub(crate) fn is_tcp(figures: &Value) -> bool {
    figures["Requests"] == 0 && figures["ErrorRate"].is_number()
}

pub(crate) fn rate(figures: &Value) -> String {
    known(if is_tcp(figures) { &Value::Null } else { &figures["RequestsPerSecond"] }, |rate| match rate {
        0.0 => "0".to_owned(),
        ..0.1 => "<0.1".to_owned(),
        _ => format!("{rate:.1}"),
    })
}

pub(crate) fn errors(figures: &Value) -> String {
    known(&figures["ErrorRate"], |rate| match rate {
        0.0 => "0%".to_owned(),
        ..0.001 => "<0.1%".to_owned(),
        _ => format!("{:.1}%", rate * 100.0),
    })
}

pub(crate) fn latency(millis: &Value) -> String {
    known(millis, |millis| match millis {
        ..10.0 => format!("{millis:.1}ms"),
        ..1000.0 => format!("{millis:.0}ms"),
        _ => format!("{:.1}s", millis / 1000.0),
    })
}

/// The caller of a refused or tapped call.
pub(crate) fn caller(call: &Value) -> String {
    match (call["From"].as_str(), call["Peer"].as_str()) {
        (None, _) => "(outside the mesh)".to_owned(),
        (Some(from), None) => from.to_owned(),
        (Some(from), Some(peer)) => format!("{from} at peer {peer}"),
    }
}

/// The rule that has refused a call, as in the header `x-weft-rule`.
pub(crate) fn rule(call: &Value) -> String {
    plain(&call["Rule"]) + &call["Revision"].as_u64().map(|revision| format!("@{revision}")).unwrap_or_default()
}

/// A line with the servers that did not answer, if there are any.
pub(crate) fn unreported(answer: &Value) -> String {
    let silent: Vec<_> = rows(&answer["Servers"]["Unreported"]).iter().map(|name| printable(&plain(name))).collect();
    let mut lines = String::new();
    if !silent.is_empty() {
        lines += &format!("Servers that did not answer, and whose proxies are not counted: {}\n", silent.join(", "));
    }
    lines
}

/// Says what an answer lacks, one line for each cause.
pub(crate) fn incomplete(answer: &Value) -> String {
    let mut lines = unreported(answer);
    if let Some(omitted) = answer["Omitted"].as_u64().filter(|omitted| *omitted > 0) {
        lines += &format!("Pairs of services that are left out, because a server has no room for them: {omitted}\n");
    }
    lines
}
