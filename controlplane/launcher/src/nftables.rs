//! The rules of nftables that redirect the connections of applications to their proxy.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::process::{Command, Stdio};

use weft_client::failure::{Context, Failure};
use weft_names::caller_address::{HOP_LIMIT, OF_PROXY, PROBE, REPLY_HOP_LIMIT};

/// The name of the table, and the mark and the routing table of connections that reach the proxy by TPROXY.
pub const TABLE: &str = "weft";
pub const MARK: &str = "0x77656674";
pub const ROUTES: &str = "30566";

/// Matches the first packet of a TCP connection. The kernel also shows a chain of type `nat` a later packet of a connection
/// that is older than the rules, and a redirection would break that connection.
pub(crate) const SYN: &str = "tcp flags & (syn | ack) == syn";

/// The table that refuses what passes no proxy.
pub const UNPROXIED: &str = "inet weft_unproxied";

/// Matches a packet of any process. One of a closed socket has no owner any more, and must still arrive.
pub(crate) const OF_ANYBODY: &str = "meta skuid != 4294967295";

/// The packets that no deny of the outside concerns: replies, those within the machine, and queries of DNS.
pub(crate) const NOT_OUTSIDE: [&str; 3] = ["ct direction reply", "fib daddr type local", "udp dport 53"];

/// What is redirected.
#[derive(Debug, Default)]
pub struct Rules {
    /// The users whose connections are not redirected: that of the proxy, which would otherwise call itself.
    pub uids: Vec<u32>,
    /// The port to which applications' connections to others are redirected.
    pub outbound_port: u16,
    /// The port to which the connections of others to applications are redirected; `None`: these are not.
    pub inbound_port: Option<u16>,
    /// The ports of the proxy for single ports of the application.
    pub inbound_ports: BTreeMap<u16, u16>,
    pub excluded_inbound_ports: Vec<u16>,
    pub excluded_outbound_ports: Vec<u16>,
    pub excluded_cidrs: Vec<String>,
    /// The addresses whose connections to applications are not redirected.
    pub excluded_callers: Vec<IpAddr>,
    /// Where DNS queries go; `None`: where the application sends them.
    pub dns: Option<SocketAddr>,
    pub uses_tproxy: bool,
    /// Whether the connections of others over IPv6, which are not redirected, are dropped.
    pub refuses_ipv6: bool,
    /// Whether the applications may send nothing that the proxy does not see, except DNS and what is excluded.
    pub refuses_unproxied: bool,
    /// Whether IPv6 is redirected like IPv4.
    pub has_ipv6: bool,
}

/// The script that removes all rules. The first line prevents an error if there are none.
pub fn removal(with_ipv6: bool) -> String {
    let families = ["ip"].into_iter().chain(with_ipv6.then_some("ip6"));
    families.map(|family| format!("table {family} {TABLE}\ndelete table {family} {TABLE}\n")).collect()
}

impl Rules {
    /// The script that replaces all rules, for `nft -f`.
    pub fn script(&self) -> String {
        let mut script = format!(
            "{}table ip {TABLE} {{\n{}}}\n",
            removal(self.refuses_ipv6 || self.has_ipv6),
            self.chains(Family::Ipv4)
        );
        if self.has_ipv6 {
            script += &format!("table ip6 {TABLE} {{\n{}}}\n", self.chains(Family::Ipv6));
        } else if self.refuses_ipv6 {
            let kept = excluded("tcp dport", &self.excluded_inbound_ports);
            let rules = ["iif lo return".to_owned()].into_iter().chain(kept).chain([format!("{SYN} drop")]);
            script +=
                &format!("table ip6 {TABLE} {{\n{}}}\n", chain("inbound", "type filter hook input priority 0", rules));
        }
        if self.refuses_unproxied {
            script += &format!("table {UNPROXIED}\ndelete table {UNPROXIED}\n");
            script += &format!(
                "table {UNPROXIED} {{\n{}}}\n",
                chain("leaving", "type filter hook output priority 0", self.unproxied())
            );
        }
        script
    }

    fn unproxied(&self) -> Vec<String> {
        let family = |network: &String| if network.contains(':') { "ip6" } else { "ip" };
        let networks = self.excluded_cidrs.iter().map(|network| format!("{} daddr {network} return", family(network)));
        let is_redirected = if self.has_ipv6 { "meta l4proto tcp" } else { "meta nfproto ipv4 meta l4proto tcp" };
        let mut rules =
            vec![format!("{is_redirected} return"), format!("meta skuid {{ {} }} return", listed(&self.uids))];
        rules.extend(NOT_OUTSIDE.map(|condition| format!("{condition} return")).into_iter().chain(networks));
        rules.extend(excluded("meta l4proto { tcp, udp } th dport", &self.excluded_outbound_ports));
        rules.push(format!("{OF_ANYBODY} reject"));
        rules
    }

    fn chains(&self, family: Family) -> String {
        let mut chains = Vec::new();
        let ip = family.name();
        let dns = self.dns.filter(|_| family == Family::Ipv4).into_iter();
        let dns = dns.flat_map(|dns| ["tcp", "udp"].map(|protocol| format!("{protocol} dport 53 dnat to {dns}")));
        let proxy = format!("meta skuid {{ {} }}", listed(&self.uids));
        let own = format!("{proxy} return");
        let local = format!("{ip} daddr {} return", family.loopback());
        let ports = excluded("tcp dport", &self.excluded_outbound_ports);
        let cidrs =
            Vec::from_iter(self.excluded_cidrs.iter().filter(|it| it.contains(':') == (family == Family::Ipv6)));
        let cidrs = excluded(&format!("{ip} daddr"), &cidrs);
        let kept: Vec<String> = std::iter::once(local).chain(cidrs).chain(ports).collect();
        let port = self.outbound_port;
        let first = exchange(&[family], &proxy).into_iter().chain([own.clone()]).chain(dns);
        if self.uses_tproxy {
            let mark = format!("meta l4proto tcp meta mark set {MARK}");
            // The application's replies to the proxy have the address of the caller.
            let replies = "ct direction reply ct status snat return".to_owned();
            let rules = [own, replies].into_iter().chain(kept).chain([mark]);
            chains.push(chain("outbound", "type route hook output priority mangle", rules));
            let take = format!("meta mark {MARK} meta l4proto tcp tproxy to 127.0.0.1:{port} accept");
            chains.push(chain("taken", "type filter hook prerouting priority mangle", [take]));
            chains.push(chain("translated", "type nat hook output priority -100", first));
        } else {
            let rules = first.chain(kept).chain([format!("{SYN} redirect to :{port}")]);
            chains.push(chain("outbound", "type nat hook output priority -100", rules));
        }
        let mut arriving = exchanged_replies(&[family]);
        if let Some(port) = self.inbound_port {
            let own = std::iter::once(port).chain(self.inbound_ports.values().copied());
            let kept: Vec<u16> = own.chain(self.excluded_inbound_ports.iter().copied()).collect();
            let named = self.inbound_ports.iter().map(|(port, to)| format!("tcp dport {port} {SYN} redirect to :{to}"));
            let all = format!("{SYN} redirect to :{port}");
            // Connections through this machine, such as those of containers, are not for its applications.
            let passing = "fib daddr type != local return".to_owned();
            let callers =
                Vec::from_iter(self.excluded_callers.iter().filter(|it| it.is_ipv6() == (family == Family::Ipv6)));
            let callers = excluded(&format!("{ip} saddr"), &callers);
            let rules = [passing]
                .into_iter()
                .chain(callers.clone())
                .chain(excluded("tcp dport", &kept))
                .chain(named)
                .chain([all]);
            chains.push(chain("inbound", "type nat hook prerouting priority -100", rules));
            arriving.extend(callers);
            // Another packet has made the entry of this connection, so that no rule of `inbound` has seen its beginning.
            let known = "ct status & (confirmed | dnat) == confirmed";
            arriving.push(format!("{SYN} iif != lo tcp dport != {{ {} }} {known} drop", listed(&kept)));
        }
        chains.extend([exchanged_source(&[family]), chain("arriving", "type filter hook input priority 0", arriving)]);
        chains.concat()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip",
            Self::Ipv6 => "ip6",
        }
    }

    pub(crate) const fn loopback(self) -> &'static str {
        match self {
            Self::Ipv4 => "127.0.0.0/8",
            Self::Ipv6 => "::1",
        }
    }

    const fn hop_limit(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip ttl",
            Self::Ipv6 => "ip6 hoplimit",
        }
    }
}

/// The first rules of a chain for the destinations of local packets. With [`exchanged_source`], they exchange the addresses
/// of the connections that the user `proxy` opens [for an application](weft_names::caller_address).
pub(crate) fn exchange(families: &[Family], proxy: &str) -> Vec<String> {
    let probe =
        families.contains(&Family::Ipv4).then(|| format!("ip daddr {} udp dport {} drop", PROBE.ip(), PROBE.port()));
    let of_family = families.iter().map(|family| {
        let ip = family.name();
        let limit = family.hop_limit();
        format!("{limit} {HOP_LIMIT} {proxy} {SYN} dnat {ip} to {ip} saddr")
    });
    probe.into_iter().chain(of_family).collect()
}

/// The chain that gives these connections the address of the caller, or that of the proxy instead of 127.0.0.1.
pub(crate) fn exchanged_source(families: &[Family]) -> String {
    let rules = families.iter().flat_map(|family| {
        let ip = family.name();
        let is_exchanged = format!("{} {HOP_LIMIT} meta l4proto tcp", family.hop_limit());
        let local = (*family == Family::Ipv4)
            .then(|| format!("{is_exchanged} ct original ip daddr 127.0.0.0/8 snat ip to {OF_PROXY}"));
        local.into_iter().chain([format!("{is_exchanged} oif lo ct status dnat snat {ip} to ct original {ip} daddr")])
    });
    chain("exchanged", "type nat hook postrouting priority 100", rules)
}

/// The rules for arriving packets that mark the replies on these connections.
pub(crate) fn exchanged_replies(families: &[Family]) -> Vec<String> {
    let rule = |family: &Family| format!("iif lo ct direction reply {} set {REPLY_HOP_LIMIT}", family.hop_limit());
    families.iter().map(rule).collect()
}

/// Runs a program such as `nft` with this input, and returns its output. Blocks.
pub fn run(command: &mut Command, input: &str) -> Result<String, Failure> {
    let program = command.get_program().display().to_string();
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.context(format!("cannot run {program}"))?;
    // A program that has ended early says why.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
    let ended = child.wait_with_output().context(&program)?;
    if ended.status.success() {
        Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
    } else {
        Err(Failure::new(format!("{program}: {}", String::from_utf8_lossy(&ended.stderr).trim_end())))
    }
}

pub(crate) fn excluded<T: Display>(what: &str, values: &[T]) -> Option<String> {
    (!values.is_empty()).then(|| format!("{what} {{ {} }} return", listed(values)))
}

pub(crate) fn chain(name: &str, hook: &str, rules: impl IntoIterator<Item = String>) -> String {
    let rules: String = rules.into_iter().map(|rule| format!("    {rule}\n")).collect();
    format!("  chain {name} {{\n    {hook}; policy accept;\n{rules}  }}\n")
}

/// Whether a text is a network such as `10.0.0.0/8` or `fd00::/8`, or an address.
pub fn is_network(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || (weft_names::Network::parse(text).is_some() && !text.contains('+'))
}

pub(crate) fn listed(values: &[impl ToString]) -> String {
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_itself_is_not_redirected() {
        let rules = Rules {
            refuses_unproxied: false,
            uids: vec![5678, 0],
            outbound_port: 15001,
            inbound_port: Some(21000),
            inbound_ports: BTreeMap::from([(9090, 21001)]),
            excluded_inbound_ports: vec![22],
            excluded_outbound_ports: vec![5432],
            excluded_cidrs: vec!["10.0.0.0/8".to_owned()],
            excluded_callers: Vec::new(),
            dns: Some(([127, 0, 0, 1], 8600).into()),
            uses_tproxy: false,
            refuses_ipv6: false,
            has_ipv6: false,
        };
        let expected = "\
table ip weft
delete table ip weft
table ip weft {
  chain outbound {
    type nat hook output priority -100; policy accept;
    ip daddr 127.0.0.6 udp dport 9 drop
    ip ttl 1 meta skuid { 5678, 0 } tcp flags & (syn | ack) == syn dnat ip to ip saddr
    meta skuid { 5678, 0 } return
    tcp dport 53 dnat to 127.0.0.1:8600
    udp dport 53 dnat to 127.0.0.1:8600
    ip daddr 127.0.0.0/8 return
    ip daddr { 10.0.0.0/8 } return
    tcp dport { 5432 } return
    tcp flags & (syn | ack) == syn redirect to :15001
  }
  chain inbound {
    type nat hook prerouting priority -100; policy accept;
    fib daddr type != local return
    tcp dport { 21000, 21001, 22 } return
    tcp dport 9090 tcp flags & (syn | ack) == syn redirect to :21001
    tcp flags & (syn | ack) == syn redirect to :21000
  }
  chain exchanged {
    type nat hook postrouting priority 100; policy accept;
    ip ttl 1 meta l4proto tcp ct original ip daddr 127.0.0.0/8 snat ip to 127.0.0.6
    ip ttl 1 meta l4proto tcp oif lo ct status dnat snat ip to ct original ip daddr
  }
  chain arriving {
    type filter hook input priority 0; policy accept;
    iif lo ct direction reply ip ttl set 255
    tcp flags & (syn | ack) == syn iif != lo tcp dport != { 21000, 21001, 22 } ct status & (confirmed | dnat) == confirmed drop
  }
}
";
        assert_eq!(rules.script(), expected);
    }
}
