//! Finds the [`TransparentTopic`]s that a log entry changes, and keeps the index of each one's last change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use imbl::{OrdMap, OrdSet};
use weft_model::catalog::REDIRECTED_PORTS_META;
use weft_model::config_entry::Kind;
use weft_model::intention::{Action, Rule};
use weft_model::names::WILDCARD;
use weft_model::registration::transparent::CLOSED_PORTS_META;
use weft_model::{NodeName, ServiceId, ServiceName, Topic, TransparentTopic};

use crate::container_addresses::bridge_addresses;
use crate::diff::differences;
use crate::mesh_destinations::Sidecar;
use crate::mesh_networks::{Member, MeshNetworks};
use crate::remote_addresses::RemoteAddresses;
use crate::reported_addresses::listening_addresses;
use crate::state::State;
use crate::view::StateView;
use crate::virtual_ips::address;

/// With more changed topics, all count as changed and are forgotten, because many of them may not exist any more.
const TOPICS_MAX: usize = 1 << 18;

/// If more sources of one destination change, the wildcard stands for them, whose topics every transparent proxy reads.
const SOURCES_MAX: usize = 1000;

/// The log indexes of the last changes. They are not encoded, because older servers must get the same bytes, and do not
/// count when states are compared.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransparentIndexes {
    /// The index of all other topics: that of the snapshot from which the state comes.
    floor: u64,
    /// The highest index that was dropped from `changed`.
    pruned: u64,
    changed: OrdMap<TransparentTopic, u64>,
    /// The sources of the `Callable` topics, by the index of their last change.
    sources: OrdSet<(u64, ServiceName)>,
    /// The addresses of sidecars, and the assigned virtual IPs.
    pub(crate) networks: MeshNetworks,
    pub(crate) remote: RemoteAddresses,
    /// The instances that have [`CLOSED_PORTS_META`].
    with_closed_ports: OrdSet<(NodeName, ServiceId)>,
}

impl PartialEq for TransparentIndexes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl TransparentIndexes {
    pub(crate) fn all_at(floor: u64, state: &State) -> Self {
        let mut all = Self { floor, ..Self::default() };
        let sidecars = state.services.keys().flat_map(|key| state.sidecar_addresses(key));
        let assigned = state.chosen_ips.values().flatten().copied().map(Member::Assigned);
        all.networks.update(&[], &Vec::from_iter(sidecars.chain(assigned)));
        all.remote.update(&State::default(), state);
        all.with_closed_ports = state.services.keys().filter(|key| state.has_closed_ports(key)).cloned().collect();
        all
    }

    fn record(&mut self, topic: &TransparentTopic, index: u64) {
        let former = self.changed.insert(topic.clone(), index);
        if let TransparentTopic::Callable(source, None) = topic {
            self.sources.remove(&(former.unwrap_or(0), source.clone()));
            self.sources.insert((index, source.clone()));
        }
    }

    pub(crate) fn of(&self, topic: &TransparentTopic) -> u64 {
        self.changed.get(topic).copied().unwrap_or(self.floor)
    }

    /// See [`State::changed_at`].
    pub(crate) fn changed_at(&self, topic: &TransparentTopic) -> u64 {
        self.of(topic).max(self.pruned)
    }

    /// Drops the changes up to a log index.
    pub(crate) fn prune(&mut self, upto: u64) {
        self.pruned = self.changed.values().copied().filter(|index| *index <= upto).fold(self.pruned, u64::max);
        self.changed = self.changed.clone().into_iter().filter(|(_, index)| *index > upto).collect();
        self.sources = self.sources.iter().filter(|(index, _)| *index > upto).cloned().collect();
    }

    /// The changed topics. Each plan that reads any of these topics reads `Outside`, which thus stands for all after a
    /// snapshot.
    pub(crate) fn since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = Topic> {
        let changed = differences(&older.changed, &self.changed).map(|(topic, ..)| topic.clone());
        let has_gap = self.floor != older.floor || self.pruned != older.pruned;
        changed.chain(has_gap.then_some(TransparentTopic::Outside)).map(Topic::Transparent)
    }
}

impl StateView<'_> {
    /// The addresses of the sidecars that report ports on which their applications do not listen.
    #[must_use]
    pub fn addresses_with_closed_ports(&self) -> BTreeSet<IpAddr> {
        self.note(Topic::Transparent(TransparentTopic::ClosedPorts));
        let sidecars = self.state.transparent_indexes.with_closed_ports.iter();
        sidecars.flat_map(|key| self.state.sidecar_addresses(key)).map(|member| member.address()).collect()
    }
}

impl State {
    /// Adds the topics of transparent proxies to those that the log entry at `index` has `touched`. They are narrower,
    /// so that a proxy wakes only for the addresses and rules that concern it.
    pub(crate) fn touch_transparent(&mut self, older: &Self, index: u64, touched: &mut BTreeSet<Topic>) {
        // After a restore, or if too many topics are tracked, treat all of them as changed.
        // Touching `Outside` is enough, because each plan that reads any of these topics also reads that one.
        if touched.contains(&Topic::Everything) || self.transparent_indexes.changed.len() > TOPICS_MAX {
            self.transparent_indexes = TransparentIndexes::all_at(index, self);
            touched.insert(Topic::Transparent(TransparentTopic::Outside));
            return;
        }

        let mut topics = Vec::new();
        let mut instances = BTreeSet::new();
        // The addresses of local nodes and instances, which hide those of other datacenters.
        let mut local = Vec::new();
        for topic in &*touched {
            if let Topic::Instance(node, id) = topic {
                instances.insert((node.clone(), id.clone()));
            } else if let Topic::Node(name) = topic
                && self.node_addresses(name) != older.node_addresses(name)
            {
                instances.extend(older.services_on(name).map(|service| (name.clone(), service.value.id.clone())));
                for node in [older, self].into_iter().filter_map(|state| state.nodes.get(name)) {
                    local.extend(node.value.address.parse().into_iter().chain(Sidecar::second_address(&node.value)));
                }
                let claimed = [older.claimed_addresses(name), self.claimed_addresses(name)].concat();
                topics.extend(claimed.into_iter().map(TransparentTopic::Address));
            } else if let Topic::Intentions(destination) = topic {
                // A plan watches a caller's rules for all destinations (`None`) or for single ones. `watched_as` turns
                // every wildcard into `*`.
                for caller in self.changed_callers(older, destination) {
                    topics.push(TransparentTopic::Callable(caller.watched_as(), None));
                    topics.push(TransparentTopic::Callable(caller.watched_as(), Some(destination.watched_as())));
                }
            } else if let Topic::ConfigEntry(Kind::ServiceDefaults, name) = topic {
                // `Outside` covers the `Destination` of all entries: the addresses outside the mesh.
                let destination = |state: &Self| StateView::new(state).service_defaults(name)?.destination;
                if destination(older) != destination(self) {
                    topics.push(TransparentTopic::Outside);
                }
            }
        }

        if !self.federation.imported.ptr_eq(&older.federation.imported) {
            let mut remote = std::mem::take(&mut self.transparent_indexes.remote);
            topics.extend(remote.update(older, self));
            self.transparent_indexes.remote = remote;
        }
        if !self.federation.imported.is_empty() {
            let changed = instances.iter().flat_map(|key| [older.services.get(key), self.services.get(key)]).flatten();
            local.extend(changed.filter_map(|service| service.value.address.parse::<IpAddr>().ok()));
            local.retain(|address| self.transparent_indexes.remote.contains(address));
            topics.extend(local.into_iter().map(TransparentTopic::Address));
        }

        for key in &instances {
            if self.has_closed_ports(key) {
                self.transparent_indexes.with_closed_ports.insert(key.clone());
                topics.push(TransparentTopic::ClosedPorts);
            } else if self.transparent_indexes.with_closed_ports.remove(key).is_some() {
                topics.push(TransparentTopic::ClosedPorts);
            }
        }

        // Find the addresses that have left or joined the mesh: virtual IPs, and those of the changed sidecars.
        let mut addresses = Vec::new();
        let mut removed = Vec::new();
        let mut added = Vec::new();
        if touched.contains(&Topic::MeshDestinations) {
            addresses.extend(self.changed_virtual_ips(older));
            for (_, old_ips, new_ips) in differences(&older.chosen_ips, &self.chosen_ips) {
                removed.extend(old_ips.into_iter().flatten().copied().map(Member::Assigned));
                added.extend(new_ips.into_iter().flatten().copied().map(Member::Assigned));
            }
        }
        removed.extend(instances.iter().flat_map(|key| older.sidecar_addresses(key)));
        added.extend(instances.iter().flat_map(|key| self.sidecar_addresses(key)));
        addresses.extend(removed.iter().chain(&added).map(|member| member.address()));
        topics.extend(self.transparent_indexes.networks.update(&removed, &added));

        for topic in topics.into_iter().chain(addresses.into_iter().map(TransparentTopic::Address)) {
            self.transparent_indexes.record(&topic, index);
            touched.insert(Topic::Transparent(topic));
        }
    }

    /// The main address of a node, and its tagged ones.
    fn node_addresses(&self, name: &NodeName) -> Option<(&str, &BTreeMap<String, String>)> {
        let node = &self.nodes.get(name)?.value;
        Some((&node.address, &node.tagged_addresses))
    }

    fn has_closed_ports(&self, key: &(NodeName, ServiceId)) -> bool {
        self.services.get(key).is_some_and(|service| service.value.meta.contains_key(CLOSED_PORTS_META))
    }

    /// The callers whose rules for a destination differ from those in `older`; the wildcard if there are too many.
    fn changed_callers(&self, older: &Self, destination: &ServiceName) -> Vec<ServiceName> {
        let old = older.callers_of(destination);
        let new = self.callers_of(destination);
        let removed = old.keys().filter(|caller| !new.contains_key(*caller));
        let changed = new.iter().filter(|(caller, rules)| old.get(*caller) != Some(rules)).map(|(caller, _)| caller);

        let callers: Vec<_> = removed.chain(changed).take(SOURCES_MAX + 1).cloned().collect();
        if callers.len() > SOURCES_MAX { vec![WILDCARD.into()] } else { callers }
    }

    /// The sources that have gained or lost a destination at or after a log index; `None` if that is not known.
    #[must_use]
    pub fn sources_changed_since(&self, index: u64) -> Option<impl Iterator<Item = &ServiceName>> {
        let TransparentIndexes { floor, pruned, sources, .. } = &self.transparent_indexes;
        (*floor.max(pruned) < index).then(|| sources.range((index, ServiceName::default())..).map(|(_, source)| source))
    }

    /// The sources in the grants and intentions of one destination, with the action of each, and whether it needs a JWT.
    fn callers_of(&self, destination: &ServiceName) -> BTreeMap<ServiceName, Vec<(Option<Action>, bool)>> {
        let intentions = StateView::new(self).enforced_intentions_to(destination).into_iter();
        let own = intentions.filter(|rule| rule.destination == *destination && !rule.is_implied());
        let action = |rule| if let Rule::Action(action) = rule { Some(action) } else { None };
        let mut callers = BTreeMap::<_, Vec<_>>::new();
        for one in own {
            callers.entry(one.source).or_default().push((action(one.rule), one.jwt.is_some()));
        }
        callers
    }

    fn sidecar_addresses(&self, key: &(NodeName, ServiceId)) -> impl Iterator<Item = Member> + use<> {
        let service = self.services.get(key).filter(|service| service.value.proxy.is_some());
        let is_pod = service.is_some_and(|service| service.value.meta.contains_key(REDIRECTED_PORTS_META));
        let both = service.and_then(|service| Some((&self.nodes.get(&key.0)?.value, &service.value)));
        let reported = both.map(|(node, service)| listening_addresses(node, service)).unwrap_or_default();
        let on_bridges = service.map(|service| bridge_addresses(&service.value));
        both.map(|(node, service)| [Sidecar::address(node, service), Sidecar::at_second(node, service)])
            .into_iter()
            .flatten()
            .flatten()
            .chain(reported)
            .map(if is_pod { Member::Pod } else { Member::Machine })
            .chain(on_bridges.into_iter().flatten().map(Member::Pod))
    }

    /// The virtual IPs that lead to another service than before, or to other ports.
    fn changed_virtual_ips(&self, older: &Self) -> Vec<IpAddr> {
        let automatic = differences(&older.virtual_ips.by_name, &self.virtual_ips.by_name).map(|(name, ..)| name);
        let chosen = differences(&older.chosen_ips, &self.chosen_ips).map(|(name, ..)| name);
        let with_new_properties = self.derived.properties.changed(&older.derived.properties);

        let mut addresses = Vec::new();
        for name in automatic.chain(chosen).chain(with_new_properties) {
            for state in [older, self] {
                addresses.extend(state.virtual_ips.of(name).map(IpAddr::V4));
                addresses.extend(state.chosen_ips.get(name).into_iter().flatten().copied());
            }
        }

        for (_, old_offset, new_offset) in differences(&older.imported_ips, &self.imported_ips) {
            for offset in [old_offset, new_offset].into_iter().flatten() {
                addresses.push(IpAddr::V4(address(*offset)));
            }
        }
        addresses
    }
}
