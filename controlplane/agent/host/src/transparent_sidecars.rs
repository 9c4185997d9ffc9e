//! The agent's setting `transparent_sidecars`, which a reload can change.

use std::net::{Ipv6Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use weft_model::registration::{Registration, listeners, transparent};
use weft_state::StateView;

#[derive(Clone, Debug, Default)]
pub struct TransparentSidecars(Arc<AtomicBool>);

impl TransparentSidecars {
    pub fn set(&self, is_on: bool) {
        self.0.store(is_on, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Gives the sidecars of a registration at this agent the defaults of the setting, or takes them back.
    ///
    /// # Errors
    /// The node has no outbound listener port left for a sidecar.
    pub fn apply(&self, view: &StateView<'_>, registration: &mut Registration) -> Result<(), transparent::NoFreePort> {
        let sidecars =
            registration.services.iter_mut().map(|entry| &mut entry.service).filter(|service| service.proxy.is_some());
        if !self.is_on() {
            sidecars.for_each(transparent::remove_defaults);
            return Ok(());
        }

        let has_ipv6 = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        for sidecar in sidecars {
            let own_ports = Vec::from_iter(sidecar.port_numbers().chain(listeners::possible_ports(sidecar)));
            let node = &registration.node.name;
            let id = sidecar.id.clone();
            let is_used =
                |port| own_ports.contains(&port) || view.users_of_port(node, port).any(|other| other.id != id);
            transparent::add_defaults(sidecar, has_ipv6, &is_used)?;
        }
        Ok(())
    }
}
