//! The saved state of a transparent machine, and the rules that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use serde::{Deserialize, Serialize};
use weft_client::failure::{Context, Failure};
use weft_model::names::WILDCARD;

use super::registered::{Registered, Sidecar};
use super::rules::{Agent, Processes, Rules, Workload};
use super::settings::{Owner, Settings, Users};

/// All that the rules and the proxies depend on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    pub settings: Settings,
    pub users: Users,
    pub registered: Registered,
    /// The IDs of the sidecars whose connections are redirected.
    pub redirected: BTreeSet<String>,
    /// Those of them whose rules were missing for a while, so that strangers may have connected.
    pub(super) closing: BTreeSet<String>,
    /// The services with `Outside = "deny"`, and `*` for the mesh.
    pub(super) outside_denied: BTreeSet<String>,
    /// The faults that are not those of one sidecar.
    pub faults: BTreeSet<String>,
    /// The kernel's ID of the last boot.
    pub(super) boot: String,
}

impl State {
    /// The state that a machine has saved; `None` if it has never run.
    pub fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        let path = dir.join(super::STATE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => weft_codec::json::from_slice(&read.context(path.display())?).context(path.display()),
        }
    }

    fn owner(&self, sidecar: &Sidecar) -> Option<&Owner> {
        self.settings.owner(&sidecar.service).filter(|owner| **owner != Owner::default())
    }

    /// The network namespace of a sidecar, unless it is that of the machine.
    pub(super) fn netns(&self, sidecar: &Sidecar) -> Option<&Path> {
        self.owner(sidecar)?.netns.as_deref()
    }

    /// The sidecars of other services with an owner in the same namespace.
    fn neighbours<'a>(&'a self, sidecar: &'a Sidecar) -> impl Iterator<Item = &'a Sidecar> {
        let others = self.registered.sidecars.iter().filter(|other| other.service != sidecar.service);
        others.filter(move |other| self.owner(other).is_some() && self.netns(other) == self.netns(sidecar))
    }

    /// The sidecar with an owner that has a port of this one without an owner. Root has only agreed to the former.
    fn displacing<'a>(&'a self, sidecar: &'a Sidecar) -> Option<&'a Sidecar> {
        let has_port = |other: &&Sidecar| other.all_ports().any(|port| sidecar.all_ports().any(|own| own == port));
        self.neighbours(sidecar).find(has_port).filter(|_| self.owner(sidecar).is_none())
    }

    /// The sidecars that get rules.
    fn sidecars(&self) -> impl Iterator<Item = &Sidecar> {
        self.registered.sidecars.iter().filter(|sidecar| self.displacing(sidecar).is_none())
    }

    /// An upstream in the place of an application, with that one's sidecar. No rule could keep other users from it.
    fn misplaced_upstream(&self, sidecar: &Sidecar) -> Option<(SocketAddr, &Sidecar)> {
        let mut others = self.sidecars().filter(|other| self.netns(other) == self.netns(sidecar));
        others.find_map(|other| Some((*sidecar.upstreams.iter().find(|at| other.is_at(**at))?, other)))
    }

    /// The sidecars that get a proxy.
    pub(super) fn proxies(&self) -> impl Iterator<Item = &Sidecar> {
        self.sidecars().filter(|sidecar| self.misplaced_upstream(sidecar).is_none())
    }

    /// The IDs of the transparent sidecars whose applications no rule protects.
    pub(super) fn unprotected(&self) -> impl Iterator<Item = &String> {
        let all = self.registered.sidecars.iter().filter(|it| it.outbound_port.is_some() && !it.ports.is_empty());
        let is_open = |it: &Sidecar| self.displacing(it).is_some() || self.open_port(it).is_some();
        all.filter(move |it| !self.redirected.contains(&it.id) || is_open(it)).map(|it| &it.id)
    }

    /// A port of a transparent sidecar's application that root has exempted from the rules.
    pub fn open_port(&self, sidecar: &Sidecar) -> Option<u16> {
        sidecar.outbound_port?;
        sidecar.ports.keys().copied().find(|port| self.settings.open_ports.contains(port))
    }

    /// Why the processes of a sidecar's service cannot call others through it.
    pub fn fault(&self, sidecar: &Sidecar) -> Option<String> {
        if let Some(other) = self.displacing(sidecar) {
            return Some(format!("it has no owner, and a port of {}, so its proxy does not run", other.id));
        }
        if let Some((at, other)) = self.misplaced_upstream(sidecar) {
            return Some(format!("its upstream at {at} has the port of {}, so its proxy does not run", other.service));
        }
        if self.owner(sidecar).is_none() {
            return Some("no process is its owner, so none has its identity".to_owned());
        }
        let Some(port) = sidecar.outbound_port else { return Some("it is not transparent".to_owned()) };
        let other = self.neighbours(sidecar).find(|other| other.all_ports().any(|other| other == port))?;
        Some(format!("{} also has its outbound_listener_port, so no process has its identity", other.id))
    }

    pub(super) fn agent_ports(&self, http_port: Option<u16>) -> Vec<u16> {
        http_port.into_iter().chain(self.registered.xds_ports.iter().copied()).collect()
    }

    pub(super) fn agent_dns(&self) -> Option<SocketAddr> {
        let loopback =
            |ip: IpAddr| if ip.is_ipv4() { IpAddr::from(Ipv4Addr::LOCALHOST) } else { Ipv6Addr::LOCALHOST.into() };
        let dns = self.registered.agent.dns?;
        Some(SocketAddr::new(if dns.ip().is_unspecified() { loopback(dns.ip()) } else { dns.ip() }, dns.port()))
    }

    /// The rules of a network namespace, or of the machine's own.
    pub(super) fn rules(
        &self,
        netns: Option<&Path>,
        http_port: Option<u16>,
        slices: &BTreeMap<String, Processes>,
    ) -> Rules<'_> {
        let sidecars = self.sidecars().filter(|sidecar| self.netns(sidecar) == netns);
        Rules {
            settings: &self.settings,
            workloads: sidecars.map(|sidecar| self.workload(sidecar, slices)).collect(),
            proxy_user: self.users.proxy,
            addresses: &self.registered.agent.addresses,
            dns_domains: &self.registered.agent.dns_domains,
            agent: Agent {
                user: netns.map_or(self.users.agent, |_| 0),
                ports: self.agent_ports(http_port),
                dns: self.agent_dns().filter(|_| netns.is_none()),
                is_relayed: netns.is_some(),
            },
        }
    }

    fn workload<'a>(&self, sidecar: &'a Sidecar, slices: &BTreeMap<String, Processes>) -> Workload<'a> {
        let has_clash = sidecar.outbound_port.is_some() && self.fault(sidecar).is_some();
        let Owner { users, slice, netns } = self.owner(sidecar).filter(|_| !has_clash).cloned().unwrap_or_default();
        let ids = Vec::from_iter(users.iter().filter_map(|name| self.users.ids.get(name).copied()));
        let slice = slice.and_then(|name| slices.get(&name).cloned());
        let owners = [(!ids.is_empty()).then_some(Processes::Users(ids)), slice, netns.map(|_| Processes::All)];
        Workload {
            sidecar,
            owners: owners.into_iter().flatten().collect(),
            is_redirected: self.redirected.contains(&sidecar.id),
            denies_outside: [sidecar.service.as_str(), WILDCARD].iter().any(|name| self.outside_denied.contains(*name)),
            closes_older: self.closing.contains(&sidecar.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNERS: &str = r#"proxy_user = "9" agent_user = "8"
        service "shop" { users = ["1"] }
        service "blog" { users = ["2"] }"#;

    fn sidecar(name: &str, port: u16, upstream: &str) -> Sidecar {
        Sidecar {
            id: name.to_owned(),
            service: name.into(),
            outbound_port: Some(15000 + port),
            ports: [(port, 21000 + port)].into(),
            is_on_loopback: true,
            upstreams: upstream.parse().into_iter().collect(),
            ..Sidecar::default()
        }
    }

    fn state(sidecars: &[Sidecar]) -> State {
        let settings = Settings::parse(OWNERS.as_bytes()).unwrap();
        let redirected = sidecars.iter().map(|sidecar| sidecar.id.clone()).collect();
        let registered = Registered { sidecars: sidecars.to_vec(), ..Registered::default() };
        State { users: settings.users().unwrap(), settings, registered, redirected, ..State::default() }
    }

    fn script(sidecars: &[Sidecar]) -> String {
        state(sidecars).rules(None, Some(8500), &BTreeMap::new()).script()
    }

    #[test]
    fn an_upstream_belongs_to_one_service() {
        let with = |other| script(&[sidecar("shop", 80, "127.0.0.1:5000"), sidecar("blog", 81, other)]);
        let own = "chain upstreams_0 {\n    tcp dport 5000 ip daddr 127.0.0.1 accept\n    meta l4proto tcp reject";
        assert!(with("127.0.0.2:5000").contains(own));
        for same in ["127.0.0.1:5000", "0.0.0.0:5000"] {
            assert!(!with(same).lines().any(|rule| rule.contains("5000") && rule.ends_with("accept")), "{same}");
        }
    }

    #[test]
    fn an_upstream_with_the_port_of_a_service_is_guarded_or_not_opened() {
        let with = |upstream| [sidecar("shop", 80, upstream), sidecar("blog", 81, "")];
        assert!(script(&with("127.0.0.2:81")).contains("tcp dport 81 ip daddr 127.0.0.2 goto upstreams"));
        for upstream in ["127.0.0.1:81", "0.0.0.0:81"] {
            let both = with(upstream);
            let state = state(&with(upstream));
            assert!(state.proxies().eq(&both[1..]) && state.unprotected().next().is_none());
            assert!(state.fault(&both[0]).unwrap().contains("has the port of blog"));
        }
    }

    #[test]
    fn a_registration_cannot_take_the_ports_of_others() {
        let shop = sidecar("shop", 80, "");
        let alone = script(std::slice::from_ref(&shop));
        for reserved in ["127.0.0.1:8500", "0.0.0.0:22"] {
            assert_eq!(script(&[sidecar("shop", 80, reserved)]), alone);
        }
        for stranger in [
            sidecar("x", 80, ""),
            sidecar("x", 90, "127.0.0.1:21080"),
            Sidecar { outbound_port: shop.outbound_port, ..sidecar("x", 90, "") },
        ] {
            let both = [shop.clone(), stranger];
            assert_eq!((script(&both), state(&both).fault(&shop)), (alone.clone(), None));
            assert!(state(&both).unprotected().eq(["x"]));
        }
        let both = [shop.clone(), Sidecar { outbound_port: shop.outbound_port, ..sidecar("blog", 81, "") }];
        assert!(!script(&both).contains("goto calls_"), "neither owner may reach the other's proxy");
    }
}
