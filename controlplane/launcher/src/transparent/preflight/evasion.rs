//! Finds the rules that connections get around if the firewall sees them only after their redirection. No IO.

use std::net::Ipv4Addr;

use weft_nftables::Hook;

use super::conflicts::{self, Host, SIDECAR_PORTS, syn};
use super::ruleset::{Action, Chain, Ruleset, Sender, Syn};
use crate::nftables::DNS_PORT;

/// A user for whom the firewall has no rules.
const UNRELATED: Sender = Sender::Proxy(u32::MAX - 1);
const VIRTUAL_ADDRESS: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);

/// A rule that may refuse a connection to `port`, but not once that is redirected to `listener_port`.
pub(super) fn inbound(ruleset: &Ruleset, port: u16, listener_port: u16) -> Option<String> {
    let original = untranslated(port);
    let seen_port = if ruleset.treats_alike(original, untranslated(listener_port)) { port } else { listener_port };
    let redirected = Syn { port: seen_port, is_translated: Some(true), ..original };

    chains_at(ruleset, Hook::Input).find_map(|chain| {
        let rule = ruleset.trace(chain, original).stricter_than(&ruleset.trace(chain, redirected))?;
        Some(rule.quoted(&chain.table))
    })
}

/// A rule that singles out an owner's connections, which the proxy makes in its place. A firewall that admits only the
/// proxy is meant that way.
pub(super) fn outbound(ruleset: &Ruleset, owner: Sender, proxy_user: u32) -> Option<String> {
    for chain in chains_at(ruleset, Hook::Output) {
        for call in calls(ruleset, chain, owner) {
            let before = ruleset.trace(chain, call);
            let stricter_than = |sender| before.stricter_than(&ruleset.trace(chain, Syn { sender, ..call }));
            if let Some(rule) = stricter_than(UNRELATED).and(stricter_than(Sender::Proxy(proxy_user))) {
                return Some(rule.quoted(&chain.table));
            }
        }
    }
    None
}

/// Whether a firewall that saw the applications would refuse only the callers that it refuses at the sidecars too.
pub(super) fn is_switch_safe(ruleset: &Ruleset, host: &Host) -> bool {
    let keeps_callers =
        host.ports.iter().all(|port| ruleset.treats_alike(untranslated(port.port), untranslated(port.listener_port)));

    let keeps_calls = chains_at(ruleset, Hook::Output).all(|chain| {
        let to_sidecar = ruleset.trace(chain, Syn { sender: Sender::Proxy(host.proxy_user), ..syn(SIDECAR_PORTS[0]) });
        host.owners.iter().flat_map(|&owner| calls(ruleset, chain, owner)).all(|call| {
            let by_name = ruleset.trace(chain, Syn { destination: Some(VIRTUAL_ADDRESS.into()), ..call });
            by_name.rules.iter().all(|rule| rule.action != Action::Refuse)
                && ruleset.trace(chain, call).stricter_than(&to_sidecar).is_none()
        })
    });

    keeps_callers && keeps_calls && conflicts::find(ruleset, host).is_empty()
}

const fn untranslated(port: u16) -> Syn {
    Syn { is_translated: Some(false), ..syn(port) }
}

fn chains_at(ruleset: &Ruleset, hook: Hook) -> impl Iterator<Item = &Chain> {
    ruleset.chains().filter(move |chain| chain.hook == Some(hook))
}

/// The connections of an owner that a chain can tell apart. DNS bypasses the proxies.
fn calls(ruleset: &Ruleset, chain: &Chain, sender: Sender) -> Vec<Syn> {
    let ports = ruleset.distinct_ports(&chain.table).into_iter().filter(|port| *port != DNS_PORT);
    ports.map(|port| Syn { sender, ..syn(port) }).collect()
}
