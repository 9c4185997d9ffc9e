//! The rules of nftables that redirect the connections of applications to their proxy.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

/// The name of the table, and the mark and the routing table of connections that reach the proxy by TPROXY.
pub const TABLE: &str = "weft";
pub const MARK: &str = "0x77656674";
pub const ROUTES: &str = "30566";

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
    /// Where DNS queries go; `None`: where the application sends them.
    pub dns: Option<SocketAddr>,
    pub uses_tproxy: bool,
    /// Whether the connections of others over IPv6, which are not redirected, are dropped.
    pub refuses_ipv6: bool,
}

/// The script that removes all rules. The first line prevents an error if there are none.
pub fn removal(with_ipv6: bool) -> String {
    let families = ["ip"].into_iter().chain(with_ipv6.then_some("ip6"));
    families.map(|family| format!("table {family} {TABLE}\ndelete table {family} {TABLE}\n")).collect()
}

impl Rules {
    /// The script that replaces all rules, for `nft -f`.
    pub fn script(&self) -> String {
        let mut chains = Vec::new();
        let dns = self
            .dns
            .into_iter()
            .flat_map(|dns| ["tcp", "udp"].map(|protocol| format!("{protocol} dport 53 dnat to {dns}")));
        let own = format!("meta skuid {{ {} }} return", listed(&self.uids));
        let local = "ip daddr 127.0.0.0/8 return".to_owned();
        let ports = excluded("tcp dport", &self.excluded_outbound_ports);
        let cidrs = excluded("ip daddr", &self.excluded_cidrs);
        let kept: Vec<String> = std::iter::once(local).chain(cidrs).chain(ports).collect();
        let port = self.outbound_port;
        if self.uses_tproxy {
            let mark = format!("meta l4proto tcp meta mark set {MARK}");
            let rules = std::iter::once(own.clone()).chain(kept).chain([mark]);
            chains.push(chain("outbound", "type route hook output priority mangle", rules));
            let take = format!("meta mark {MARK} meta l4proto tcp tproxy to 127.0.0.1:{port} accept");
            chains.push(chain("taken", "type filter hook prerouting priority mangle", [take]));
            if self.dns.is_some() {
                chains.push(chain("dns", "type nat hook output priority -100", std::iter::once(own).chain(dns)));
            }
        } else {
            let redirect = format!("meta l4proto tcp redirect to :{port}");
            let rules = std::iter::once(own).chain(dns).chain(kept).chain([redirect]);
            chains.push(chain("outbound", "type nat hook output priority -100", rules));
        }
        if let Some(port) = self.inbound_port {
            let own = std::iter::once(port).chain(self.inbound_ports.values().copied());
            let kept: Vec<u16> = own.chain(self.excluded_inbound_ports.iter().copied()).collect();
            let named = self.inbound_ports.iter().map(|(port, to)| format!("tcp dport {port} redirect to :{to}"));
            let all = format!("meta l4proto tcp redirect to :{port}");
            // Connections through this machine, such as those of containers, are not for its applications.
            let passing = "fib daddr type != local return".to_owned();
            let rules = [passing].into_iter().chain(excluded("tcp dport", &kept)).chain(named).chain([all]);
            chains.push(chain("inbound", "type nat hook prerouting priority -100", rules));
        }
        let mut script = format!("{}table ip {TABLE} {{\n{}}}\n", removal(self.refuses_ipv6), chains.concat());
        if self.refuses_ipv6 {
            let kept = excluded("tcp dport", &self.excluded_inbound_ports);
            let rules = ["iif lo return".to_owned()]
                .into_iter()
                .chain(kept)
                .chain(["tcp flags & (syn | ack) == syn drop".to_owned()]);
            script +=
                &format!("table ip6 {TABLE} {{\n{}}}\n", chain("inbound", "type filter hook input priority 0", rules));
        }
        script
    }
}

fn excluded<T: Display>(what: &str, values: &[T]) -> Option<String> {
    (!values.is_empty()).then(|| format!("{what} {{ {} }} return", listed(values)))
}

fn chain(name: &str, hook: &str, rules: impl IntoIterator<Item = String>) -> String {
    let rules: String = rules.into_iter().map(|rule| format!("    {rule}\n")).collect();
    format!("  chain {name} {{\n    {hook}; policy accept;\n{rules}  }}\n")
}

/// Whether a text is an IPv4 network such as `10.0.0.0/8`, or an address.
pub fn is_network(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "32"));
    address.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv4()) && length.parse::<u8>().is_ok_and(|length| length <= 32)
}

fn listed(values: &[impl ToString]) -> String {
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_itself_is_not_redirected() {
        let rules = Rules {
            uids: vec![5678, 0],
            outbound_port: 15001,
            inbound_port: Some(21000),
            inbound_ports: BTreeMap::from([(9090, 21001)]),
            excluded_inbound_ports: vec![22],
            excluded_outbound_ports: vec![5432],
            excluded_cidrs: vec!["10.0.0.0/8".to_owned()],
            dns: Some(([127, 0, 0, 1], 8600).into()),
            uses_tproxy: false,
            refuses_ipv6: false,
        };
        let expected = "\
table ip weft
delete table ip weft
table ip weft {
  chain outbound {
    type nat hook output priority -100; policy accept;
    meta skuid { 5678, 0 } return
    tcp dport 53 dnat to 127.0.0.1:8600
    udp dport 53 dnat to 127.0.0.1:8600
    ip daddr 127.0.0.0/8 return
    ip daddr { 10.0.0.0/8 } return
    tcp dport { 5432 } return
    meta l4proto tcp redirect to :15001
  }
  chain inbound {
    type nat hook prerouting priority -100; policy accept;
    fib daddr type != local return
    tcp dport { 21000, 21001, 22 } return
    tcp dport 9090 redirect to :21001
    meta l4proto tcp redirect to :21000
  }
}
";
        assert_eq!(rules.script(), expected);
    }
}
