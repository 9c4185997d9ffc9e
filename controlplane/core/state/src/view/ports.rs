//! Ports for sidecars that are registered without one. When the registration is applied, the sidecar gets the first
//! port of a range that no service on the node has. The server that proposes the registration first moves the start of
//! the range to a port where nothing else on the node listens.

use weft_model::catalog::Service;
use weft_model::registration::Registration;
use weft_model::registration::listeners;
use weft_model::{NodeName, ServiceId, Topic};

use super::StateView;

impl<'a> StateView<'a> {
    /// The instances on a node that have a port, or whose listeners may have it; sorted by ID.
    pub fn users_of_port(&self, node: &NodeName, port: u16) -> impl Iterator<Item = &'a Service> + use<'a> {
        self.note(Topic::Node(node.clone()));
        let state = self.state;
        let node = node.clone();
        let keys = state.derived.ports.range((node.clone(), port, ServiceId::default())..).map(|(key, _)| key);
        keys.take_while(move |(on, own, _)| *own == port && *on == node)
            .filter_map(move |(node, _, id)| Some(&*state.services.get(&(node.clone(), id.clone()))?.value))
    }

    /// Avoids conflicts between the ports assigned to sidecars and the upstream listeners on the node. A sidecar keeps
    /// its former port unless one of its own upstreams uses it now.
    pub fn settle_ports(&self, registration: &mut Registration) {
        let node = registration.node.name.clone();
        for instance in &mut registration.services {
            let Some((first, last)) = instance.port_range.filter(|_| instance.service.port == 0) else { continue };
            let on = |port: u16| Service { port, ..instance.service.clone() };
            let former = self.own_service(&node, &instance.service.id).map(|former| former.value.port);
            let former = former.filter(|port| *port != 0);
            if former.is_some_and(|port| listeners::clash(&on(port), &[]).is_none()) {
                continue;
            }
            let is_free = |port: &u16| {
                let sidecar = on(*port);
                let public = listeners::of_sidecar(&sidecar).into_iter().next();
                let neighbours = self.users_of_port(&node, *port);
                let mut listening = neighbours.flat_map(listeners::of_sidecar);
                listeners::clash(&sidecar, &[]).is_none()
                    && public.is_none_or(|public| !listening.any(|other| other.place.meets(&public.place)))
            };
            let Some(port) = self.state.unused_ports(&node, (first, last)).find(is_free) else { continue };
            match former {
                None => instance.port_range = Some((port, last)),
                Some(_) => {
                    instance.service.port = port;
                    let tagged = instance.service.tagged_addresses.values_mut();
                    tagged.filter(|address| address.port == 0).for_each(|address| address.port = port);
                }
            }
        }
    }
}
