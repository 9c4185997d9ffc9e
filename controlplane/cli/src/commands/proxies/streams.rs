//! Formats the xDS streams of connected proxies: which resources each was sent, has accepted and has rejected.

use std::collections::BTreeMap;

use weft_policy::observed::proxies::StreamRow;
use weft_xds::ledger::{Identity, ProxyRecord, TypeRecord};

use crate::output::{self, or_empty, printable};

/// An xDS stream of a proxy, with its variant of xDS as a text.
type Stream = StreamRow<ProxyRecord<String>>;

/// The maximum number of proxies that the output names for one notice.
const HOLDERS_SHOWN: usize = 3;

pub(super) fn listing(proxies: &[Stream], detailed: bool) -> String {
    if proxies.is_empty() {
        return "No proxy is connected.\n".to_owned();
    }
    let below: String = proxies
        .iter()
        .flat_map(refusals)
        .chain(proxies.iter().filter_map(certificate))
        .chain(notices(proxies))
        .collect();
    let gap = if below.is_empty() { "" } else { "\n" };
    format!("{}{gap}{below}", if detailed { details(proxies) } else { summary(proxies) })
}

fn summary(proxies: &[Stream]) -> String {
    let rows = proxies.iter().map(|proxy| {
        let Identity { node, cluster, peer, protocol, .. } = &proxy.record.identity;
        let [id, service, peer, protocol] = [node, cluster, peer, protocol].map(|shown| text(shown));
        let health = text(&or_empty(proxy.health.as_ref()));
        [id, service, peer, protocol, health, state(proxy)]
    });
    output::table_with_heading(["Proxy", "Service", "Peer", "Protocol", "Health", "State"], rows)
}

fn details(proxies: &[Stream]) -> String {
    let heading = ["Proxy", "Type", "Sent", "Acknowledged", "Index", "Refusals", "State"];
    let rows = proxies.iter().flat_map(|proxy| {
        proxy.record.types.iter().map(|(name, of_type)| {
            let [sent, acked] = [text(&of_type.sent_version), text(&of_type.acked_version)];
            let [index, nacks] = [of_type.acked_index.to_string(), of_type.nacks.to_string()];
            [
                text(&proxy.record.identity.node),
                name.to_string(),
                sent,
                acked,
                index,
                nacks,
                SyncState::of(of_type).word(),
            ]
        })
    });
    output::table_with_heading(heading, rows)
}

/// Whether a proxy has accepted the xDS resources of one type.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncState {
    Acknowledged,
    Waiting,
    Refused,
}

impl SyncState {
    fn of(of_type: &TypeRecord) -> Self {
        if of_type.has_rejections || of_type.last_nack.as_ref().is_some_and(|nack| nack.nonce == of_type.sent_nonce) {
            return Self::Refused;
        }
        if of_type.sent_version == of_type.acked_version { Self::Acknowledged } else { Self::Waiting }
    }

    fn word(self) -> String {
        crate::labels::sync_state(match self {
            Self::Acknowledged => "in-step",
            Self::Waiting => "waiting",
            Self::Refused => "refused",
        })
    }
}

/// The worst state of a proxy's xDS resource types, and the number of its notices.
fn state(proxy: &Stream) -> String {
    let mut worst = Vec::new();
    for sync_state in [SyncState::Refused, SyncState::Waiting] {
        let types = proxy.record.types.iter().filter(|(_, of_type)| SyncState::of(of_type) == sync_state);
        let names: Vec<_> = types.map(|(name, _)| &**name).collect();
        if !names.is_empty() {
            worst.push(format!("{}: {}", sync_state.word(), names.join(", ")));
        }
    }

    if proxy.record.certificate_fault.is_some() {
        worst.push("waiting: certificate".to_owned());
    }
    let state = if worst.is_empty() { SyncState::Acknowledged.word() } else { worst.join("; ") };

    match own_notices(proxy).count() {
        0 => state,
        1 => format!("{state}, 1 notice"),
        more => format!("{state}, {more} notices"),
    }
}

/// Formats the notices about the proxies' settings. Each notice is shown once, with the proxies that have it.
fn notices(proxies: &[Stream]) -> Vec<String> {
    let mut by_text = BTreeMap::<String, Vec<String>>::new();
    for proxy in proxies {
        for notice in own_notices(proxy) {
            by_text.entry(notice).or_default().push(text(&proxy.record.identity.node));
        }
    }
    let paragraph = |(notice, mut holders): (String, Vec<String>)| {
        let more = holders.len().saturating_sub(HOLDERS_SHOWN);
        holders.truncate(HOLDERS_SHOWN);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("Notice for {}{more}:\n  {notice}\n", holders.join(", "))
    };
    by_text.into_iter().map(paragraph).collect()
}

fn own_notices(proxy: &Stream) -> impl Iterator<Item = String> {
    proxy.record.notices.iter().map(|notice| format!("{}: {}", text(&notice.about), text(&notice.reason)))
}

/// Formats one paragraph for each xDS resource type whose current resources the proxy has rejected.
fn refusals(proxy: &Stream) -> Vec<String> {
    let refused = proxy.record.types.iter().filter(|(_, of_type)| SyncState::of(of_type) == SyncState::Refused);

    let mut paragraphs = Vec::new();
    for (name, of_type) in refused {
        let Some(nack) = &of_type.last_nack else { continue };
        let names: Vec<_> = nack.names.iter().map(|name| text(name)).collect();
        let which = if names.is_empty() { String::new() } else { format!(" {}", names.join(", ")) };
        let node = text(&proxy.record.identity.node);
        paragraphs.push(format!("{node} refused {name}{which}:\n  {}\n", text(&nack.message)));
    }
    paragraphs
}

fn certificate(proxy: &Stream) -> Option<String> {
    Some(super::waits_for_certificate(&proxy.record.identity.node, proxy.record.certificate_fault.as_ref()?))
}

fn text(value: &str) -> String {
    printable(value.trim_end())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use weft_client::parse_value;

    #[test]
    fn a_rejection_is_shown_with_its_reason() {
        let nack = json!({"nonce": "3", "message": "no such filter", "names": ["public_listener:0.0.0.0:21000"]});
        let proxies = [
            json!({"node": "web-sidecar-proxy", "cluster": "web", "peer": "127.0.0.1:5", "protocol": "delta", "health": "passing", "types": {
                "cds": {"sent_version": "2", "acked_version": "2", "sent_nonce": "2", "last_nack": null},
                "lds": {"sent_version": "3", "acked_version": "1", "sent_nonce": "3", "last_nack": nack},
                "eds": {"sent_version": "3", "acked_version": "2", "sent_nonce": "4", "last_nack": null},
            }}),
            json!({"node": "api-sidecar-proxy", "cluster": "api", "peer": "127.0.0.1:6", "protocol": "delta", "health": "critical", "types": {}}),
        ];
        let wanted = "\
Proxy              Service  Peer         Protocol  Health    State
web-sidecar-proxy  web      127.0.0.1:5  delta     passing   refused: lds; waiting: eds
api-sidecar-proxy  api      127.0.0.1:6  delta     critical  in step

web-sidecar-proxy refused lds public_listener:0.0.0.0:21000:
  no such filter
";
        assert_eq!(listing(&proxies.map(|proxy| parse_value(&proxy).unwrap()), false), wanted);
    }

    #[test]
    fn a_notice_is_shown_once_for_all_its_proxies() {
        let notice = json!({"about": "service-resolver api", "reason": "proxies do not follow it yet"});
        let proxy = |id: &str| json!({"node": id, "cluster": "web", "peer": "127.0.0.1:5", "protocol": "delta", "types": {}, "notices": [notice]});
        let proxies = ["a", "b", "c", "d", "e"].map(proxy);
        let shown = listing(&proxies.map(|proxy| parse_value(&proxy).unwrap()), false);
        assert_eq!(shown.matches("in step, 1 notice\n").count(), 5, "{shown}");
        let end = "\nNotice for a, b, c and 2 more:\n  service-resolver api: proxies do not follow it yet\n";
        assert!(shown.ends_with(end), "{shown}");
    }
}
