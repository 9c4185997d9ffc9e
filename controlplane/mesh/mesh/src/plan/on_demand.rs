//! The plan of a transparent proxy that gets only the destinations for whose addresses it has asked. Such a plan reads
//! no list of the mesh, so that other services do not wake it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use weft_model::catalog::Service;
use weft_model::replication::Origin;
use weft_model::settings::{Destinations, Resolved, Source, TRANSPARENT_DESTINATIONS};
use weft_model::{ServiceName, Topic, TransparentTopic};
use weft_names::Network;
use weft_names::on_demand::IDLE_TIMEOUT;
use weft_state::{MeshDestination, StateView};

use super::transparent::Services;
use super::{ListenerForm, TransparentListener};
use crate::gateway::hosts;
use crate::opaque::Opaque;
use crate::{Mesh, Notice, ProxyId, effective};

/// The addresses for which a transparent proxy has asked.
pub type Asked = BTreeSet<IpAddr>;

/// The addresses about which a [`TransparentListener`] decides.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Coverage {
    All,
    /// The listener of Envoy, which has to ask for further addresses in these networks.
    Asked {
        networks: BTreeSet<Network>,
        asked: Asked,
    },
    /// The listener of the built-in proxy, which has to ask for all addresses in these networks.
    Outside {
        networks: BTreeSet<Network>,
        idle_timeout_ms: u64,
    },
    /// The answer to the built-in proxy about one address.
    Address(IpAddr),
}

/// The time without a connection after which the built-in proxy forgets an address.
pub(crate) fn forget_after_ms(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> u64 {
    config.number("transparent_forget_after_ms", notices).unwrap_or(IDLE_TIMEOUT.as_secs() * 1000)
}

/// Which destinations a sidecar gets; `None` if it is not transparent.
#[must_use]
pub fn destinations_of(view: &StateView<'_>, sidecar: &Service) -> Option<Resolved<Destinations>> {
    if !effective::is_transparent(view, sidecar) {
        return None;
    }
    Some(view.resolve_for(&TRANSPARENT_DESTINATIONS, &sidecar.proxy.as_ref()?.config))
}

/// Whether the plan of a sidecar depends on the addresses for which it has asked.
#[must_use]
pub fn is_on_demand(view: &StateView<'_>, sidecar: &Service) -> bool {
    destinations_of(view, sidecar).is_some_and(|setting| setting.value != Destinations::All)
}

/// Whether a running Envoy with all destinations keeps them, although the sidecar [`is_on_demand`].
#[must_use]
pub fn is_on_demand_after_restart(view: &StateView<'_>, sidecar: &Service) -> bool {
    destinations_of(view, sidecar).is_some_and(|setting| match setting.value {
        Destinations::OnDemandAfterRestart => true,
        // Adopting the default must not close the connections of every Envoy at once.
        Destinations::OnDemand => setting.source == Source::ClusterDefaults,
        Destinations::All => false,
    })
}

/// The services that have each virtual IP, with their cluster unless it is this one.
pub(crate) type Owners = BTreeMap<IpAddr, Vec<(Option<Origin>, ServiceName)>>;

pub(crate) fn owners(view: &StateView<'_>) -> Owners {
    let mut found = Owners::new();
    for (address, origin, name) in view.all_virtual_ips() {
        found.entry(address).or_default().push((origin.cloned(), name.clone()));
    }
    found
}

/// The services and instances that have these addresses, without their other addresses.
pub(super) fn services_at(mesh: &Mesh, view: &StateView<'_>, caller: &ProxyId, addresses: &Asked) -> Services {
    let mut services = Services { asked: addresses.clone(), ..Services::default() };
    let mut local = BTreeSet::new();
    for address in addresses {
        // Record the dependency, so that the plan is recomputed when the address changes its owner.
        view.note(Topic::Transparent(TransparentTopic::Address(*address)));
        services.instances.extend(view.sidecars_at(*address));
        // Reading the caller's registration keeps its replicas on other nodes from sharing the answer.
        if view.is_bridge_address(*address) && view.own_service(&caller.node, &caller.id).is_some() {
            services.instances.extend(view.containers_at(*address, Some(&caller.node)));
        }
        for (origin, name) in mesh.owners(view.state()).value.get(address).into_iter().flatten() {
            match origin {
                None => {
                    local.insert(name.clone());
                }
                Some(Origin::Peer(_)) if !hosts::is_name(name.local()) => {}
                Some(origin) => services.imported.push((origin.clone(), name.clone(), *address)),
            }
        }
    }
    services.imported.sort();

    // Read through a separate view, so that the plan does not depend on the service's other addresses.
    let destination = |name: &ServiceName| {
        let mut whole = StateView::new(view.state()).mesh_destination(name);
        whole.chosen_ips.retain(|address| addresses.contains(address));
        MeshDestination { virtual_ip: whole.virtual_ip.filter(|address| addresses.contains(address)), ..whole }
    };
    Services { local: local.iter().map(destination).collect(), ..services }
}

impl TransparentListener {
    /// The listeners for a proxy that asks in `networks`. The built-in proxy gets one for each address, which all proxies
    /// with equal settings share, and one with the `fixed` addresses.
    pub(super) fn on_demand(
        self,
        (asked, fixed): (&Asked, &Asked),
        networks: BTreeSet<Network>,
        idle_timeout_ms: u64,
    ) -> Vec<Self> {
        if self.form != ListenerForm::BuiltInProxy {
            return vec![Self { coverage: Coverage::Asked { networks, asked: asked.clone() }, ..self }];
        }
        if networks.is_empty() {
            return vec![self];
        }
        let answers = asked.iter().map(|address| self.part(Coverage::Address(*address), [address]));
        answers.chain([self.part(Coverage::Outside { networks, idle_timeout_ms }, fixed)]).collect()
    }

    /// A copy of the listener with only these addresses and the filter chains that it still needs.
    fn part<'a>(&self, coverage: Coverage, addresses: impl IntoIterator<Item = &'a IpAddr>) -> Self {
        let addresses: BTreeMap<_, _> =
            addresses.into_iter().filter_map(|ip| Some((*ip, self.addresses.get(ip)?.clone()))).collect();
        let (hosts, outside) = if matches!(coverage, Coverage::Address(_)) {
            Default::default()
        } else {
            (self.hosts.clone(), self.outside.clone())
        };

        let address_chains = addresses.values().flat_map(|called| called.by_port.values().chain(&called.others));
        let host_chains = hosts.values().flat_map(|called| called.by_server_name.values().chain(&called.http));
        let chain = |name: &String| Some((name.clone(), self.chains.get(name)?.clone()));
        let chains = address_chains.chain(host_chains).filter_map(chain).collect();

        Self { bind: self.bind.clone(), outside, coverage, chains, addresses, hosts, sources: BTreeSet::new(), ..*self }
    }
}
