//! Asks the control plane, on one stream, for the addresses that the application uses.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use weft_names::on_demand::{self, METADATA};
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use weft_proto::google::protobuf::{Value, value};
use weft_proto::message;

use super::session::{Received, Session};
use crate::config::Kind;
use crate::demand::Demand;

/// The shortest and the longest pause between two searches for idle addresses.
const SWEEP_MIN: Duration = Duration::from_millis(100);
const SWEEP_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Asking {
    demand: Arc<Demand>,
    asked: BTreeSet<IpAddr>,
    /// Addresses whose answers the control plane has removed while they were in use. Either it is about to send all
    /// destinations, or the removal has crossed a new request. Their connections must stay open until then.
    kept: BTreeSet<IpAddr>,
    swept: Instant,
}

impl Asking {
    /// Begins a stream, and names in `node` the addresses in use. All that the proxy has count as used now, also those
    /// from a former process.
    pub(crate) fn begin(demand: &Arc<Demand>, session: &Session, node: &mut Node) -> Self {
        session.resources.destinations.addresses().for_each(|address| drop(demand.connect(address)));
        let asked = demand.addresses();
        let list = message!(Value { kind: Some(value::Kind::StringValue(on_demand::list(&asked))) });
        node.metadata.get_or_insert_default().fields.insert(METADATA.to_owned(), list);
        Self { demand: Arc::clone(demand), asked, kept: BTreeSet::new(), swept: Instant::now() }
    }

    /// Waits until an address is new or has been idle for `idle_timeout`, which is zero for never. Returns the request
    /// that says so. Cancel safe.
    pub(crate) async fn next(&mut self, idle_timeout: Duration) -> DeltaDiscoveryRequest {
        loop {
            let sweeps = !idle_timeout.is_zero() && !self.asked.is_empty();
            tokio::select! {
                () = self.demand.added.notified() => {}
                () = sleep_until(self.swept + (idle_timeout / 2).clamp(SWEEP_MIN, SWEEP_MAX)), if sweeps => {
                    self.swept = Instant::now();
                    self.demand.forget_idle(idle_timeout);
                }
            }
            let before = std::mem::replace(&mut self.asked, self.demand.addresses());
            if before != self.asked {
                return message!(DeltaDiscoveryRequest {
                    type_url: Kind::Listener.type_url(),
                    resource_names_subscribe: self.asked.difference(&before).map(on_demand::resource).collect(),
                    resource_names_unsubscribe: before.difference(&self.asked).map(on_demand::resource).collect(),
                });
            }
        }
    }

    /// Passes an xDS response to the session, but defers the removal of on-demand listeners whose address is still in
    /// use, so that their connections stay open. Each such listener holds the filter chains of one destination address.
    pub(crate) fn receive(&mut self, session: &mut Session, mut response: DeltaDiscoveryResponse) -> Received {
        if Kind::of(&response.type_url) != Some(Kind::Listener) {
            return session.receive(response);
        }

        // Hold back the removal of on-demand listeners. `kept` has the addresses whose removal is pending.
        for address in response.resources.iter().filter_map(|resource| on_demand::address(&resource.name)) {
            self.kept.remove(&address);
        }
        self.kept.extend(response.removed_resources.iter().filter_map(|name| on_demand::address(name)));
        response.removed_resources.retain(|name| on_demand::address(name).is_none());

        // If this response switches to on-demand listeners, the addresses in use keep their previous filter chains.
        let former = session.resources.destinations.listener().is_none().then(|| session.resources.listeners.clone());
        let received = session.receive(response);
        if let Some(former) = former {
            session.resources.destinations.inherit(former.values(), self.demand.addresses());
        }

        // Carry out the pending removals that have become possible.
        let is_on_demand = session.resources.destinations.listener().is_some();
        for address in self.kept.extract_if(.., |address| !is_on_demand || self.demand.release(*address)) {
            session.forget(Kind::Listener, &on_demand::resource(address));
        }
        // Merge the chains of all on-demand listeners into the listener that accepts their connections.
        session.resources.join_destinations();
        received
    }
}
