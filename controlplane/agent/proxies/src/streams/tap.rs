//! The runtime layer of one xDS stream, which switches the tap of its proxy on and off.

use weft_model::ServiceName;
use weft_xds::resources::runtime;
use weft_xds::set::ResourceSet;
use weft_xds::source::TapSwitches;

pub(super) struct Tap {
    /// `None`: the listeners of the proxy cannot be tapped.
    switches: Option<TapSwitches>,
    /// The percentage of its requests that the proxy sends.
    percent: u8,
}

impl Tap {
    pub(super) fn new(switches: Option<TapSwitches>) -> Self {
        Self { switches, percent: 0 }
    }

    /// Takes over the switch of the proxy's service. Returns whether it has changed.
    pub(super) fn update(&mut self, service: &ServiceName) -> bool {
        let wanted = self.switches.as_ref().and_then(|switches| switches.borrow().get(service).copied()).unwrap_or(0);
        std::mem::replace(&mut self.percent, wanted) != wanted
    }

    /// Waits until [`update`](Self::update) would change the switch. Cancel safe.
    pub(super) async fn changed(&mut self, service: &ServiceName) {
        let percent = self.percent;
        if let Some(switches) = &mut self.switches
            && switches.wait_for(|all| all.get(service).copied().unwrap_or(0) != percent).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// The resources of the proxy with its runtime layer. In compiled resources, the tap is off.
    pub(super) fn applied_to(&self, compiled: &ResourceSet) -> ResourceSet {
        let mut set = compiled.clone();
        if self.percent > 0 {
            set.insert(runtime::tapped(compiled, self.percent));
        }
        set
    }
}
