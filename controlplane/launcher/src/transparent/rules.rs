//! The rules of nftables for one network namespace of a transparent machine. Without IO.
//!
//! ```text
//! process of an owner ─> its sidecar's outbound port        other machine ─> port of a service ─> its public listener
//! query for a name of the mesh ─> the cache of names        sidecar ─exchanged addresses─> application
//! ```

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use weft_names::caller_address::{HOP_LIMIT, OF_PROXY};

use super::registered::Sidecar;
use super::settings::{Access, Settings};
use super::text::{
    Family, NOT_OUTSIDE, OF_ANYBODY, SYN, chain, exchange, exchanged_replies, exchanged_source, excluded, listed,
};

pub(super) const TABLE: &str = "inet weft_machine";

/// The port at which the cache of names listens on loopback.
pub(super) const DNS_PORT: u16 = 8653;

/// The address of the proxies' admin interfaces, which show tokens and close listeners.
pub(super) const ADMIN: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 7);

/// The addresses that the mesh assigns to services.
pub(super) const VIRTUAL_NETWORK: &str = "240.0.0.0/4";

/// Queries for the mesh have their own zone of connection tracking, so that a socket can ask for other names too.
const DNS_ZONE: u16 = 30566;

/// The offset of the name in a query after the start of the UDP header, and the last one that nftables can read.
const NAME_OFFSET: usize = 20;
const OFFSET_MAX: usize = 255;

const FAMILIES: [Family; 2] = [Family::Ipv4, Family::Ipv6];
const REFUSE: &str = "reject with tcp reset";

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
    /// Whether the connections that reach the application without its proxy are closed, and not only refused.
    pub(super) closes_older: bool,
    /// Whether the service may only call the allowed hosts outside the mesh.
    pub(super) denies_outside: bool,
}

pub(super) struct Rules<'a> {
    pub(super) settings: &'a Settings,
    pub(super) workloads: Vec<Workload<'a>>,
    pub(super) proxy_user: u32,
    /// The addresses of the node.
    pub(super) addresses: &'a [IpAddr],
    pub(super) dns_domains: &'a [String],
    pub(super) agent: Agent,
}

/// The places at which the proxies and the cache of names expect the agent. No other user may answer there.
pub(super) struct Agent {
    pub(super) user: u32,
    pub(super) ports: Vec<u16>,
    pub(super) dns: Option<SocketAddr>,
    /// Whether the ports lead to the agent from another namespace, so that only the proxies may use them.
    pub(super) is_relayed: bool,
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
        // The translations of other programs, such as those of Docker, have the priority -100.
        let chains = [
            self.names(),
            own.collect(),
            self.to_upstreams(),
            called_chain("impostors", self.impostors()),
            chain("outbound", "type nat hook output priority -110", self.outbound()),
            chain("leaving", "type filter hook output priority 0", self.leaving()),
            self.unproxied(),
            exchanged_source(&FAMILIES),
            chain("inbound", "type nat hook prerouting priority -110", self.inbound()),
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
        all.sort_by_key(|member| std::cmp::Reverse(depth(member.1)));
        all
    }

    fn proxy(&self) -> String {
        format!("meta skuid {}", self.proxy_user)
    }

    /// Whether no registration may change what happens at a port.
    fn is_reserved(&self, port: u16) -> bool {
        self.settings.open_ports.contains(&port) || self.agent.ports.contains(&port)
    }

    /// The redirected ports of applications, each with its sidecar and the port of its public listener.
    fn ports(&self) -> impl Iterator<Item = (&Sidecar, u16, u16)> {
        let redirected = self.workloads.iter().filter(|one| one.is_redirected).map(|one| one.sidecar);
        let all = redirected.flat_map(|sidecar| sidecar.ports.iter().map(move |(port, to)| (sidecar, *port, *to)));
        all.filter(|(_, port, _)| !self.is_reserved(*port))
    }

    /// The listeners of declared upstreams, each with its sidecar.
    fn upstreams(&self) -> impl Iterator<Item = (&Sidecar, SocketAddr)> {
        let all = self.workloads.iter().flat_map(|one| one.sidecar.upstreams.iter().map(|at| (one.sidecar, *at)));
        all.filter(|(_, at)| !self.is_reserved(at.port()) && !self.workloads.iter().any(|one| one.sidecar.is_at(*at)))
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
            // These are the queries of the cache itself.
            format!("ip ttl {HOP_LIMIT} accept"),
            format!("ip6 hoplimit {HOP_LIMIT} accept"),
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
            let loopback = FAMILIES.map(|family| format!("{} daddr {} accept", family.name(), family.loopback()));
            let is_closed = self.settings.loopback == Access::Closed;
            rules.extend(loopback.iter().filter(|_| !is_closed).cloned());
            // Only a connection to an application on loopback differs from one that the proxy passes on in plain text.
            for (other, port, to) in &others {
                let known = other.address.as_ref().map_or(self.addresses, std::slice::from_ref);
                let action = if other.is_on_loopback {
                    format!("redirect to :{outbound_port}")
                } else {
                    format!("dnat to :{to}")
                };
                let known = known.iter().filter(|address| !address.is_loopback());
                rules.extend(known.map(|address| format!("{} {action}", to_socket((*address, *port).into()))));
            }
            let at_own = |(own, port, _): &(&Sidecar, u16, u16)| {
                let is_shared = others.iter().any(|(_, other, _)| other == port);
                let address = own.address.or(self.addresses.first().copied()).filter(|_| is_shared);
                format!("{} accept", to_socket((address.unwrap_or(IpAddr::from([0; 4])), *port).into()))
            };
            rules.extend(own.iter().map(at_own));
            // The proxy knows no instance at the other addresses of the machine, so such a caller is a stranger.
            rules.extend(
                others.iter().map(|(_, port, to)| format!("tcp dport {port} fib daddr type local dnat to :{to}")),
            );
            rules.extend(loopback.iter().filter(|_| is_closed).cloned());
            rules.extend(self.excluded_networks("accept"));
            rules.extend(["ip6 daddr fe80::/10 accept", "tcp dport 53 accept"].map(str::to_owned));
            rules.push(format!("meta l4proto tcp redirect to :{outbound_port}"));
        }
        // If two services have the same listener, nobody knows whose proxy has got it.
        let (own, others): (Vec<_>, Vec<_>) = self.upstreams().partition(|(other, _)| other.service == sidecar.service);
        let meets = |one: SocketAddr, other: SocketAddr| {
            one.port() == other.port()
                && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
        };
        let own = own.iter().filter(|(_, at)| others.iter().all(|(_, other)| !meets(*at, *other)));
        let upstreams =
            own.map(|(_, at)| format!("{} accept", to_socket(*at))).chain([format!("meta l4proto tcp {REFUSE}")]);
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
        // What a proxy passes on in plain text must not reach another service of this machine around its sidecar.
        let is_own = [format!("ip saddr {OF_PROXY}")]
            .into_iter()
            .chain(FAMILIES.map(|it| format!("{} daddr {}", it.name(), it.loopback())));
        rules.extend(is_own.map(|condition| format!("{} {condition} accept", self.proxy())));
        let ports = self.ports().filter(|(sidecar, ..)| sidecar.is_on_loopback);
        rules.extend(ports.map(|(_, port, to)| {
            format!("{} tcp dport {port} {SYN} fib daddr type local dnat to :{to}", self.proxy())
        }));
        rules.push(format!("{} accept", self.proxy()));
        let of_owner =
            |(number, owner): (usize, &Processes)| format!("{SYN} {} goto calls_{number}", owner.condition());
        rules.extend(self.owners().into_iter().map(of_owner));
        rules
    }

    /// The chain that lets only the owner of a sidecar use the listeners of its upstreams.
    fn to_upstreams(&self) -> String {
        let of_owners =
            self.owners().into_iter().map(|(number, owner)| format!("{} goto upstreams_{number}", owner.condition()));
        let refuse = |condition: &str| format!("{condition} meta l4proto tcp {REFUSE}");
        called_chain("upstreams", [refuse(&self.proxy())].into_iter().chain(of_owners).chain([refuse(OF_ANYBODY)]))
    }

    /// The rules against a user who listens in the place of a proxy, of the cache of names or of the agent while it does not run.
    fn impostors(&self) -> Vec<String> {
        let proxy = self.proxy_user;
        let agent = format!("meta skuid != {{ 0, {} }} drop", self.agent.user);
        let owned = self.workloads.iter().filter(|one| one.is_redirected && !one.owners.is_empty());
        let listeners = owned.flat_map(|one| one.sidecar.listeners()).filter(|port| !self.is_reserved(*port));
        let at = |socket| to_socket(socket).replace("daddr", "saddr").replace("dport", "sport");
        let of_proxies =
            listeners.map(|port| format!("tcp sport {port}")).chain(self.upstreams().map(|(_, socket)| at(socket)));
        let of_proxies = of_proxies.map(|listener| format!("{listener} meta skuid != {proxy} drop"));
        of_proxies.chain(self.agent.ports.iter().map(|port| format!("tcp sport {port} oif lo {agent}"))).collect()
    }

    fn leaving(&self) -> Vec<String> {
        let proxy = self.proxy_user;
        let mut rules = vec![
            "tcp flags & (syn | ack) == syn | ack jump impostors".to_owned(),
            format!("udp sport {DNS_PORT} oif lo meta skuid != 0 drop"),
            format!("ip daddr {ADMIN} {SYN} meta skuid != {{ 0, {proxy} }} {REFUSE}"),
        ];
        rules.extend(self.agent.dns.map(|dns| {
            let from = to_address(dns.ip()).replace("daddr", "saddr");
            format!("udp sport {} {from} oif lo meta skuid != {{ 0, {} }} drop", dns.port(), self.agent.user)
        }));
        rules.extend(self.upstreams().map(|(_, at)| format!("{} goto upstreams", to_socket(at))));
        let relayed = self.agent.ports.iter().filter(|_| self.agent.is_relayed);
        rules.extend(relayed.map(|port| format!("tcp dport {port} ip daddr 127.0.0.1 meta skuid != {proxy} {REFUSE}")));
        rules.push("ct state established accept".to_owned());
        rules.extend(self.excluded_networks("accept"));
        // A query waits for the cache instead of failing while its process is replaced.
        rules.push(format!("ct zone {DNS_ZONE} meta l4proto {{ icmp, ipv6-icmp }} drop"));
        rules.push(format!("ip daddr {VIRTUAL_NETWORK} ip daddr != 255.255.255.255 meta skuid != {proxy} reject"));
        rules
    }

    /// The chain that keeps other protocols than TCP from being a way around a deny of the outside.
    fn unproxied(&self) -> String {
        let denies = |workload: &Workload<'_>| workload.denies_outside && workload.is_redirected;
        if !self.workloads.iter().any(denies) {
            return String::new();
        }
        let others = ["meta l4proto tcp".to_owned(), self.proxy()].into_iter().chain(NOT_OUTSIDE.map(str::to_owned));
        let of_owners = self.owners().into_iter().map(|(number, owner)| {
            format!("{} {}", owner.condition(), if denies(&self.workloads[number]) { "reject" } else { "accept" })
        });
        let rules = others.map(|condition| format!("{condition} accept")).chain(self.excluded_networks("accept"));
        chain("unproxied", "type filter hook output priority 0", rules.chain(of_owners))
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
        // A sidecar connects to the address at which it was called, where another service may have the same port.
        for (sidecar, port, to) in self.ports().filter(|(sidecar, ..)| sidecar.is_on_loopback) {
            let own = sidecar.address.as_ref().map_or(self.addresses, std::slice::from_ref);
            let mut all = self.workloads.iter().map(|one| one.sidecar);
            if all.any(|other| other.address != sidecar.address && other.ports.contains_key(&port)) {
                let elsewhere = FAMILIES.map(|family| {
                    let own = own.iter().filter(|it| it.is_ipv4() == (family == Family::Ipv4) && !it.is_loopback());
                    let own = Vec::from_iter(own.map(IpAddr::to_string).chain([family.loopback().to_owned()]));
                    format!("tcp dport {to} {SYN} {} daddr != {{ {} }} {REFUSE}", family.name(), listed(&own))
                });
                rules.extend(elsewhere);
            }
        }
        rules.push("iif lo accept".to_owned());
        for Workload { sidecar, closes_older, .. } in &self.workloads {
            let ports = self.ports().filter(|(own, ..)| own.id == sidecar.id);
            rules.extend(
                ports.map(|(_, port, _)| format!("tcp dport {port} {} {REFUSE}", if *closes_older { "" } else { SYN })),
            );
        }
        rules.extend(self.upstreams().map(|(_, at)| format!("{} {REFUSE}", to_socket(at))));
        if self.settings.other_ports == Access::Closed {
            let sidecars = self.workloads.iter().map(|one| one.sidecar);
            let own = sidecars.flat_map(|it| it.ports.values().chain([&it.public_port]).chain(&it.exposed_ports));
            let waiting = self.workloads.iter().filter(|one| !one.is_redirected && one.sidecar.outbound_port.is_some());
            let open: std::collections::BTreeSet<_> =
                own.chain(&self.settings.open_ports).chain(waiting.flat_map(|one| one.sidecar.ports.keys())).collect();
            rules.extend(excluded("tcp dport", &Vec::from_iter(open)));
            rules.push(format!("{SYN} {REFUSE}"));
        }
        rules
    }
}

fn to_address(address: IpAddr) -> String {
    format!("{} daddr {address}", if address.is_ipv4() { "ip" } else { "ip6" })
}

/// Matches the packets to a port at an address, or at any address of the machine.
fn to_socket(socket: SocketAddr) -> String {
    let address =
        if socket.ip().is_unspecified() { "fib daddr type local".to_owned() } else { to_address(socket.ip()) };
    format!("tcp dport {} {address}", socket.port())
}

fn called_chain(name: &str, rules: impl IntoIterator<Item = String>) -> String {
    format!("  chain {name} {{\n{}  }}\n", String::from_iter(rules.into_iter().map(|rule| format!("    {rule}\n"))))
}

/// A domain as a query has it: each label after its length, and a zero at the end.
fn wire_name(domain: &str) -> Vec<u8> {
    let labels = domain.split('.').filter(|label| !label.is_empty());
    labels.flat_map(|label| u8::try_from(label.len()).into_iter().chain(label.bytes())).chain([0]).collect()
}
