//! Prints the model in the syntax of `nft`.

use std::fmt::{Display, Formatter, Result};

use crate::matches::{Loopback, Match};
use crate::script::Command;
use crate::table::{Attachment, ChainType};
use crate::{
    Addresses, Cgroup, Chain, Comparison, Conntrack, Elements, Family, Hook, IpVersion, Mark, Name, Priority, Protocol,
    Rule, Script, Set, Side, Statement, Table, TableId,
};

impl Display for Script {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        self.0.iter().try_for_each(|command| command.fmt(f))
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Comment(text) => text.lines().try_for_each(|line| writeln!(f, "# {line}")),
            Self::EnsureTable(table) => writeln!(f, "table {table}"),
            Self::AddTable(table) => table.fmt(f),
            Self::DeleteTable(table) => writeln!(f, "delete table {table}"),
            Self::FlushTable(table) => writeln!(f, "flush table {table}"),
            Self::InsertRule { table, chain, rule } => writeln!(f, "insert rule {table} {chain} {rule}"),
            Self::AddElements { table, set, elements } => writeln!(f, "add element {table} {set} {elements}"),
            Self::DeleteElements { table, set, elements } => writeln!(f, "delete element {table} {set} {elements}"),
        }
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        writeln!(f, "table {} {{", self.id)?;
        for set in &self.sets {
            set.fmt(f)?;
        }
        for chain in &self.chains {
            chain.fmt(f)?;
        }
        writeln!(f, "}}")
    }
}

impl Display for Set {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let (keyword, declaration) = match self.elements {
            Elements::Ports(_) => ("set", "type inet_service"),
            Elements::Addresses(IpVersion::V4, _) => ("set", "type ipv4_addr; flags interval"),
            Elements::Addresses(IpVersion::V6, _) => ("set", "type ipv6_addr; flags interval"),
            Elements::PortMap(_) => ("map", "type inet_service : inet_service"),
        };

        writeln!(f, "  {keyword} {} {{", self.name)?;
        writeln!(f, "    {declaration};")?;
        if !self.elements.is_empty() {
            writeln!(f, "    elements = {}", self.elements)?;
        }
        writeln!(f, "  }}")
    }
}

impl Display for Elements {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Ports(ports) => write_braced(f, ports),
            Self::Addresses(_, addresses) => write_braced(f, addresses),
            Self::PortMap(ports) => write_braced(f, ports.iter().map(|(from, to)| format!("{from} : {to}"))),
        }
    }
}

impl Display for Chain {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        writeln!(f, "  chain {} {{", self.name)?;
        if let Some(Attachment { chain_type, hook, priority }) = self.attachment {
            writeln!(f, "    type {chain_type} hook {hook} priority {priority}; policy accept;")?;
        }
        for rule in &self.rules {
            writeln!(f, "    {rule}")?;
        }
        writeln!(f, "  }}")
    }
}

impl Display for Rule {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        for condition in &self.packets.0 {
            write!(f, "{condition} ")?;
        }
        write_separated(f, &self.statements, " ")
    }
}

impl Display for Match {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Version(IpVersion::V4) => f.write_str("meta nfproto ipv4"),
            Self::Version(IpVersion::V6) => f.write_str("meta nfproto ipv6"),
            Self::Address(ip, side, addresses) => write!(f, "{ip} {} {addresses}", address_field(*side)),
            Self::LocalAddress(side) => write!(f, "fib {} type local", address_field(*side)),
            Self::NonlocalDestination => f.write_str("fib daddr type != local"),
            Self::HopLimit(version, limit) => write!(f, "{} {limit}", hop_limit_field(*version)),

            Self::Protocol(protocol) => write!(f, "meta l4proto {protocol}"),
            Self::TcpPort(side, port) => write!(f, "tcp {} {port}", port_field(*side)),
            Self::UdpPort(side, port) => write!(f, "udp {} {port}", port_field(*side)),
            Self::TransportPort(side, port) => write!(f, "th {} {port}", port_field(*side)),
            Self::TcpDestinations(ip, sockets) => {
                write!(f, "{ip} daddr . tcp dport ")?;
                write_braced(f, sockets.iter().map(|socket| format!("{} . {}", socket.ip(), socket.port())))
            }
            Self::Syn => f.write_str("tcp flags & (syn | ack) == syn"),
            Self::SynAck => f.write_str("tcp flags & (syn | ack) == syn | ack"),
            Self::TransportBytes { offset, mask, value } => {
                // nft counts the offset and the length in bits.
                write!(f, "@th,{},{} & {} == {}", offset * 8, value.len() * 8, Hex(mask), Hex(value))
            }

            Self::InputInterface(interface) => write!(f, "iif {interface}"),
            Self::OutputInterface(interface) => write!(f, "oif {interface}"),
            Self::User(uid) => write!(f, "meta skuid {uid}"),
            Self::Cgroup(Cgroup { level, path }) => write!(f, "socket cgroupv2 level {level} \"{path}\""),
            Self::Mark(mark) => write!(f, "meta mark {mark}"),
            Self::Conntrack(condition) => condition.fmt(f),
        }
    }
}

impl Display for Conntrack {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Reply => f.write_str("ct direction reply"),
            Self::Established => f.write_str("ct state established"),
            Self::SourceTranslated => f.write_str("ct status snat"),
            Self::DestinationTranslated => f.write_str("ct status dnat"),
            Self::ConfirmedWithoutDnat => f.write_str("ct status & (confirmed | dnat) == confirmed"),
            Self::Zone(zone) => write!(f, "ct zone {zone}"),
            Self::OriginalDestination(addresses) => write!(f, "ct original {} daddr {addresses}", addresses.version()),
        }
    }
}

impl<T: Display> Display for Comparison<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Is(value) => value.fmt(f),
            Self::IsNot(value) => write!(f, "!= {value}"),
            Self::AnyOf(values) => write_braced(f, values),
            Self::NoneOf(values) => {
                f.write_str("!= ")?;
                write_braced(f, values)
            }
            Self::InSet(set) => write!(f, "@{set}"),
        }
    }
}

impl Display for Statement {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Accept => f.write_str("accept"),
            Self::Drop => f.write_str("drop"),
            Self::Return => f.write_str("return"),
            Self::Jump(chain) => write!(f, "jump {chain}"),
            Self::Goto(chain) => write!(f, "goto {chain}"),
            Self::Reject => f.write_str("reject"),
            Self::RejectWithReset => f.write_str("reject with tcp reset"),

            Self::Redirect => f.write_str("redirect"),
            Self::RedirectToPort(port) => write!(f, "redirect to :{port}"),
            Self::RedirectByPortMap(map) => write!(f, "redirect to :tcp dport map @{map}"),
            Self::DnatTo(socket) => write!(f, "dnat to {socket}"),
            Self::DnatToPort(port) => write!(f, "dnat to :{port}"),
            Self::DnatToSource(ip) => write!(f, "dnat {ip} to {ip} saddr"),
            Self::SnatTo(address) => write!(f, "snat {} to {address}", IpVersion::of(*address)),
            Self::SnatToOriginalDestination(ip) => write!(f, "snat {ip} to ct original {ip} daddr"),

            Self::Tproxy(socket) => write!(f, "tproxy to {socket}"),
            Self::SetMark(mark) => write!(f, "meta mark set {mark}"),
            Self::SetConntrackZone(zone) => write!(f, "ct zone set {zone}"),
            Self::SetHopLimit(version, limit) => write!(f, "{} set {limit}", hop_limit_field(*version)),
        }
    }
}

impl Display for TableId {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{} {}", self.family, self.name)
    }
}

impl Display for Name {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self.number {
            Some(number) => write!(f, "{}_{number}", self.stem),
            None => f.write_str(self.stem),
        }
    }
}

impl Display for Priority {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::Raw => f.write_str("raw"),
            Self::Mangle => f.write_str("mangle"),
            Self::Number(number) => number.fmt(f),
        }
    }
}

impl Display for Family {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::Ip => "ip",
            Self::Ip6 => "ip6",
            Self::Inet => "inet",
            Self::Bridge => "bridge",
        })
    }
}

impl Display for ChainType {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::Filter => "filter",
            Self::Nat => "nat",
            Self::Route => "route",
        })
    }
}

impl Display for Hook {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::Prerouting => "prerouting",
            Self::Input => "input",
            Self::Output => "output",
            Self::Postrouting => "postrouting",
        })
    }
}

impl Display for IpVersion {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        })
    }
}

impl Display for Protocol {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Icmp => "icmp",
            Self::IcmpV6 => "ipv6-icmp",
        })
    }
}

impl Display for Addresses {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(&self.text)
    }
}

impl Display for Mark {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "{:#x}", self.0)
    }
}

impl Display for Loopback {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str("lo")
    }
}

/// Prints bytes as one hexadecimal number.
struct Hex<'a>(&'a [u8]);

impl Display for Hex<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str("0x")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

const fn address_field(side: Side) -> &'static str {
    match side {
        Side::Source => "saddr",
        Side::Destination => "daddr",
    }
}

const fn port_field(side: Side) -> &'static str {
    match side {
        Side::Source => "sport",
        Side::Destination => "dport",
    }
}

const fn hop_limit_field(version: IpVersion) -> &'static str {
    match version {
        IpVersion::V4 => "ip ttl",
        IpVersion::V6 => "ip6 hoplimit",
    }
}

/// Writes values as `{ a, b }`.
fn write_braced(f: &mut Formatter<'_>, values: impl IntoIterator<Item = impl Display>) -> Result {
    f.write_str("{ ")?;
    write_separated(f, values, ", ")?;
    f.write_str(" }")
}

fn write_separated(f: &mut Formatter<'_>, values: impl IntoIterator<Item = impl Display>, separator: &str) -> Result {
    for (index, value) in values.into_iter().enumerate() {
        if index > 0 {
            f.write_str(separator)?;
        }
        value.fmt(f)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packets;

    #[test]
    fn sets_and_maps_are_declared_used_and_updated() {
        let id = TableId { family: Family::Inet, name: "example" };
        let [open, callers, listeners] = ["open", "callers", "listeners"].map(Name::from);
        let sets = vec![
            Set { name: open, elements: Elements::Ports(vec![22, 25]) },
            Set { name: callers, elements: Elements::Addresses(IpVersion::V4, Vec::new()) },
            Set { name: listeners, elements: Elements::PortMap([(80, 21000)].into()) },
        ];
        let mut chain = Chain::nat("inbound", Hook::Prerouting, Priority::DNAT);
        chain.add(packets().tcp_dport(Comparison::<u16>::InSet(open)).then(Statement::Return));
        chain.add(packets().saddr_is(IpVersion::V4, Comparison::InSet(callers)).then(Statement::Return));
        chain.add(packets().syn().then(Statement::RedirectByPortMap(listeners)));

        let mut script = Script::default();
        script.comment("two\nlines".to_owned());
        script.add_table(Table { id, sets, chains: vec![chain] });
        script.add_elements(id, callers, Elements::Addresses(IpVersion::V4, vec![IpVersion::V4.loopback()]));
        script.add_elements(id, open, Elements::Ports(Vec::new()));
        script.delete_elements(id, listeners, Elements::PortMap([(80, 21000)].into()));

        let expected = "\
# two
# lines
table inet example {
  set open {
    type inet_service;
    elements = { 22, 25 }
  }
  set callers {
    type ipv4_addr; flags interval;
  }
  map listeners {
    type inet_service : inet_service;
    elements = { 80 : 21000 }
  }
  chain inbound {
    type nat hook prerouting priority -100; policy accept;
    tcp dport @open return
    ip saddr @callers return
    tcp flags & (syn | ack) == syn redirect to :tcp dport map @listeners
  }
}
add element inet example callers { 127.0.0.0/8 }
delete element inet example listeners { 80 : 21000 }
";
        assert_eq!(script.to_string(), expected);
    }
}
