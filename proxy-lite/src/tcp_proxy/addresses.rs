//! The addresses that the proxy has resolved for the hosts outside the mesh.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use weft_base::cloud_metadata;

/// How long an address counts as one of its host. Clients keep addresses beyond their TTL.
const KEPT: Duration = Duration::from_secs(300);
/// How long an answer is taken as complete: for a connection that needs its address to be in it, and for any other.
pub(super) const URGENT: Duration = Duration::from_millis(200);
pub(super) const RECENT: Duration = Duration::from_secs(30);
const LOOKUP_MAX: Duration = Duration::from_secs(5);

const HOSTS_MAX: usize = 1024;
const ADDRESSES_MAX: usize = 256;

static HOSTS: Mutex<BTreeMap<String, Host>> = Mutex::new(BTreeMap::new());
/// A name always takes the same one, so that it has one lookup at a time.
static LOOKUPS: [Semaphore; 61] = [const { Semaphore::const_new(1) }; 61];

struct Host {
    asked: Instant,
    /// The newest address is the first one.
    addresses: Vec<(IpAddr, Instant)>,
}

/// The addresses of the last minutes, without a lookup.
pub(super) fn known(name: &str) -> Vec<IpAddr> {
    let hosts = HOSTS.lock();
    let addresses = hosts.get(name).into_iter().flat_map(|host| &host.addresses);
    addresses.filter(|(_, seen)| seen.elapsed() < KEPT).map(|(address, _)| *address).collect()
}

pub(super) fn was_asked(name: &str, within: Duration) -> bool {
    HOSTS.lock().get(name).is_some_and(|host| host.asked.elapsed() < within)
}

/// Returns the cached addresses of a host. A DNS lookup refreshes them first, unless they include `wanted` or the last
/// lookup is more recent than `within`.
pub(super) async fn resolve(name: &str, wanted: IpAddr, within: Duration) -> Vec<IpAddr> {
    let is_due = || !known(name).contains(&wanted) && !was_asked(name, within);
    let lookup = async {
        // A name always hashes to the same semaphore, so it has one lookup at a time.
        let place = name.bytes().fold(0, |sum, byte| (sum * 31 + usize::from(byte)) % LOOKUPS.len());
        let permit = LOOKUPS[place].acquire().await.ok()?;
        // Another connection may have looked the name up in the meantime.
        if !is_due() {
            return None;
        }

        // The permit moves to the blocking thread, which continues after a timeout.
        let name = name.to_owned();
        let lookup = move || {
            let resolved = std::net::ToSocketAddrs::to_socket_addrs(&(name.as_str(), 0)).into_iter().flatten();
            keep(name, resolved.map(|socket| socket.ip().to_canonical()).collect());
            drop(permit);
        };
        tokio::task::spawn_blocking(lookup).await.ok()
    };

    if is_due() {
        // Without an answer, the earlier addresses count.
        let _ = timeout(LOOKUP_MAX, lookup).await;
    }
    known(name)
}

fn keep(name: String, resolved: Vec<IpAddr>) {
    let now = Instant::now();
    let mut hosts = HOSTS.lock();
    let earlier = hosts.remove(&name).into_iter().flat_map(|host| host.addresses);
    let earlier = earlier.filter(|(address, _)| !resolved.contains(address));
    let addresses = resolved.iter().map(|address| (*address, now)).chain(earlier).take(ADDRESSES_MAX).collect();

    if hosts.len() >= HOSTS_MAX {
        let oldest = hosts.iter().min_by_key(|(_, host)| host.asked).map(|(name, _)| name.clone());
        if let Some(oldest) = oldest {
            hosts.remove(&oldest);
        }
    }
    hosts.insert(name, Host { asked: now, addresses });
}

/// Whether a name may lead a connection to this address. The others belong to this machine, to the metadata service of a cloud, or
/// to the mesh, and the owner of a name can choose any.
pub(super) fn is_outside(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(ip) => matches!(ip.octets(), [0 | 224.., ..]),
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.is_multicast() || ip.is_unspecified(),
    };
    !is_special && !address.is_loopback() && !cloud_metadata::contains(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_bounded_and_keeps_earlier_answers() {
        let address = |number: usize| IpAddr::from([10, 0, (number >> 8) as u8, number as u8]);
        (0..2 * HOSTS_MAX).for_each(|number| keep(format!("{number}.test"), vec![address(number)]));
        (0..2 * ADDRESSES_MAX).for_each(|number| keep("many.test".to_owned(), vec![address(number)]));
        assert_eq!(known("many.test"), Vec::from_iter((ADDRESSES_MAX..2 * ADDRESSES_MAX).rev().map(address)));
        assert_eq!(HOSTS.lock().len(), HOSTS_MAX);
    }

    #[test]
    fn a_name_leads_to_no_address_of_the_machine_or_the_mesh() {
        let is = |text: &str| text.parse().is_ok_and(is_outside);
        assert!(["127.0.0.1", "0.0.0.0", "169.254.0.9", "240.0.0.1", "::1", "::", "fe80::1"].iter().all(|it| !is(it)));
        assert!(is("10.0.0.1") && is("2001:db8::1") && is("fd00::1") && !is("fd00:ec2::254"));
    }
}
