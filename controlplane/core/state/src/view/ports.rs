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
        let node = &registration.node.name;
        for instance in &mut registration.services {
            let Some((first, last)) = instance.port_range else { continue };
            let sidecar = &mut instance.service;
            if sidecar.port != 0 {
                continue;
            }

            let former = self.own_service(node, &sidecar.id);
            let former_port = former.map(|former| former.value.port).filter(|port| *port != 0);
            if let Some(port) = former_port
                && listeners::clash(&Service { port, ..sidecar.clone() }, &[]).is_none()
            {
                continue;
            }

            let mut unused_ports = self.state.unused_ports(node, (first, last));
            let Some(port) = unused_ports.find(|port| self.can_listen(node, sidecar, *port)) else { continue };
            if former_port.is_none() {
                // Apply makes the final choice, so that concurrent registrations get different ports.
                instance.port_range = Some((port, last));
            } else {
                // Apply would keep the previous port, so set the new one here.
                sidecar.port = port;
                for address in sidecar.tagged_addresses.values_mut().filter(|address| address.port == 0) {
                    address.port = port;
                }
            }
        }
    }

    /// Whether a sidecar's public listener on `port` would clash with neither its own listeners nor others on the node.
    fn can_listen(&self, node: &NodeName, sidecar: &Service, port: u16) -> bool {
        let sidecar = Service { port, ..sidecar.clone() };
        let neighbours = self.users_of_port(node, port);
        if listeners::clash(&sidecar, &[]).is_some() {
            return false;
        }

        let Some(public) = listeners::of_sidecar(&sidecar).into_iter().next() else { return true };
        !neighbours.flat_map(listeners::of_sidecar).any(|other| other.place.meets(&public.place))
    }
}
