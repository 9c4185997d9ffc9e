//! Formats the list of all registered proxies.

use weft_client::{Json, retain_rows};
use weft_policy::observed::proxies::{AllProxies, ProxyRow, SyncState};

use crate::output::{self, or_empty, printable};
use crate::view::View;
use crate::{changes, labels};

/// The view of `/v1/weft/proxies?all`, which has a fault if a proxy lags.
pub(super) fn view(Json { typed: mut all, raw: mut json }: Json<AllProxies>, only_lagging: bool) -> View {
    retain_rows(&mut all.proxies, &mut json["Proxies"], |proxy| !only_lagging || lags(proxy));
    let AllProxies { servers, revision, in_force, total, proxies, other_datacenters } = &all;

    let refusals: String = proxies.iter().flat_map(|proxy| [refusal(proxy), certificate(proxy)]).flatten().collect();
    let scope =
        labels::other_datacenters(other_datacenters).map(|names| format!(" of this datacenter. Not counted: {names}"));
    let count =
        format!("Revision {revision} is in force on {in_force} of {total} proxies{}.\n", scope.unwrap_or_default());

    let paragraphs = [table(proxies), refusals, count + &labels::unreported(servers)];
    let text = paragraphs.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("\n");
    View { has_fault: proxies.iter().any(lags), json, text }
}

fn lags(proxy: &ProxyRow) -> bool {
    !proxy.state.is(SyncState::InStep) || !proxy.in_force
}

fn table(proxies: &[ProxyRow]) -> String {
    if proxies.is_empty() {
        return String::new();
    }

    let heading = ["Proxy", "Node", "Service", "Server", "Program", "State", "Since", "In force"];
    let rows = proxies.iter().map(|proxy| {
        let [id, node, service] = [proxy.id.as_str(), proxy.node.as_str(), proxy.service.as_str()].map(str::to_owned);
        let [server, program, version, since] =
            [&proxy.server, &proxy.program, &proxy.version, &proxy.since].map(|text| or_empty(text.as_ref()));
        let in_force = if proxy.in_force { "yes" } else { "no" }.to_owned();
        let program = format!("{program} {version}").trim().to_owned();
        let state = labels::sync_state(&proxy.state.to_string());
        let cells = [id, node, service, server, program, state, changes::time(&since), in_force];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    });
    output::table_with_heading(heading, rows)
}

fn certificate(proxy: &ProxyRow) -> Option<String> {
    Some(super::waits_for_certificate(proxy.id.as_str(), proxy.certificate_fault.as_ref()?))
}

fn refusal(proxy: &ProxyRow) -> Option<String> {
    let refusal = proxy.refusal.as_ref()?;
    let [id, resource, message] =
        [proxy.id.as_str(), &refusal.resource, &refusal.message].map(|text| printable(text.trim_end()));
    Some(format!("{id} refused {resource}:\n  {message}\n"))
}
