//! Formats the list of all registered proxies.

use serde_json::Value;

use crate::figures::{self, rows};
use crate::output::{self, plain, printable};
use crate::view::View;

/// The view of `/v1/weft/proxies?all`, which has a fault if a proxy lags.
pub(super) fn view(mut json: Value, only_lagging: bool) -> View {
    if let Some(proxies) = json["Proxies"].as_array_mut().filter(|_| only_lagging) {
        proxies.retain(lags);
    }
    let proxies = rows(&json["Proxies"]);
    let refusals: String = proxies.iter().filter_map(refusal).collect();
    let scope = figures::other_datacenters(&json).map(|names| format!(" of this datacenter. Not counted: {names}"));
    let [revision, in_force, total] = ["Revision", "InForce", "Total"].map(|key| &json[key]);
    let count =
        format!("Revision {revision} is in force on {in_force} of {total} proxies{}.\n", scope.unwrap_or_default());
    let paragraphs = [table(proxies), refusals, count + &figures::incomplete(&json)];
    let text = paragraphs.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n");
    View { has_fault: proxies.iter().any(lags), json, text }
}

fn lags(proxy: &Value) -> bool {
    proxy["State"] != "in-step" || proxy["InForce"] != true
}

fn table(proxies: &[Value]) -> String {
    if proxies.is_empty() {
        return String::new();
    }
    let heading = ["Proxy", "Node", "Service", "Server", "Program", "State", "Since", "In force"].map(str::to_owned);
    let rows = proxies.iter().map(|proxy| {
        let [id, node, service, server, program, version, state, since] =
            ["ID", "Node", "Service", "Server", "Program", "Version", "State", "Since"].map(|key| plain(&proxy[key]));
        let since = since.split_once('.').map_or_else(|| since.clone(), |(seconds, _)| format!("{seconds}Z"));
        let in_force = if proxy["InForce"] == true { "yes" } else { "no" }.to_owned();
        let program = format!("{program} {version}").trim().to_owned();
        let cells = [id, node, service, server, program, state.replace('-', " "), since, in_force];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    });
    output::table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>())
}

fn refusal(proxy: &Value) -> Option<String> {
    let refusal = proxy.get("Refusal").filter(|refusal| refusal.is_object())?;
    let [id, resource, message] =
        [&proxy["ID"], &refusal["Resource"], &refusal["Message"]].map(|value| printable(plain(value).trim_end()));
    Some(format!("{id} refused {resource}:\n  {message}\n"))
}
