//! The runtime layer of one xDS stream, which switches the tap of its proxy on and off.

use std::collections::BTreeMap;

use weft_model::ServiceName;
use weft_names::ClusterName;
use weft_xds::resources::runtime;
use weft_xds::set::{Name, ResourceSet, ResourceType};
use weft_xds::source::{TapSwitch, TapSwitches};

pub(super) struct Tap {
    /// `None`: the listeners of the proxy cannot be tapped.
    switches: Option<TapSwitches>,
    /// Whether the proxy can detect protocols.
    is_built_in_proxy: bool,
    percents: Percents,
}

/// The percentages of its requests that the proxy reports.
#[derive(Default, PartialEq)]
struct Percents {
    /// Of all requests, because the proxy's own service is tapped.
    overall: u8,
    /// Of the detected requests to the clusters of services that are tapped at their callers.
    by_cluster: Vec<(Name, u8)>,
}

impl Percents {
    fn of(switches: &BTreeMap<ServiceName, TapSwitch>, service: &ServiceName, called: Option<&ResourceSet>) -> Self {
        let overall = switches.get(service).map_or(0, |switch| switch.percent);

        let mut by_cluster = Vec::new();
        if let Some(called) = called
            && switches.values().any(|switch| switch.is_at_callers)
        {
            let is_tapped = |name: &str| switches.contains_key(&ServiceName::from(name));
            for cluster in called.iter(ResourceType::Cluster) {
                let Ok(ClusterName { labels, .. }) = cluster.name().parse() else { continue };
                let destination = ServiceName::from(labels.resolve(is_tapped));
                if let Some(switch) = switches.get(&destination)
                    && switch.is_at_callers
                {
                    by_cluster.push((cluster.name().clone(), switch.percent));
                }
            }
        }
        Self { overall, by_cluster }
    }
}

impl Tap {
    pub(super) fn new(switches: Option<TapSwitches>, is_built_in_proxy: bool) -> Self {
        Self { switches, is_built_in_proxy, percents: Percents::default() }
    }

    /// Takes over the switches of the proxy's service, and of those in its `compiled` resources. Returns whether they have changed.
    pub(super) fn update(&mut self, service: &ServiceName, compiled: &ResourceSet) -> bool {
        let called = self.is_built_in_proxy.then_some(compiled);
        let wanted = self
            .switches
            .as_ref()
            .map(|switches| Percents::of(&switches.borrow(), service, called))
            .unwrap_or_default();
        std::mem::replace(&mut self.percents, wanted) != self.percents
    }

    /// Waits until [`update`](Self::update) would change something. Cancel safe.
    pub(super) async fn changed(&mut self, service: &ServiceName, compiled: &ResourceSet) {
        let called = self.is_built_in_proxy.then_some(compiled);
        if let Some(switches) = &mut self.switches
            && switches.wait_for(|switches| Percents::of(switches, service, called) != self.percents).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// The resources of the proxy with its runtime layer. In compiled resources, the tap is off.
    pub(super) fn applied_to(&self, compiled: &ResourceSet) -> ResourceSet {
        let mut set = compiled.clone();
        if self.percents != Percents::default() {
            set.insert(runtime::tapped(compiled, self.percents.overall, &self.percents.by_cluster));
        }
        set
    }
}
