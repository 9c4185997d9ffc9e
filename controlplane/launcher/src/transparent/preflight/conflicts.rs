//! Finds the firewall rules whose effect the mesh cannot keep, each with the change that resolves it. No IO.
//!
//! The rules of `rules/firewall.rs` show ordinary filters the original connection. They cannot undo a refusal of the proxies'
//! own connections, nor change what the prerouting hook and connection tracking see.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use weft_names::caller_address::OF_PROXY;
use weft_nftables::{Hook, IpVersion};

use super::ruleset::{Action, Chain, Condition, Rule, Ruleset, Sender, Syn, Table, Trace};
use crate::nftables::DNS_PORT;
use crate::transparent::rules::INTERNAL_PORT;

/// The first and the last port that agents give to sidecars by default.
pub(super) const SIDECAR_PORTS: [u16; 2] = [21000, 21255];

/// The services of one network namespace.
pub(super) struct Host {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) proxy_user: u32,
    pub(super) owners: Vec<Sender>,
    pub(super) ports: Vec<ServicePort>,
}

#[derive(Clone, Copy)]
pub(super) struct ServicePort {
    pub(super) port: u16,
    pub(super) listener_port: u16,
    /// Whether the sidecar has callers that the firewall still judges by its own port.
    pub(super) has_running_sidecar: bool,
}

pub(super) struct Conflict<'a> {
    /// The base chain from which a packet gets to the rule.
    chain: &'a Chain,
    rule: &'a Rule,
    reason: Reason,
}

#[derive(Clone, Copy)]
enum Reason {
    RefusesProxies { proxy_user: u32 },
    RefusesLoopback,
    AdmitsTranslated(u16),
    SteersByUser,
    HidesDestination,
    SeesListener(ServicePort),
    AdmitsOnlyListener(ServicePort),
    ForwardsPort(u16),
    ForwardsToPort(u16),
    Untracks(u16),
}

/// The checks of one base chain.
struct Check<'a> {
    ruleset: &'a Ruleset,
    host: &'a Host,
    chain: &'a Chain,
}

type Found<'a> = Option<(&'a Rule, Reason)>;

pub(super) fn find<'a>(ruleset: &'a Ruleset, host: &'a Host) -> Vec<Conflict<'a>> {
    let mut conflicts = Vec::new();
    for chain in ruleset.chains() {
        let check = Check { ruleset, host, chain };
        if !check.is_in_use() {
            continue;
        }

        let mut found = Vec::new();
        match chain.hook {
            None => {}
            Some(Hook::Prerouting) => {
                found.push(check.loopback());
                for &port in &host.ports {
                    found.extend([check.translation(port.port), check.listener(port, syn(port.listener_port))]);
                }
            }
            Some(Hook::Input) => {
                found.push(check.loopback());
                for &port in &host.ports {
                    let shown = Syn { tracked_port: port.listener_port, ..syn(port.port) };
                    found.extend([
                        check.listener(port, shown),
                        check.running_sidecar(port),
                        check.local_calls(port.port),
                    ]);
                }
            }
            Some(Hook::Output) => found.extend([
                check.internal().or_else(|| check.proxies()),
                check.steering(),
                check.hidden_destination(),
            ]),
            Some(Hook::Postrouting) => found.extend([check.proxies(), check.steering()]),
            Some(Hook::Forward) => {}
        }
        conflicts.extend(found.into_iter().flatten().map(|(rule, reason)| Conflict { chain, rule, reason }));
    }
    conflicts
}

pub(super) const fn syn(port: u16) -> Syn {
    Syn {
        port,
        tracked_port: port,
        sender: Sender::Unknown,
        is_on_loopback: false,
        is_translated: None,
        destination: None,
    }
}

const fn is_routable_v6(address: &IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if !address.is_unicast_link_local())
}

/// An address that a translation applies to.
fn dialed_address(translation: &Rule) -> IpAddr {
    for condition in &translation.conditions {
        if let Condition::Destination(networks) = condition
            && let [network] = &networks[..]
        {
            return network.address();
        }
    }
    Ipv4Addr::UNSPECIFIED.into()
}

const fn forwards(rule: &Rule) -> bool {
    matches!(rule.action, Action::Forward { .. })
}

impl<'a> Check<'a> {
    fn trace(&self, syn: Syn) -> Trace<'a> {
        self.ruleset.trace(self.chain, syn)
    }

    const fn of_proxy(&self, port: u16) -> Syn {
        Syn { sender: Sender::Proxy(self.host.proxy_user), ..syn(port) }
    }

    /// The connections of owners that the chain can tell apart. DNS bypasses the proxies.
    fn calls(&self) -> Vec<Syn> {
        let ports = self.ruleset.distinct_ports(&self.chain.table).into_iter().filter(|port| *port != DNS_PORT);
        ports.flat_map(|port| self.host.owners.iter().map(move |&sender| Syn { sender, ..syn(port) })).collect()
    }

    /// Whether the chain's table sees packets at all. Some firewalls drop everything of IPv6.
    fn is_in_use(&self) -> bool {
        self.chain.table.version() != Some(IpVersion::V6) || self.host.addresses.iter().any(is_routable_v6)
    }

    fn loopback(&self) -> Found<'a> {
        // The chains of this family belong to one device.
        if matches!(&self.chain.table, Table::Nft { family, .. } if family == "netdev") {
            return None;
        }
        let rule = self.trace(Syn { is_on_loopback: true, ..syn(INTERNAL_PORT) }).final_refusal()?;
        Some((rule, Reason::RefusesLoopback))
    }

    /// A sidecar's connection to its application still has the interface that leads to the caller.
    fn internal(&self) -> Found<'a> {
        let refuses_address = |rule: &&Rule| {
            rule.action == Action::Refuse
                && rule.conditions.iter().any(|condition| matches!(condition, Condition::Destination(_)))
        };

        for address in self.host.addresses.iter().copied().filter(is_routable_v6).chain([IpAddr::from(OF_PROXY)]) {
            let to_application = Syn { destination: Some(address), ..self.of_proxy(INTERNAL_PORT) };
            let resent = Syn { is_on_loopback: true, sender: Sender::Unknown, ..to_application };

            let trace = self.trace(to_application);
            let refusal = trace.final_refusal().or_else(|| trace.rules.iter().copied().find(refuses_address));
            if let Some(rule) = refusal.or_else(|| self.trace(resent).final_refusal()) {
                return Some((rule, Reason::RefusesProxies { proxy_user: self.host.proxy_user }));
            }
        }
        None
    }

    /// A proxy repeats an owner's connection, to the same port or to that of a sidecar.
    fn proxies(&self) -> Found<'a> {
        for call in self.calls() {
            let before = self.trace(call);
            for port in SIDECAR_PORTS.into_iter().chain([call.port]) {
                if let Some(rule) = self.trace(self.of_proxy(port)).stricter_than(&before) {
                    return Some((rule, Reason::RefusesProxies { proxy_user: self.host.proxy_user }));
                }
            }
        }
        None
    }

    fn steering(&self) -> Found<'a> {
        for call in self.calls() {
            let before = self.trace(call);
            let after = self.trace(self.of_proxy(call.port));
            let mut different = before.without(&after).into_iter().chain(after.without(&before));
            if let Some(rule) = different.find(|rule| rule.action == Action::Steer || forwards(rule)) {
                return Some((rule, Reason::SteersByUser));
            }
        }
        None
    }

    /// Filters saw an owner's connection after its translation. In the mesh, only the proxy's connection is translated.
    fn hidden_destination(&self) -> Found<'a> {
        for call in self.calls() {
            for rule in self.trace(call).rules {
                let Action::Forward { address: destination @ Some(_), port } = rule.action else { continue };
                let port = port.unwrap_or(call.port);

                for filter in self.ruleset.chains().filter(|chain| chain.hook == Some(Hook::Output)) {
                    let before = self.ruleset.trace(filter, Syn { destination, port, ..call });
                    let after = self.ruleset.trace(filter, Syn { destination, ..self.of_proxy(port) });
                    let untranslated =
                        self.ruleset.trace(filter, Syn { destination: Some(dialed_address(rule)), ..call });
                    if before.stricter_than(&after).is_some() && before.stricter_than(&untranslated).is_some() {
                        return Some((rule, Reason::HidesDestination));
                    }
                }
            }
        }
        None
    }

    /// `shown` is what the chain sees of a connection to the sidecar.
    fn listener(&self, port: ServicePort, shown: Syn) -> Found<'a> {
        let before = self.trace(syn(port.port));
        let after = self.trace(shown);
        let refusal = after.stricter_than(&before).or_else(|| before.stricter_than(&after))?;
        Some((before.without(&after).first().copied().unwrap_or(refusal), Reason::SeesListener(port)))
    }

    /// A call between two services of the machine may arrive translated.
    fn local_calls(&self, port: u16) -> Found<'a> {
        let local = Syn { is_on_loopback: true, ..syn(port) };
        let before = self.trace(local);
        let after = self.trace(Syn { is_translated: Some(true), ..local });
        before.stricter_than(&after)?;
        Some((*after.without(&before).first()?, Reason::AdmitsTranslated(port)))
    }

    /// Finds a firewall that has a rule for a running sidecar, and none for its application.
    fn running_sidecar(&self, port: ServicePort) -> Found<'a> {
        let exception = |port| {
            let specific = self.trace(syn(port)).without(&self.trace(syn(0)));
            specific.into_iter().find(|rule| rule.action == Action::Accept)
        };
        if !port.has_running_sidecar || exception(port.port).is_some() {
            return None;
        }

        let before = self.trace(syn(port.listener_port));
        let after = self.trace(syn(port.port));
        after.stricter_than(&before)?;
        let rule = exception(port.listener_port).or(after.final_refusal())?;
        Some((rule, Reason::AdmitsOnlyListener(port)))
    }

    fn translation(&self, port: u16) -> Found<'a> {
        for &address in &self.host.addresses {
            let trace = self.trace(Syn { destination: Some(address), ..syn(port) });
            if let Some(rule) = trace.rules.iter().copied().find(|rule| forwards(rule)) {
                return Some((rule, Reason::ForwardsPort(port)));
            }
            let for_port = trace.without(&self.trace(syn(0)));
            if let Some(rule) = for_port.into_iter().find(|rule| rule.action == Action::Untrack) {
                return Some((rule, Reason::Untracks(port)));
            }
        }

        // The sidecar would look for the application at the address from before the translation.
        for called_port in self.ruleset.distinct_ports(&self.chain.table).into_iter().chain([port]) {
            for rule in self.trace(syn(called_port)).rules {
                if let Action::Forward { address: Some(address), port: target } = rule.action
                    && target.unwrap_or(called_port) == port
                    && (address.is_loopback() || self.host.addresses.contains(&address))
                {
                    return Some((rule, Reason::ForwardsToPort(port)));
                }
            }
        }
        None
    }
}

impl Conflict<'_> {
    /// The command that accepts some packets at the start of the base chain, given their match in both languages.
    fn accepting(&self, nft: &str, iptables: &str) -> String {
        let chain = &self.chain.name;
        match &self.chain.table {
            Table::Nft { family, name } => format!("\n    nft insert rule {family} {name} {chain} {nft} accept"),
            Table::Iptables { program, name } => format!("\n    {program} -t {name} -I {chain} {iptables} -j ACCEPT"),
        }
    }

    fn admitting_proxies(&self, uid: u32) -> String {
        // firewalld has no rules for users, and a reload discards foreign rules in its table.
        if let Some(rest) = self.rule.text.strip_prefix("filter_OUT_policy_")
            && let Some((chain, _)) = rest.split_once(':')
        {
            let policy = chain.strip_suffix("_deny").or_else(|| chain.strip_suffix("_post")).unwrap_or(chain);
            let [first, last] = SIDECAR_PORTS;
            return format!(
                "\n    firewall-cmd --permanent --policy {policy} --add-port {INTERNAL_PORT}/tcp --add-port {first}-{last}/tcp\
                 \n    firewall-cmd --reload"
            );
        }

        let proxies = self.accepting(&format!("meta skuid {uid}"), &format!("-m owner --uid-owner {uid}"));
        let resent = self
            .accepting(&format!("oif lo tcp dport {INTERNAL_PORT}"), &format!("-o lo -p tcp --dport {INTERNAL_PORT}"));
        proxies + &resent
    }
}

impl fmt::Display for Conflict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.rule.quoted(&self.chain.table))?;

        let advice = match self.reason {
            Reason::RefusesProxies { proxy_user } => format!(
                "would refuse the proxies' connections. The firewall judges each application's connection first, so admit them:{}",
                self.admitting_proxies(proxy_user)
            ),
            Reason::RefusesLoopback => format!("would refuse connections between sidecars and applications. Admit loopback:{}", self.accepting("iif lo", "-i lo")),
            Reason::AdmitsTranslated(port) => format!(
                "would admit local services to port {port} despite later rules. Exclude loopback from it."
            ),
            Reason::SteersByUser => "chooses a connection's way by its user, but the proxies make the connections. Match the destination instead.".to_owned(),
            Reason::HidesDestination => "would lead a service around the filters for its user. Let the application call the translated address instead.".to_owned(),
            Reason::SeesListener(ServicePort { port, listener_port, .. }) => format!(
                "treats port {port} unlike its sidecar's port {listener_port}. Name both ports in it, or match the packet's destination port in the input hook."
            ),
            Reason::AdmitsOnlyListener(ServicePort { port, listener_port, .. }) => format!(
                "lets callers reach the sidecar's port {listener_port}, but the firewall will see their calls at port {port}. Admit them there, or set firewall_sees = \"sidecars\"."
            ),
            Reason::ForwardsPort(port) => format!(
                "forwards port {port}, whose connections would go to the sidecar instead. Remove it, or register the service where it listens."
            ),
            Reason::ForwardsToPort(port) => format!(
                "changes the address of connections to port {port}. Change only the port: `redirect to :{port}`, or `-j REDIRECT --to-ports {port}`."
            ),
            Reason::Untracks(port) => format!("turns off connection tracking for port {port}, which redirection needs. Remove it."),
        };
        write!(f, "  This rule {advice}")
    }
}
