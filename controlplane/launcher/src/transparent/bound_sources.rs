//! Finds the open connections whose source address an application has chosen, and Envoy replaces. Envoy keeps only the
//! addresses that the agent reports, and only in calls that it does not balance.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use weft_base::tcp_sockets::{self, TcpSocket, TcpState};
use weft_proxy_lite::default_source;

use super::State;
use super::containers::PROXY_USER;
use super::evidence::Loss;
use super::namespace::Namespace;
use super::registered::Sidecar;
use super::settings::ProxyProgram;
use crate::nftables::DNS_PORT;

/// One such connection for each sidecar that has any, by its ID.
pub(super) fn losses(state: &State, sidecars: &[Sidecar]) -> BTreeMap<String, Loss> {
    let mut losses = BTreeMap::new();
    if state.settings.proxy != ProxyProgram::Envoy {
        return losses;
    }

    let namespaces: BTreeSet<Option<&Path>> = sidecars.iter().map(|sidecar| state.netns(sidecar)).collect();
    for netns in namespaces {
        let read = || {
            let sockets = tcp_sockets::read("thread-self");
            Ok((bound(state, &sockets), sockets))
        };
        // A namespace that cannot be entered is a fault of its own.
        let Ok((bound, sockets)) = Namespace::at(netns).and_then(|namespace| namespace.enter(read)) else { continue };

        for sidecar in sidecars.iter().filter(|sidecar| state.netns(sidecar) == netns) {
            if let Some(call) = bound.iter().find(|call| is_call_of(state, sidecar, call, &sockets)) {
                losses.insert(sidecar.id.clone(), Loss::SourceLost { from: call.local.ip(), to: call.remote });
            }
        }
    }
    losses
}

/// For each user and pair of addresses, an outgoing connection whose source neither the kernel nor a proxy chooses.
fn bound(state: &State, sockets: &[TcpSocket]) -> Vec<TcpSocket> {
    let in_state = |wanted| sockets.iter().filter(move |socket| socket.state == wanted);
    let listening: BTreeSet<_> = in_state(TcpState::Listen).map(|socket| socket.local.port()).collect();
    let outgoing = in_state(TcpState::Established)
        .filter(|socket| socket.has_remote_peer() && !listening.contains(&socket.local.port()));
    let calls: BTreeMap<_, _> = outgoing.map(|call| ((call.user, call.local.ip(), call.remote.ip()), *call)).collect();

    let is_lost = |call: &TcpSocket| {
        let is_redirected = call.remote.port() != DNS_PORT && !state.settings.excludes(call.remote.ip());
        let is_kept = [state.users.proxy, PROXY_USER]
            .iter()
            .any(|user| calls.contains_key(&(*user, call.local.ip(), call.remote.ip())));
        is_redirected && !is_kept && default_source(call.remote).is_some_and(|source| source != call.local.ip())
    };
    calls.values().copied().filter(is_lost).collect()
}

/// On the host, only a redirected connection shows whether Envoy keeps its source.
fn is_call_of(state: &State, sidecar: &Sidecar, call: &TcpSocket, sockets: &[TcpSocket]) -> bool {
    let is_other_end =
        |socket: &TcpSocket| socket.remote == call.local && Some(socket.local.port()) == sidecar.outbound_port;

    state.netns(sidecar).is_some() || sockets.iter().any(is_other_end)
}
