//! The filter chains of a transparent proxy for the addresses of single instances.

use weft_model::ServiceName;
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Target, protocol};
use weft_state::{Sidecar, StateView};

use super::transparent::{Access, REFUSED};
use super::{
    Listeners, Passthrough, Plan, TransparentChain, TransparentListener, destinations, is_permissive, outbound,
};

/// The names of the filter chains for the proxy's own instance, and for ports that bypass the called sidecar.
const OWN: &str = "own instance";
const EXCLUDED: &str = "excluded ports";

/// Whether config entries let transparent proxies call all instances of a service by their own addresses.
pub(super) fn is_dialed_directly(view: &StateView<'_>, service: &ServiceName) -> bool {
    let own = view.service_defaults(service.as_str()).and_then(|defaults| defaults.transparent_proxy);
    own.into_iter().chain(view.proxy_defaults().and_then(|all| all.transparent_proxy)).any(|it| it.dialed_directly)
}

impl TransparentListener {
    /// Adds the addresses of the instances that can be called directly.
    ///
    /// A registration can have any address. So it gets no virtual IP, and it closes or opens no port that an allowed
    /// instance or a `Destination` has.
    pub(super) fn add_instances(
        &mut self,
        (plan, access, listeners): (&Plan, &Access<'_>, &Listeners),
        mut all: Vec<(ServiceName, Sidecar)>,
    ) {
        let Access { mesh, view, .. } = *access;
        all.retain(|(service, it)| {
            (is_dialed_directly(view, service) || it.is_dialed_directly || it.redirection.is_some())
                && !mesh.owners(view.state()).value.contains_key(&it.address)
        });
        let is_own = |(service, it): &(ServiceName, Sidecar)| {
            *service == plan.service && outbound::own_address(view, &plan.proxy).parse() == Ok(it.address)
        };
        let (own, mut others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_own);
        let outside = destinations::ips(mesh, view);
        own.iter().filter(|(_, it)| !outside.contains(&it.address)).for_each(|(_, it)| self.add_own(it));
        for (service, instance) in others.iter().filter(|(service, _)| access.reaches(service)) {
            self.add_allowed((access, listeners), service, instance);
        }
        others.retain(|(_, it)| !outside.contains(&it.address));
        for (service, instance @ Sidecar { address, redirection, .. }) in &others {
            for (port, _) in proxied_ports(instance).filter(|_| !access.reaches(service)) {
                self.deny(access, (*address, Some(*port)), || Protocol::Tcp);
            }
            // Other calls would leave in plain text, only to be refused.
            if redirection.is_some() && !is_permissive(view, service, &mut Vec::new()) {
                self.addresses.entry(*address).or_default().others.get_or_insert_with(|| REFUSED.to_owned());
                self.chains.insert(REFUSED.to_owned(), TransparentChain::Passthrough(Passthrough::Nowhere));
            }
        }
        for (_, Sidecar { address, redirection, .. }) in &others {
            for port in redirection.iter().flat_map(|it| &it.excluded) {
                self.forward((*address, *port), EXCLUDED, self.others.clone());
            }
        }
    }

    /// The kernel does not redirect the proxy's connections to its own address, so TLS would reach the application.
    fn add_own(&mut self, Sidecar { address, ports, .. }: &Sidecar) {
        for port in ports.keys() {
            match self.others == Passthrough::Nowhere {
                // The registered address may be that of another machine.
                true => self.forward((*address, *port), &format!("{OWN} {port}"), Passthrough::Loopback(*port)),
                false => self.forward((*address, *port), OWN, Passthrough::Anywhere),
            }
        }
    }

    fn add_allowed(
        &mut self,
        (access, listeners): (&Access<'_>, &Listeners),
        service: &ServiceName,
        instance: &Sidecar,
    ) {
        let Sidecar { address, redirection, .. } = instance;
        let (view, datacenter) = (access.view, access.mesh.scope().datacenter.clone());
        let target = Target { service: service.clone(), datacenter, ..Target::default() }.named_in(view);
        // Direct calls would bypass the filters of the upstream.
        let may_bypass =
            listeners.extensions.outbound.may_be_bypassed(Protocol::parse(&protocol(view, service.as_str())));
        let name = format!("instances of {service}");
        for (port, public) in proxied_ports(instance) {
            if !may_bypass {
                self.forward((*address, *port), &name, Passthrough::Nowhere);
            } else if redirection.as_ref().is_none_or(|it| it.redirected.contains(port)) {
                self.forward((*address, *port), &name, Passthrough::Instance(target.clone()));
            } else {
                let to = Passthrough::Sidecar(target.clone(), (*address, *public).into());
                self.forward((*address, *port), &format!("instance {address}:{port}"), to);
            }
        }
    }
}

/// The ports of an application that do not bypass its sidecar, each with the port of its public listener.
fn proxied_ports(instance: &Sidecar) -> impl Iterator<Item = (&u16, &u16)> {
    instance
        .ports
        .iter()
        .filter(|(port, _)| instance.redirection.as_ref().is_none_or(|it| !it.excluded.contains(*port)))
}
