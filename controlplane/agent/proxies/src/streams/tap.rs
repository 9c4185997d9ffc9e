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

/// The percentage of its requests that the proxy sends: of all, and of the detected ones to some clusters.
#[derive(Default, PartialEq)]
struct Percents(u8, Vec<(Name, u8)>);

impl Percents {
    fn of(switches: &BTreeMap<ServiceName, TapSwitch>, service: &ServiceName, called: Option<&ResourceSet>) -> Self {
        let called = called.filter(|_| switches.values().any(|switch| switch.is_at_callers));
        let of_clusters = called.into_iter().flat_map(|set| set.iter(ResourceType::Cluster)).filter_map(|cluster| {
            let ClusterName { labels, .. } = cluster.name().parse().ok()?;
            let is_tapped = |name: &str| switches.contains_key(&ServiceName::from(name));
            let switch = switches.get(&ServiceName::from(labels.resolve(is_tapped)))?;
            switch.is_at_callers.then(|| (cluster.name().clone(), switch.percent))
        });
        Self(switches.get(service).map_or(0, |switch| switch.percent), of_clusters.collect())
    }
}

impl Tap {
    pub(super) fn new(switches: Option<TapSwitches>, is_built_in_proxy: bool) -> Self {
        Self { switches, is_built_in_proxy, percents: Percents::default() }
    }

    /// Takes over the switches of the proxy's service, and of those in its `compiled` resources. Returns whether they have changed.
    pub(super) fn update(&mut self, service: &ServiceName, compiled: &ResourceSet) -> bool {
        let called = self.is_built_in_proxy.then_some(compiled);
        let wanted = self.switches.as_ref().map(|all| Percents::of(&all.borrow(), service, called)).unwrap_or_default();
        std::mem::replace(&mut self.percents, wanted) != self.percents
    }

    /// Waits until [`update`](Self::update) would change something. Cancel safe.
    pub(super) async fn changed(&mut self, service: &ServiceName, compiled: &ResourceSet) {
        let called = self.is_built_in_proxy.then_some(compiled);
        if let Some(switches) = &mut self.switches
            && switches.wait_for(|all| Percents::of(all, service, called) != self.percents).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// The resources of the proxy with its runtime layer. In compiled resources, the tap is off.
    pub(super) fn applied_to(&self, compiled: &ResourceSet) -> ResourceSet {
        let mut set = compiled.clone();
        if self.percents != Percents::default() {
            set.insert(runtime::tapped(compiled, self.percents.0, &self.percents.1));
        }
        set
    }
}
