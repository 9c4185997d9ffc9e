//! The address lists that decide which clients may use a listener or a route of a gateway.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use weft_names::Network;

use super::source_network;
use crate::faults::Faults;

/// The most items of one list. Proxies compare an address with them one by one.
const ITEMS_MAX: usize = 256;

/// Allow and deny lists of IP addresses and CIDR blocks. A client must pass every list that is not empty. Not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceRanges {
    /// The only accepted clients. Behind a trusted load balancer, this is the address that it forwards.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// Clients that are refused, even if they are allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny: Vec<String>,
    /// The only accepted sources of the TCP connection itself, such as a load balancer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow_direct: Vec<String>,
    /// Sources of the TCP connection itself that are refused, even if they are allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deny_direct: Vec<String>,
}

/// What several [`SourceRanges`] demand together. The default accepts every client.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourceRule {
    /// For the address that trusted proxies have named, or else that of the connection.
    pub client: AddressSet,
    /// For the other end of the TCP connection.
    pub direct: AddressSet,
}

/// The accepted addresses. The default has all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressSet {
    /// `None`: all addresses.
    allow: Option<BTreeSet<Network>>,
    deny: BTreeSet<Network>,
}

impl SourceRanges {
    /// The lists that no client passes.
    #[must_use]
    pub fn nobody() -> Self {
        Self { deny: texts(&everybody()), ..Self::default() }
    }

    /// Adds a fault for each invalid item. `place` is the path of these lists in their document.
    pub fn validate(&self, place: &str, faults: &mut Faults) {
        // A template that has lost its addresses must not open the gateway.
        if *self == Self::default() {
            faults.add(place, "needs an address in Allow, Deny, AllowDirect or DenyDirect");
        }

        let Self { allow, deny, allow_direct, deny_direct } = self;
        for (field, list) in
            [("Allow", allow), ("Deny", deny), ("AllowDirect", allow_direct), ("DenyDirect", deny_direct)]
        {
            if list.len() > ITEMS_MAX {
                faults.add(format!("{place}.{field}"), format!("can have {ITEMS_MAX} items, not {}", list.len()));
                continue;
            }
            for (position, item) in list.iter().enumerate() {
                if let Err(error) = source_network(item) {
                    faults.add(format!("{place}.{field}[{position}]"), error.to_string());
                }
            }
        }
    }
}

impl SourceRule {
    /// The rule for clients that must pass all these lists.
    pub fn of<'a>(all: impl IntoIterator<Item = &'a SourceRanges>) -> Self {
        let mut rule = Self::default();
        for ranges in all {
            rule.client.narrow(&ranges.allow, &ranges.deny);
            rule.direct.narrow(&ranges.allow_direct, &ranges.deny_direct);
        }
        rule
    }

    /// Whether the rule has no lists.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.client.is_open() && self.direct.is_open()
    }

    /// Whether no client passes, as far as the allowed networks show.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.client.allowed().is_empty() || self.direct.allowed().is_empty()
    }

    /// The rule as it is written; `None` if it has no lists.
    #[must_use]
    pub fn ranges(&self) -> Option<SourceRanges> {
        if self.is_open() {
            return None;
        }
        // An empty list would allow everybody.
        if self.is_closed() {
            return Some(SourceRanges::nobody());
        }

        Some(SourceRanges {
            allow: self.client.allow.as_ref().map(texts).unwrap_or_default(),
            deny: texts(&self.client.deny),
            allow_direct: self.direct.allow.as_ref().map(texts).unwrap_or_default(),
            deny_direct: texts(&self.direct.deny),
        })
    }
}

impl AddressSet {
    /// Whether the set has no lists.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.allow.is_none() && self.deny.is_empty()
    }

    /// The networks of which an address needs one. None lies within a denied network, so the longest prefix decides too.
    #[must_use]
    pub fn allowed(&self) -> BTreeSet<Network> {
        let mut allowed = self.allow.clone().unwrap_or_else(everybody);
        allowed.retain(|network| !is_covered(*network, &self.deny));
        allowed
    }

    /// The networks whose addresses are refused.
    #[must_use]
    pub const fn denied(&self) -> &BTreeSet<Network> {
        &self.deny
    }

    /// Removes the addresses that do not pass these lists. An invalid item removes all.
    fn narrow(&mut self, allow: &[String], deny: &[String]) {
        let parse =
            |list: &[String]| list.iter().map(|item| source_network(item).ok()).collect::<Option<BTreeSet<_>>>();
        self.deny.extend(parse(deny).unwrap_or_else(everybody));
        if allow.is_empty() {
            return;
        }

        // Two CIDR blocks overlap only if one contains the other.
        let new = parse(allow).unwrap_or_default();
        let old = self.allow.take().unwrap_or_else(everybody);
        let common = old.union(&new).filter(|network| is_covered(**network, &old) && is_covered(**network, &new));
        self.allow = Some(common.copied().collect());
    }
}

fn is_covered(network: Network, by: &BTreeSet<Network>) -> bool {
    by.contains(&network) || by.iter().any(|wider| wider.covers(network))
}

fn everybody() -> BTreeSet<Network> {
    [Network::around(Ipv4Addr::UNSPECIFIED.into(), 0), Network::around(Ipv6Addr::UNSPECIFIED.into(), 0)].into()
}

fn texts(networks: &BTreeSet<Network>) -> Vec<String> {
    networks.iter().map(ToString::to_string).collect()
}

/// Checks the fields that the listeners of ingress and API gateways have in common.
pub(super) fn validate_listener(
    place: &str,
    protocol: &str,
    ranges: Option<&SourceRanges>,
    has_grpc_web: bool,
    faults: &mut Faults,
) {
    if let Some(ranges) = ranges {
        ranges.validate(&format!("{place}.SourceRanges"), faults);
    }
    if has_grpc_web && protocol == "tcp" {
        faults.add(format!("{place}.GRPCWeb"), "needs a listener with an HTTP protocol");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn ranges(allow: &str, deny: &str) -> SourceRanges {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        SourceRanges { allow: list(allow), deny: list(deny), ..SourceRanges::default() }
    }

    fn passes(ranges: &SourceRanges, address: &str) -> bool {
        let has =
            |list: &[String]| list.iter().any(|item| source_network(item).unwrap().contains(address.parse().unwrap()));
        (ranges.allow.is_empty() || has(&ranges.allow)) && !has(&ranges.deny)
    }

    #[test]
    fn merged_lists_accept_the_clients_that_pass_each_one() {
        let lists = ["", "0.0.0.0/0", "10.0.0.0/8", "10.1.0.0/16 ::1", "10.1.1.1 192.0.2.0/24", "::/0"];
        let all: Vec<_> = lists.iter().flat_map(|allow| lists.map(|deny| ranges(allow, deny))).collect();
        for one in &all {
            for other in &all {
                let merged = SourceRule::of([one, other]).ranges().unwrap_or_default();
                for address in ["10.0.0.1", "10.1.0.1", "10.1.1.1", "192.0.2.1", "203.0.113.1", "::1", "::2"] {
                    let wanted = passes(one, address) && passes(other, address);
                    assert_eq!(passes(&merged, address), wanted, "{address} in {one:?} and {other:?}");
                }
            }
        }
    }

    #[test]
    fn an_invalid_list_is_refused_and_accepts_nobody() {
        for (invalid, place) in [(ranges("10.0.0.5/8", ""), "S.Allow[0]"), (ranges("", "::1 x"), "S.Deny[1]")] {
            let mut faults = Faults::default();
            invalid.validate("S", &mut faults);
            assert!(faults.to_string().contains(place), "{faults}");
            assert!(SourceRule::of([&invalid]).is_closed());
        }
    }
}
