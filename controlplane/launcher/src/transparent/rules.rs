//! The rules of nftables for one network namespace of a transparent machine. Without IO.
//!
//! ```text
//! process of an owner ─> its sidecar's outbound port        other machine ─> port of a service ─> its public listener
//! query for a name of the mesh ─> the cache of names        sidecar ─exchanged addresses─> application
//! ```

use std::net::IpAddr;

use weft_names::caller_address::OF_PROXY;
use weft_ordered::CollectOrdered as _;

use super::registered::Sidecar;
use super::settings::{Access, Settings};
use crate::nftables::{Family, SYN, chain, exchange, exchanged_replies, exchanged_source, excluded, listed};

pub(super) const TABLE: &str = "inet weft_machine";

/// The port at which the cache of names listens on loopback.
pub(super) const DNS_PORT: u16 = 8653;

/// The addresses that the mesh assigns to services.
pub(super) const VIRTUAL_NETWORK: &str = "240.0.0.0/4";

/// Queries for the mesh have their own zone of connection tracking, so that a socket can ask for other names too.
const DNS_ZONE: u16 = 30566;

/// The offset of the name in a query after the start of the UDP header, and the last one that nftables can read.
const NAME_OFFSET: usize = 20;
const OFFSET_MAX: usize = 255;

const FAMILIES: [Family; 2] = [Family::Ipv4, Family::Ipv6];
const REFUSE: &str = "reject with tcp reset";

/// Matches a packet of any process. One of a closed socket has no owner any more, and must still arrive.
const OF_ANYBODY: &str = "meta skuid != 4294967295";

/// The processes of a service.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Processes {
    Users(Vec<u32>),
    /// A cgroup at this depth, by its path below `/sys/fs/cgroup`. nftables stores its number, which a new one has not.
    Cgroup {
        level: usize,
        path: String,
        number: u64,
    },
    /// All processes of the network namespace.
    All,
}

/// A sidecar with the processes that have its identity.
pub(super) struct Workload<'a> {
    pub(super) sidecar: &'a Sidecar,
    pub(super) owners: Vec<Processes>,
    /// Whether the proxy has ever listened. Until then, the connections of the service stay as they were.
    pub(super) is_redirected: bool,
}

pub(super) struct Rules<'a> {
    pub(super) settings: &'a Settings,
    pub(super) workloads: Vec<Workload<'a>>,
    pub(super) proxy_user: u32,
    /// The address of the node.
    pub(super) address: Option<IpAddr>,
    pub(super) dns_domains: &'a [String],
    /// The ports that lead to the agent from another namespace than the machine's.
    pub(super) relayed_ports: Vec<u16>,
    /// Whether the connections that reach an application without its proxy are closed, and not only refused.
    pub(super) closes_older: bool,
}

/// The script that removes the rules. The first line prevents an error if there are none.
pub(super) fn removal() -> String {
    format!("table {TABLE}\ndelete table {TABLE}\n")
}

impl Processes {
    fn condition(&self) -> String {
        match self {
            Self::Users(ids) => format!("meta skuid {{ {} }}", listed(ids)),
            Self::Cgroup { level, path, .. } => format!("socket cgroupv2 level {level} \"{path}\""),
            Self::All => OF_ANYBODY.to_owned(),
        }
    }
}

impl Rules<'_> {
    /// The script that replaces the rules at once, for `nft -f`.
    pub(super) fn script(&self) -> String {
        let cgroups = self.workloads.iter().flat_map(|one| &one.owners).filter_map(|owner| match owner {
            Processes::Cgroup { number, .. } => Some(format!("# cgroup {number}\n")),
            Processes::Users(_) | Processes::All => None,
        });
        let own = self.workloads.iter().enumerate().map(|(number, workload)| self.chains_of(number, workload));
        let chains = [
            self.names(),
            own.collect(),
            chain("outbound", "type nat hook output priority -100", self.outbound()),
            chain("leaving", "type filter hook output priority 0", self.leaving()),
            exchanged_source(&FAMILIES),
            chain("inbound", "type nat hook prerouting priority -100", self.inbound()),
            chain("arriving", "type filter hook input priority 0", self.arriving()),
        ];
        format!("{}{}table {TABLE} {{\n{}}}\n", String::from_iter(cgroups), removal(), chains.concat())
    }

    /// Each owner with the number of its workload. The innermost slice decides first, and users last.
    fn owners(&self) -> Vec<(usize, &Processes)> {
        let depth = |owner: &Processes| if let Processes::Cgroup { level, .. } = owner { *level } else { 0 };
        let all =
            self.workloads.iter().enumerate().flat_map(|(number, one)| one.owners.iter().map(move |it| (number, it)));
        let mut all = Vec::from_iter(all);
        weft_ordered::IndirectSort::indirect_sort_by(&mut all[..], |one, other| depth(other.1).cmp(&depth(one.1)));
        all
    }

    fn proxy(&self) -> String {
        format!("meta skuid {}", self.proxy_user)
    }

    /// The redirected ports of applications, each with its sidecar and the port of its public listener.
    fn ports(&self) -> impl Iterator<Item = (&Sidecar, u16, u16)> {
        let redirected = self.workloads.iter().filter(|one| one.is_redirected).map(|one| one.sidecar);
        let all = redirected.flat_map(|sidecar| sidecar.ports.iter().map(move |(port, to)| (sidecar, *port, *to)));
        all.filter(|(_, port, _)| !self.settings.open_ports.contains(port))
    }

    fn all_ports<I: IntoIterator<Item = u16>>(&self, of: impl Fn(&Sidecar) -> I) -> Vec<u16> {
        let all: std::collections::BTreeSet<_> =
            self.workloads.iter().flat_map(|one| of(one.sidecar)).collect_ordered();
        all.into_iter().filter(|port| !self.settings.open_ports.contains(port)).collect()
    }

    /// The chains that find the queries for the mesh. The domain may begin at any offset.
    fn names(&self) -> String {
        let matches = self.dns_domains.iter().map(|domain| wire_name(domain)).flat_map(|name| {
            (NAME_OFFSET..=OFFSET_MAX.saturating_sub(name.len())).map(move |offset| {
                let parts = name.chunks(8).zip((offset..).step_by(8)).map(|(bytes, offset)| {
                    let hex =
                        |of: fn(u8) -> u8| String::from_iter(bytes.iter().map(|byte| format!("{:02x}", of(*byte))));
                    let mask = hex(|byte| if byte.is_ascii_alphabetic() { 0xdf } else { 0xff });
                    format!(
                        "@th,{},{} & 0x{mask} == 0x{} ",
                        offset * 8,
                        bytes.len() * 8,
                        hex(|byte| byte.to_ascii_uppercase())
                    )
                });
                format!("{}ct zone set {DNS_ZONE} accept", String::from_iter(parts))
            })
        });
        let rules = [
            "meta l4proto != udp accept".to_owned(),
            format!("udp sport {DNS_PORT} oif lo ct zone set {DNS_ZONE} accept"),
            // The cache asks the agent from this address.
            format!("ip saddr {OF_PROXY} accept"),
            "udp dport 53 jump domains".to_owned(),
        ];
        called_chain("domains", matches) + &chain("names", "type filter hook output priority raw", rules)
    }

    /// The chains for the new connections of a workload's processes, and for their packets to the ports of upstreams.
    fn chains_of(&self, number: usize, Workload { sidecar, is_redirected, .. }: &Workload<'_>) -> String {
        let mut rules = Vec::new();
        if let Some(outbound_port) = sidecar.outbound_port.filter(|_| *is_redirected) {
            let (own, others): (Vec<_>, Vec<_>) =
                self.ports().partition(|(other, ..)| other.service == sidecar.service);
            let to_others = |rule: &dyn Fn(&Sidecar, u16, u16) -> Option<String>| {
                Vec::from_iter(others.iter().filter_map(|(other, port, to)| rule(other, *port, *to)))
            };
            let loopback = FAMILIES.map(|family| format!("{} daddr {} accept", family.name(), family.loopback()));
            let is_closed = self.settings.loopback == Access::Closed;
            rules.extend(own.iter().map(|(_, port, _)| format!("tcp dport {port} fib daddr type local accept")));
            rules.extend(loopback.iter().filter(|_| !is_closed).cloned());
            rules.extend(to_others(&|other, port, _| {
                let address = other.address.or(self.address).filter(|address| !address.is_loopback())?;
                Some(format!("{} tcp dport {port} redirect to :{outbound_port}", to_address(address)))
            }));
            // The proxy knows no instance at the other addresses of the machine, so such a caller is a stranger.
            rules
                .extend(to_others(&|_, port, to| Some(format!("tcp dport {port} fib daddr type local dnat to :{to}"))));
            rules.extend(loopback.iter().filter(|_| is_closed).cloned());
            rules.extend(self.excluded_networks("accept"));
            rules.extend(["ip6 daddr fe80::/10 accept", "tcp dport 53 accept"].map(str::to_owned));
            rules.push(format!("meta l4proto tcp redirect to :{outbound_port}"));
        }
        let same = self.workloads.iter().filter(|other| other.sidecar.service == sidecar.service);
        let upstreams = Vec::from_iter(same.flat_map(|other| other.sidecar.upstream_ports.iter().copied()));
        let own = (!upstreams.is_empty()).then(|| format!("tcp dport {{ {} }} accept", listed(&upstreams)));
        let upstreams = own.into_iter().chain([format!("meta l4proto tcp {REFUSE}")]);
        called_chain(&format!("calls_{number}"), rules.into_iter().chain(["accept".to_owned()]))
            + &called_chain(&format!("upstreams_{number}"), upstreams)
    }

    fn excluded_networks(&self, verdict: &str) -> impl Iterator<Item = String> {
        let family = |network: &str| if network.contains(':') { "ip6" } else { "ip" };
        self.settings
            .excluded_networks
            .iter()
            .map(move |network| format!("{} daddr {network} {verdict}", family(network)))
    }

    fn outbound(&self) -> Vec<String> {
        let mut rules = exchange(&FAMILIES, &self.proxy());
        rules.push(format!("ct zone {DNS_ZONE} meta l4proto udp redirect to :{DNS_PORT}"));
        rules.push(format!("{} accept", self.proxy()));
        let of_owner =
            |(number, owner): (usize, &Processes)| format!("{SYN} {} goto calls_{number}", owner.condition());
        rules.extend(self.owners().into_iter().map(of_owner));
        rules
    }

    fn leaving(&self) -> Vec<String> {
        let (mut rules, proxy) = (vec![format!("udp sport {DNS_PORT} oif lo meta skuid != 0 drop")], self.proxy_user);
        let to_ports = |ports: &[u16]| format!("tcp dport {{ {} }} fib daddr type local", listed(ports));
        let upstreams = self.all_ports(|sidecar| sidecar.upstream_ports.clone());
        if !upstreams.is_empty() {
            rules.push(format!("{} meta skuid {proxy} {REFUSE}", to_ports(&upstreams)));
            let of_owner = |(number, owner): (usize, &Processes)| {
                format!("{} {} goto upstreams_{number}", to_ports(&upstreams), owner.condition())
            };
            rules.extend(self.owners().into_iter().map(of_owner));
            rules.push(format!("{} {OF_ANYBODY} {REFUSE}", to_ports(&upstreams)));
        }
        if !self.relayed_ports.is_empty() {
            rules.push(format!("{} meta skuid != {proxy} {REFUSE}", to_ports(&self.relayed_ports)));
        }
        // While a proxy does not run, any user could listen in its place.
        let listeners = self.all_ports(|it| Vec::from_iter(it.listeners().chain(it.upstream_ports.iter().copied())));
        if !listeners.is_empty() {
            rules.push(format!(
                "tcp flags & (syn | ack) == syn | ack tcp sport {{ {} }} meta skuid != {proxy} drop",
                listed(&listeners)
            ));
        }
        rules.push("ct state established accept".to_owned());
        rules.extend(self.excluded_networks("accept"));
        // A query waits for the cache instead of failing while its process is replaced.
        rules.push(format!("ct zone {DNS_ZONE} meta l4proto {{ icmp, ipv6-icmp }} drop"));
        rules.push(format!("ip daddr {VIRTUAL_NETWORK} ip daddr != 255.255.255.255 meta skuid != {proxy} reject"));
        rules
    }

    fn inbound(&self) -> Vec<String> {
        let redirect = |condition: &str, port, to| format!("{condition}tcp dport {port} {SYN} dnat to :{to}");
        // Two services may have the same port at different addresses.
        let at_address =
            self.ports().filter_map(|(it, port, to)| Some(redirect(&(to_address(it.address?) + " "), port, to)));
        let anywhere = self.ports().map(|(_, port, to)| redirect("", port, to));
        // Connections through this machine, such as those of containers, are not for its applications.
        ["fib daddr type != local accept".to_owned()].into_iter().chain(at_address).chain(anywhere).collect()
    }

    fn arriving(&self) -> Vec<String> {
        let mut rules = exchanged_replies(&FAMILIES);
        rules.push("iif lo accept".to_owned());
        let ports = Vec::from_iter(self.ports().map(|(_, port, _)| port));
        let refuse = |ports: &[u16], condition: &str| {
            (!ports.is_empty()).then(|| format!("tcp dport {{ {} }} {condition} {REFUSE}", listed(ports)))
        };
        rules.extend(refuse(&ports, if self.closes_older { "ct direction original" } else { SYN }));
        rules.extend(refuse(&ports, SYN).filter(|_| self.closes_older));
        rules.extend(refuse(&self.all_ports(|sidecar| sidecar.upstream_ports.clone()), "ct direction original"));
        if self.settings.other_ports == Access::Closed {
            let own = self.all_ports(|it| {
                Vec::from_iter(it.ports.values().chain([&it.public_port]).chain(&it.exposed_ports).copied())
            });
            let waiting = self.workloads.iter().filter(|one| !one.is_redirected && one.sidecar.outbound_port.is_some());
            let open =
                own.iter().chain(&self.settings.open_ports).chain(waiting.flat_map(|one| one.sidecar.ports.keys()));
            rules.extend(excluded("tcp dport", &Vec::from_iter(open)));
            rules.push(format!("{SYN} {REFUSE}"));
        }
        rules
    }
}

fn to_address(address: IpAddr) -> String {
    format!("{} daddr {address}", if address.is_ipv4() { "ip" } else { "ip6" })
}

fn called_chain(name: &str, rules: impl IntoIterator<Item = String>) -> String {
    format!("  chain {name} {{\n{}  }}\n", String::from_iter(rules.into_iter().map(|rule| format!("    {rule}\n"))))
}

/// A domain as a query has it: each label after its length, and a zero at the end.
fn wire_name(domain: &str) -> Vec<u8> {
    let labels = domain.split('.').filter(|label| !label.is_empty());
    labels.flat_map(|label| u8::try_from(label.len()).into_iter().chain(label.bytes())).chain([0]).collect()
}
