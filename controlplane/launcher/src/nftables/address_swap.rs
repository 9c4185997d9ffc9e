//! The rules that let an application see its caller's address instead of its proxy's.
//!
//! The proxy connects *to* the caller's address with a special hop limit, and these rules swap the source and the destination
//! of that connection. [`weft_names::caller_address`] describes the proxy's side.

use weft_names::caller_address::{HOP_LIMIT, OF_PROXY, PROBE, REPLY_HOP_LIMIT};
use weft_nftables::Statement::{DnatToSource, Drop, SetHopLimit, SnatTo, SnatToOriginalDestination};
use weft_nftables::{Chain, Conntrack, Hook, IpVersion, Packets, Priority, packets};

/// The first half of the swap: sends the connection back to its source address. These must be the first rules of a `nat`
/// chain at the output hook.
pub(crate) fn swap_destination(chain: &mut Chain, versions: &[IpVersion], from_proxy: &Packets) {
    if versions.contains(&IpVersion::V4) {
        // The proxy learns that these rules exist when it fails to send a datagram to this address.
        chain.add(packets().daddr(*PROBE.ip()).udp_dport(PROBE.port()).then(Drop));
    }
    for &version in versions {
        chain.add(packets().hop_limit(version, HOP_LIMIT).and(from_proxy.clone()).syn().then(DnatToSource(version)));
    }
}

/// The second half of the swap: gives the connection the caller's address as its source.
pub(crate) fn source_chain(versions: &[IpVersion]) -> Chain {
    let mut chain = Chain::nat("exchanged", Hook::Postrouting, Priority::SNAT);
    for &version in versions {
        let swapped = packets().hop_limit(version, HOP_LIMIT).tcp();

        if version == IpVersion::V4 {
            // A caller on loopback appears with the proxy's address instead of 127.0.0.1.
            let local_caller = swapped.clone().conntrack(Conntrack::OriginalDestination(version.loopback()));
            chain.add(local_caller.then(SnatTo(OF_PROXY.into())));
        }

        let sent_back = swapped.leaving_on_loopback().conntrack(Conntrack::DestinationTranslated);
        chain.add(sent_back.then(SnatToOriginalDestination(version)));
    }
    chain
}

/// Gives local replies the hop limit by which Envoy knows that they come from the application, and not from the caller's
/// machine. For a chain at the input hook.
pub(crate) fn mark_replies(chain: &mut Chain, versions: &[IpVersion]) {
    for &version in versions {
        let local_replies = packets().arriving_on_loopback().conntrack(Conntrack::Reply);
        chain.add(local_replies.then(SetHopLimit(version, REPLY_HOP_LIMIT)));
    }
}
