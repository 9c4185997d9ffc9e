//! The addresses that a peer may name for its mesh gateways and servers. Proxies and servers of this cluster connect to
//! them, so they must not lead to what only these can reach, such as their own loopback interfaces.
//!
//! ```text
//! imported gateway ─AddressGuard─> the same row, or the row with a critical check ─> Raft
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use weft_base::cloud_metadata;
use weft_model::health::{Check, CheckStatus};
use weft_model::peering::ADDRESS_CHECK;
use weft_model::replication::{Change, Listing, Row};
use weft_names::Network;

use super::export::check_of;

/// The time limit for resolving a host name, and the pause after which the names of gateways are resolved again.
const RESOLVE_MAX: Duration = Duration::from_secs(2);
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

/// The largest number of host names that one stream may name for gateways, and that a dialer takes for servers.
const GATEWAY_NAMES_MAX: usize = 256;
const SERVER_NAMES_MAX: usize = 16;

/// The addresses whose meaning depends on the machine that connects to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Machine,
    Link,
}

/// The reach of such an address, and the name of its range.
fn reach(ip: IpAddr) -> Option<(Reach, &'static str)> {
    let (is_loopback, is_unspecified, is_link_local) = match ip {
        IpAddr::V4(ip) => (ip.is_loopback(), ip.octets()[0] == 0, ip.is_link_local()),
        IpAddr::V6(ip) => (ip.is_loopback(), ip.is_unspecified(), ip.is_unicast_link_local()),
    };
    let ranges = [
        (is_loopback, Reach::Machine, "a loopback"),
        (is_unspecified, Reach::Machine, "an unspecified"),
        (is_link_local, Reach::Link, "a link-local"),
        (cloud_metadata::contains(ip), Reach::Link, "a cloud metadata"),
    ];
    ranges.into_iter().find(|(contains, ..)| *contains).map(|(_, reach, range)| (reach, range))
}

/// The IPv4 address that an IPv4-mapped or IPv4-compatible address stands for.
fn canonical(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(six) if !six.is_loopback() && !six.is_unspecified() => six.to_ipv4().map_or(ip, IpAddr::V4),
        IpAddr::V4(_) | IpAddr::V6(_) => ip,
    }
}

/// Decides about the addresses of one peer.
struct AddressRule {
    /// If there are any, these networks alone decide.
    allowed: Arc<[Network]>,
    /// Where the servers of the peer are.
    servers: Vec<IpAddr>,
}

impl AddressRule {
    /// Checks the addresses to which a host leads.
    fn check(&self, addresses: &[IpAddr]) -> Result<(), String> {
        if addresses.is_empty() {
            return Err("the servers cannot resolve it".to_owned());
        }
        addresses.iter().try_for_each(|ip| self.check_ip(canonical(*ip)))
    }

    fn check_ip(&self, ip: IpAddr) -> Result<(), String> {
        if !self.allowed.is_empty() {
            let is_listed = self.allowed.iter().any(|network| network.contains(ip));
            return if is_listed { Ok(()) } else { Err(format!("{ip} is not in peering.allowed_networks")) };
        }
        let Some((own, range)) = reach(ip) else { return Ok(()) };
        if self.servers.iter().filter_map(|server| reach(canonical(*server))).any(|(of_server, _)| of_server == own) {
            return Ok(());
        }
        Err(format!(
            "{ip} is {range} address, and the peer's servers are elsewhere; peering.allowed_networks can allow it"
        ))
    }
}

/// The addresses of a host that need no resolver. Every machine resolves the names of `localhost` to itself (RFC 6761).
fn literal(host: &str) -> Option<Vec<IpAddr>> {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    if name == "localhost" || name.ends_with(".localhost") {
        return Some(vec![Ipv4Addr::LOCALHOST.into()]);
    }
    host.parse().ok().map(|ip| vec![ip])
}

/// The addresses to which a host leads; none if it cannot be resolved.
async fn resolve(host: &str) -> Vec<IpAddr> {
    if let Some(addresses) = literal(host) {
        return addresses;
    }
    let found = timeout(RESOLVE_MAX, tokio::net::lookup_host((host, 0))).await;
    found.ok().and_then(Result::ok).into_iter().flatten().map(|address| address.ip()).collect()
}

/// Those of the addresses `HOST:PORT` that an acceptor has `named` for its servers which a dialer may try. The addresses
/// in the token, which an operator has passed on, say where the servers are.
pub(super) async fn of_servers(
    allowed: &Arc<[Network]>,
    in_token: &BTreeSet<String>,
    named: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut kept: BTreeSet<String> = named.intersection(in_token).cloned().collect();
    if kept.len() == named.len() {
        return kept;
    }
    let servers = resolve_all(in_token.iter()).await.into_iter().flat_map(|(_, addresses)| addresses).collect();
    let rule = AddressRule { allowed: Arc::clone(allowed), servers };
    for (address, addresses) in resolve_all(named.difference(in_token)).await {
        if rule.check(&addresses).is_ok() {
            kept.insert(address.clone());
        }
    }
    kept
}

async fn resolve_all<'a>(addresses: impl Iterator<Item = &'a String>) -> Vec<(&'a String, Vec<IpAddr>)> {
    let mut lookups = Vec::new();
    let mut names = 0;
    for address in addresses {
        let host = address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
        let is_name = literal(host).is_none();
        names += usize::from(is_name);
        if !is_name || names <= SERVER_NAMES_MAX {
            lookups.push(async move { (address, resolve(host).await) });
        }
    }
    join_all(lookups).await
}

/// Judges the addresses of the mesh gateways in one stream of a peer.
pub(super) struct AddressGuard {
    peer: String,
    rule: AddressRule,
    /// The verdicts about the host names that the stream has named.
    names: Mutex<BTreeMap<String, Result<(), String>>>,
}

impl AddressGuard {
    /// `server` is the address of the peer's end of the stream. What the peer says about its servers does not count.
    pub(super) fn new(peer: &str, allowed: &Arc<[Network]>, server: Option<IpAddr>) -> Self {
        let rule = AddressRule { allowed: Arc::clone(allowed), servers: server.into_iter().collect() };
        Self { peer: peer.to_owned(), rule, names: Mutex::default() }
    }

    /// Gives a mesh gateway or a mesh endpoint with a refused address a critical check, so that no proxy connects to it.
    ///
    /// # Errors
    /// The peer names too many hosts.
    pub(super) async fn mark(&self, change: &mut Change) -> Result<(), String> {
        let Change::Set(Row::Instance(listing @ (Listing::MeshGateways | Listing::Connect(_)), instance)) = change
        else {
            return Ok(());
        };
        instance.checks.retain(|check| check.id != ADDRESS_CHECK);
        let host = instance.service.wan_address(&instance.node).0.to_owned();
        if let Err(why) = self.verdict(&host).await? {
            let reason = format!("the address {host:?} of the peer {} is refused: {why}", self.peer);
            if *listing == Listing::MeshGateways {
                tracing::warn!(gateway = %instance.service.id, "{reason}");
            }
            let named = (ADDRESS_CHECK.into(), "Address of the mesh gateway");
            let check = check_of(&instance.node, &instance.service, named, CheckStatus::Critical);
            instance.checks.push(Arc::new(Check { output: reason, ..check }));
        }
        Ok(())
    }

    async fn verdict(&self, host: &str) -> Result<Result<(), String>, String> {
        if let Some(addresses) = literal(host) {
            return Ok(self.rule.check(&addresses));
        }
        let (known, count) = {
            let names = self.names.lock();
            (names.get(host).cloned(), names.len())
        };
        if let Some(verdict) = known {
            return Ok(verdict);
        }
        if count >= GATEWAY_NAMES_MAX {
            return Err(format!("the mesh gateways of the peer have more than {GATEWAY_NAMES_MAX} host names"));
        }
        let verdict = self.rule.check(&resolve(host).await);
        self.names.lock().insert(host.to_owned(), verdict.clone());
        Ok(verdict)
    }

    /// Waits until a host name leads to addresses with another verdict, and says which. A failed lookup changes nothing.
    pub(super) async fn outdated(&self) -> String {
        loop {
            sleep(RESOLVE_EVERY).await;
            let names = self.names.lock().clone();
            for (host, verdict) in names {
                let addresses = resolve(&host).await;
                if !addresses.is_empty() && self.rule.check(&addresses).is_ok() != verdict.is_ok() {
                    return format!("the host name {host:?} of a mesh gateway leads to other addresses now");
                }
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_model::catalog::{Node, Service};

    use super::*;
    use weft_model::replication::ImportedInstance;

    fn networks(texts: &[&str]) -> Arc<[Network]> {
        texts.iter().map(|text| Network::parse(text).unwrap()).collect()
    }

    /// Whether a row with this address stays without a critical check. Nothing connects to the address.
    async fn passes(guard: &AddressGuard, listing: Listing, host: &str, is_of_node: bool) -> bool {
        let mut node = Node { address: "192.0.2.1".into(), ..Node::default() };
        let mut service = Service::default();
        if is_of_node {
            drop(node.tagged_addresses.insert("wan".into(), host.into()))
        } else {
            service.address = host.into()
        }
        let instance = ImportedInstance { node: node.into(), service: service.into(), checks: Vec::new() };
        let mut change = Change::Set(Row::Instance(listing, instance));
        guard.mark(&mut change).await.unwrap();
        matches!(change, Change::Set(Row::Instance(_, instance)) if instance.checks.is_empty())
    }

    #[tokio::test]
    async fn a_peer_names_local_addresses_only_where_its_servers_are() {
        let machine = [
            "127.0.0.1",
            "127.8.9.1",
            "::1",
            "::ffff:127.0.0.1",
            "::127.0.0.1",
            "0.0.0.0",
            "0.1.2.3",
            "::",
            "::ffff:0:0",
        ];
        // The system's resolver reads the numbers without a query.
        let machine = [&machine[..], &["localhost", "LocalHost.", "a.localhost", "127.1", "2130706433"]].concat();
        let link = ["169.254.7.7", "fe80::7", "::ffff:169.254.7.7"];
        let other = ["192.0.2.7", "10.0.0.7", "2001:db8::7"];
        let cases: [(&str, &[&str], Vec<&str>); 6] = [
            ("198.51.100.1", &[], other.to_vec()),
            ("127.0.0.2", &[], [&machine[..], &other].concat()),
            ("::ffff:127.0.0.2", &[], [&machine[..], &other].concat()),
            ("fe80::1", &[], [link, other].concat()),
            ("127.0.0.2", &["192.0.2.0/24"], vec!["192.0.2.7"]),
            ("198.51.100.1", &["127.8.0.0/16", "169.254.7.7/32"], vec!["127.8.9.1", link[0], link[2]]),
        ];
        for (server, allowed, expected) in cases {
            let guard = AddressGuard::new("west", &networks(allowed), server.parse().ok());
            for host in machine.iter().chain(&link).chain(&other) {
                for (listing, is_of_node) in [(Listing::MeshGateways, false), (Listing::Connect("api".into()), true)] {
                    let passes = passes(&guard, listing, host, is_of_node).await;
                    assert_eq!(passes, expected.contains(host), "{host} with servers at {server} and {allowed:?}");
                }
                assert!(
                    passes(&guard, Listing::Service("api".into()), host, false).await,
                    "no proxy calls an instance"
                );
            }
        }
    }

    #[tokio::test]
    async fn a_dialer_learns_no_local_address_of_a_distant_acceptor() {
        let set = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<BTreeSet<_>>();
        let named = set(&["192.0.2.2:8300", "127.0.0.1:8500", "[::1]:8500", "localhost:8500"]);
        assert_eq!(of_servers(&networks(&[]), &set(&["192.0.2.1:8300"]), &named).await, set(&["192.0.2.2:8300"]));
        assert_eq!(of_servers(&networks(&[]), &set(&["127.0.0.2:8300"]), &named).await, named);
    }
}
