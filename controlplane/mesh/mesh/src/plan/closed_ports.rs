//! The addresses of instances at which no application listens. A caller's sidecar would accept a connection to one, so
//! transparent machines refuse it before that.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use weft_model::ServiceName;
use weft_model::catalog::ContainerPlaces;
use weft_model::registration::transparent::CLOSED_PORTS_META;
use weft_state::{Claim, Sidecar, StateView};

use super::claims::is_agent_away;
use super::destinations;
use super::instances::has_direct_calls;
use crate::Mesh;

/// The closed ports, each with its service.
///
/// A registration can claim any address. So it closes no virtual IP, no `Destination`, and no port that another instance has.
#[must_use]
pub fn closed_ports(mesh: &Mesh, view: &StateView<'_>) -> BTreeMap<SocketAddr, ServiceName> {
    let destination_ips = destinations::ips(mesh, view);

    let mut closed = BTreeMap::new();
    for address in view.addresses_with_closed_ports() {
        let instances = view.sidecars_at(address);
        if destination_ips.contains(&address) || mesh.owners(view.state()).value.contains_key(&address) {
            continue;
        }

        for (service, instance) in &instances {
            for &port in instance.ports.keys() {
                let mut at_port = instances.iter().filter(|(_, other)| other.ports.contains_key(&port));
                if at_port.all(|(_, other)| is_closed(view, other, port)) {
                    closed.insert(SocketAddr::new(address, port), service.clone());
                }
            }
        }
    }
    closed
}

fn is_closed(view: &StateView<'_>, instance: &Sidecar, port: u16) -> bool {
    // On the caller's machine, a shared address may lead to another program.
    if instance.claim == Claim::Shared {
        return false;
    }

    // A container reports its own ports, not the published ones.
    let inside = |places: ContainerPlaces| places.listeners.get(instance.ports.get(&port)?).copied();
    let port = ContainerPlaces::of(&instance.registration).and_then(inside).unwrap_or(port);

    let Some(reported) = instance.registration.meta.get(CLOSED_PORTS_META) else { return false };
    if !reported.split(',').any(|closed| closed.parse() == Ok(port)) || !has_direct_calls(view, instance) {
        return false;
    }

    // A machine whose agent is away cannot report that the application is back.
    !is_agent_away(view, instance)
}
