//! Indexes of the services that config entries and registrations name, so that a change of one service needs no scan of
//! the mesh.

use std::collections::BTreeSet;

use imbl::{OrdMap, OrdSet};
use weft_model::catalog::{DestinationType, ProxyMode, Service, ServiceKind};
use weft_model::config_entry::{CHAIN_KINDS, Kind, PROXY_DEFAULTS_NAME, ProxyDefaults, ServiceDefaults};
use weft_model::{ServiceName, Topic};

use crate::{State, StateView};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct References {
    /// The routing entries in effect, as pairs of a target and the service of the entry, and in the other order.
    by_target: OrdSet<(String, String)>,
    by_service: OrdSet<(String, String)>,
    /// The number of sidecars, by the service of an upstream and their own service. `None` stands for any service.
    callers: OrdMap<(Option<ServiceName>, ServiceName), usize>,
    /// The services whose `service-defaults` may lead their sidecars to a service without an upstream.
    with_further_calls: OrdSet<ServiceName>,
}

impl References {
    pub(crate) fn replace_sidecar(&mut self, former: Option<&Service>, new: Option<&Service>) {
        let [former, new] = [former, new].map(|service| service.and_then(calls).unwrap_or_default());
        for key in former.difference(&new) {
            if let Some(count @ 2..) = self.callers.remove(key) {
                self.callers.insert(key.clone(), count - 1);
            }
        }
        for key in new.difference(&former) {
            *self.callers.entry(key.clone()).or_default() += 1;
        }
    }
}

/// The keys of a sidecar in [`References::callers`]. Extensions and prepared queries can lead to any service.
fn calls(service: &Service) -> Option<BTreeSet<(Option<ServiceName>, ServiceName)>> {
    if service.kind != ServiceKind::ConnectProxy {
        return None;
    }
    let proxy = service.proxy.as_deref()?;
    let caller = &proxy.destination_service_name;

    let mut keys = BTreeSet::new();
    for upstream in &proxy.upstreams {
        let names_service = upstream.destination_type == DestinationType::Service;
        let callee = names_service.then(|| upstream.destination_name.clone());
        keys.insert((callee, caller.clone()));
    }
    if proxy.is_transparent() || !proxy.envoy_extensions.is_empty() {
        keys.insert((None, caller.clone()));
    }
    Some(keys)
}

pub(crate) fn paired_with<'a>(pairs: &'a OrdSet<(String, String)>, first: &'a str) -> impl Iterator<Item = &'a String> {
    pairs.range((first.to_owned(), String::new())..).take_while(move |(key, _)| key == first).map(|(_, second)| second)
}

impl State {
    /// Updates the indexes after a config entry was written or removed.
    pub(crate) fn index_entry(&mut self, kind: Kind, name: &str) {
        self.index_gateway_entry(kind, name);
        if kind == Kind::ServiceDefaults {
            self.index_further_calls(name);
        } else if kind == Kind::Canary || CHAIN_KINDS.contains(&kind) {
            self.index_routing_targets(name);
        }
    }

    /// Notes whether a service's defaults let its sidecars call services that are not among their upstreams.
    fn index_further_calls(&mut self, name: &str) {
        let has_further = StateView::untracked(self).document::<ServiceDefaults>(name).is_some_and(|defaults| {
            defaults.mode == ProxyMode::Transparent
                || defaults.ext_authz.is_some()
                || !defaults.envoy_extensions.is_empty()
        });

        let index = &mut self.derived.references.with_further_calls;
        let name = ServiceName::from(name);
        if has_further {
            index.insert(name);
        } else if index.contains(&name) {
            index.remove(&name);
        }
    }

    /// Notes the other services to which a service's router, splitter and resolver lead.
    fn index_routing_targets(&mut self, name: &str) {
        let entries = CHAIN_KINDS.map(|kind| self.entry_in_effect(kind, name));
        let targets = entries.iter().flatten().flat_map(|entry| entry.value.destinations());
        let new: BTreeSet<_> = targets.filter(|to| !to.is_empty() && *to != name).map(str::to_owned).collect();

        let References { by_target, by_service, .. } = &mut self.derived.references;
        let former: BTreeSet<_> = paired_with(by_service, name).cloned().collect();
        for to in former.difference(&new) {
            by_target.remove(&(to.clone(), name.to_owned()));
            by_service.remove(&(name.to_owned(), to.clone()));
        }
        for to in new.difference(&former) {
            by_target.insert((to.clone(), name.to_owned()));
            by_service.insert((name.to_owned(), to.clone()));
        }
    }

    /// The number of sidecars, Connect-native instances and gateways.
    #[must_use]
    pub fn proxy_count(&self) -> usize {
        self.derived.by_destination.len() + self.derived.gateways.len()
    }
}

/// These services, and those whose discovery chains lead to one of them over the entries of any of the states.
#[must_use]
pub fn leading_to(services: BTreeSet<String>, states: &[&State]) -> BTreeSet<String> {
    let mut pending = Vec::from_iter(services.iter().cloned());
    let mut reached = services;
    while let Some(to) = pending.pop() {
        for from in states.iter().flat_map(|state| paired_with(&state.derived.references.by_target, &to)) {
            if reached.insert(from.clone()) {
                pending.push(from.clone());
            }
        }
    }
    reached
}

impl StateView<'_> {
    /// The services whose sidecars may call one of these names; `None`: all may. The result can have too many.
    #[must_use]
    pub fn possible_callers(&self, names: &BTreeSet<ServiceName>) -> Option<BTreeSet<ServiceName>> {
        self.note(Topic::Services);
        self.note(Topic::ConfigKind(Kind::ServiceDefaults));
        let general = self.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME);
        if general
            .is_some_and(|defaults| defaults.mode == ProxyMode::Transparent || !defaults.envoy_extensions.is_empty())
        {
            return None;
        }

        let References { callers, with_further_calls, .. } = &self.state().derived.references;
        let callers_of = |to: Option<ServiceName>| {
            let from_first = callers.range((to.clone(), ServiceName::default())..).map(|(key, _)| key);
            from_first.take_while(move |(callee, _)| *callee == to).map(|(_, caller)| caller)
        };
        let named = names.iter().cloned().map(Some).chain([None]).flat_map(callers_of);
        Some(named.chain(with_further_calls).cloned().collect())
    }
}
