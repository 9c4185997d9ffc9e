//! Finds the sidecars of other datacenters by the addresses that DNS and the health API return for their applications.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use imbl::OrdMap;
use weft_model::catalog::{ContainerPlaces, REDIRECTED_PORTS_META};
use weft_model::replication::{ImportedInstance, Listing, Origin};
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName, Topic, TransparentTopic};
use weft_names::Network;

use crate::diff::differences;
use crate::federation::ImportedKey;
use crate::mesh_networks::{Member, MeshNetworks};
use crate::{Instance, Sidecar, State, StateView};

/// The key in the metadata of an exported sidecar with several ports. Other datacenters do not copy its application, so
/// the value lists `APPLICATION_PORT:SIDECAR_PORT`.
const PORTS_META: &str = "weft-application-ports";
/// Its value for an application that is registered with another port than its own, which another program may then have.
const NO_PORTS: &str = "none";

/// A sidecar in another datacenter, at one address of its application.
#[derive(Clone, Debug)]
pub struct RemoteSidecar {
    pub datacenter: Datacenter,
    pub service: ServiceName,
    /// The port of the sidecar for each port of the application.
    pub ports: BTreeMap<u16, u16>,
    /// A change of its checks wakes no reader.
    pub instance: Instance,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RemoteAddresses {
    sidecars: OrdMap<IpAddr, BTreeSet<ImportedKey>>,
    networks: MeshNetworks,
}

impl RemoteAddresses {
    pub(crate) fn contains(&self, address: &IpAddr) -> bool {
        self.sidecars.contains_key(address)
    }

    /// Follows the imported instances from one state to the next, and returns the changed topics.
    pub(crate) fn update(&mut self, older: &State, newer: &State) -> Vec<TransparentTopic> {
        let mut removed = Vec::new();
        let mut added = Vec::new();

        for (key, before, after) in differences(&older.federation.imported, &newer.federation.imported) {
            let [before, after] = [before, after].map(|row| row.map(|row| &*row.value));
            let only_health =
                before.zip(after).is_some_and(|(old, new)| old.node == new.node && old.service == new.service);
            if only_health || !matches!(key, (Origin::Datacenter(_), Listing::Connect(_), ..)) {
                continue;
            }

            for member in before.into_iter().flat_map(members) {
                let keys = self.sidecars.entry(member.address()).or_default();
                keys.remove(key);
                if keys.is_empty() {
                    self.sidecars.remove(&member.address());
                }
                removed.push(member);
            }
            for member in after.into_iter().flat_map(members) {
                self.sidecars.entry(member.address()).or_default().insert(key.clone());
                added.push(member);
            }
        }

        let mut topics = self.networks.update(&removed, &added);
        topics.extend(removed.iter().chain(&added).map(|member| TransparentTopic::Address(member.address())));
        if !removed.is_empty() || !added.is_empty() {
            topics.push(TransparentTopic::RemoteAddresses);
        }
        topics
    }
}

/// The addresses of an instance in its own network, and the one that `translate_wan_addrs` gives it.
fn members(ImportedInstance { node, service, .. }: &ImportedInstance) -> Vec<Member> {
    if service.mesh_destination().is_none() || service.proxy.is_none() {
        return Vec::new();
    }

    let addresses =
        [Sidecar::address(node, service), Sidecar::at_second(node, service), service.wan_address(node).0.parse().ok()];
    let addresses: BTreeSet<IpAddr> =
        addresses.into_iter().flatten().filter(|address| !address.is_loopback()).collect();
    let is_pod = service.meta.contains_key(REDIRECTED_PORTS_META);
    addresses.into_iter().map(if is_pod { Member::Pod } else { Member::Machine }).collect()
}

fn ports(ImportedInstance { service, .. }: &ImportedInstance, address: IpAddr) -> BTreeMap<u16, u16> {
    if let Some(places) = ContainerPlaces::of(service) {
        return places.ports_published_at(address);
    }

    if service.meta.get(PORTS_META).is_some_and(|list| list == NO_PORTS) {
        return BTreeMap::new();
    }

    let listed = service.meta.get(PORTS_META).into_iter().flat_map(|list| list.split(','));
    let listed = listed.filter_map(|pair| {
        let (application, sidecar) = pair.split_once(':')?;
        Some((application.parse().ok()?, sidecar.parse().ok()?))
    });
    listed.chain(service.proxy.as_ref().map(|proxy| (proxy.local_service_port, service.port))).collect()
}

impl StateView<'_> {
    /// Tells other datacenters the further ports of an exported sidecar's application.
    pub fn add_application_ports(&self, exported: &mut ImportedInstance) {
        let ports = self.sidecar_ports(&exported.node.name, &exported.service);
        let is_remapped = exported.service.proxy.as_ref().is_some_and(|proxy| {
            let application = self.own_service(&exported.node.name, &proxy.destination_service_id);
            application.is_some_and(|application| application.value.port != proxy.local_service_port)
        });

        if is_remapped {
            Arc::make_mut(&mut exported.service).meta.insert(PORTS_META.to_owned(), NO_PORTS.to_owned());
        } else if ports.len() > 1 {
            let pairs = Vec::from_iter(ports.iter().map(|(application, sidecar)| format!("{application}:{sidecar}")));
            Arc::make_mut(&mut exported.service).meta.insert(PORTS_META.to_owned(), pairs.join(","));
        }
    }

    /// Networks that contain the addresses of all sidecars that were copied from other datacenters.
    #[must_use]
    pub fn remote_networks(&self, is_narrow: bool) -> BTreeSet<Network> {
        self.note(Topic::Transparent(MeshNetworks::topic(is_narrow)));
        self.state.transparent_indexes.remote.networks.listed(is_narrow).keys().copied().collect()
    }

    /// The addresses of a service's instances in another datacenter.
    #[must_use]
    pub fn remote_addresses_of(&self, origin: &Origin, service: &ServiceName) -> Vec<IpAddr> {
        self.note(Topic::Transparent(TransparentTopic::RemoteAddresses));
        let instances = StateView::untracked(self.state).imported(origin, &Listing::Connect(service.clone()));
        instances.iter().flat_map(|instance| members(&instance.exported())).map(Member::address).collect()
    }

    /// The sidecars of other datacenters at an address. Networks may overlap, so there are none at an address that the
    /// local catalog has.
    #[must_use]
    pub fn remote_sidecars_at(&self, address: IpAddr) -> Vec<RemoteSidecar> {
        self.note(Topic::Transparent(TransparentTopic::Address(address)));
        let Some(keys) = self.state.transparent_indexes.remote.sidecars.get(&address) else { return Vec::new() };
        if self.is_local_address(address) {
            return Vec::new();
        }

        let sidecars = keys.iter().filter_map(|key| {
            let (Origin::Datacenter(datacenter), Listing::Connect(service), ..) = key else { return None };
            let row = self.state.federation.imported.get(key)?;
            Some(RemoteSidecar {
                datacenter: datacenter.clone(),
                service: service.clone(),
                ports: ports(&row.value, address),
                instance: Instance::of_imported(&row.value, row.create_index, row.modify_index),
            })
        });
        sidecars.collect()
    }

    fn is_local_address(&self, address: IpAddr) -> bool {
        let derived = &self.state.derived;
        let first_instance = (address, ServiceName::default(), NodeName::default(), ServiceId::default());
        let has_instance = derived.instances_at.range(first_instance..).next().is_some_and(|(at, ..)| *at == address);
        let has_node = [&derived.nodes_at, &derived.nodes_also_at]
            .into_iter()
            .any(|nodes| nodes.range((address, NodeName::default())..).next().is_some_and(|(at, _)| *at == address));

        has_instance || has_node || self.is_bridge_address(address) || !self.sidecars_at(address).is_empty()
    }
}
