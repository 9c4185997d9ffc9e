//! The filter chains of a transparent proxy for the addresses of single instances.

use weft_model::ServiceName;
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Target, protocol};
use weft_state::{Sidecar, StateView};

use super::transparent::{Access, REFUSED};
use super::{Listeners, Passthrough, Plan, TransparentChain, TransparentListener, is_permissive, outbound};

/// The names of the filter chains for the proxy's own instance, and for ports that bypass the called sidecar.
const OWN: &str = "own instance";
const EXCLUDED: &str = "excluded ports";

/// Whether config entries let transparent proxies call all instances of a service by their own addresses.
pub(super) fn is_dialed_directly(view: &StateView<'_>, service: &ServiceName) -> bool {
    let own = view.service_defaults(service.as_str()).and_then(|defaults| defaults.transparent_proxy);
    own.into_iter().chain(view.proxy_defaults().and_then(|all| all.transparent_proxy)).any(|it| it.dialed_directly)
}

impl TransparentListener {
    /// Adds the addresses of those instances of a service that can be called directly.
    pub(super) fn add_instances(
        &mut self,
        (plan, access, listeners): (&Plan, &Access<'_>, &Listeners),
        service: &ServiceName,
        all: &[Sidecar],
    ) {
        let (view, is_direct) = (access.view, is_dialed_directly(access.view, service));
        let is_direct = |it: &&Sidecar| is_direct || it.is_dialed_directly || it.redirection.is_some();
        if !all.iter().any(|sidecar| is_direct(&sidecar)) {
            return;
        }
        let datacenter = access.mesh.scope().datacenter.clone();
        let target = Target { service: service.clone(), datacenter, ..Target::default() }.named_in(view);
        // Direct calls would bypass the filters of the upstream.
        let may_bypass =
            listeners.extensions.outbound.may_be_bypassed(Protocol::parse(&protocol(view, service.as_str())));
        let own = (*service == plan.service).then(|| outbound::own_address(view, &plan.proxy).parse().ok()).flatten();
        let (is_reached, name) = (access.reaches(service), format!("instances of {service}"));
        for Sidecar { address, ports, redirection, .. } in all.iter().filter(is_direct) {
            // The kernel does not redirect the proxy's connections to its own address, so TLS would reach the application.
            if own == Some(*address) {
                ports.keys().for_each(|port| self.forward((*address, *port), OWN, Passthrough::Anywhere));
                continue;
            }
            for port in redirection.iter().flat_map(|it| &it.excluded) {
                self.forward((*address, *port), EXCLUDED, self.others.clone());
            }
            for (port, public) in ports {
                if !is_reached {
                    self.deny(access, (*address, Some(*port)), || Protocol::Tcp);
                } else if !may_bypass {
                    self.forward((*address, *port), &name, Passthrough::Nowhere);
                } else if redirection.as_ref().is_none_or(|it| it.redirected.contains(port)) {
                    self.forward((*address, *port), &name, Passthrough::Instance(target.clone()));
                } else {
                    let to = Passthrough::Sidecar(target.clone(), (*address, *public).into());
                    self.forward((*address, *port), &format!("instance {address}:{port}"), to);
                }
            }
            // Other calls would leave in plain text, only to be refused.
            if redirection.is_some() && !is_permissive(view, service, &mut Vec::new()) {
                self.addresses.entry(*address).or_default().others.get_or_insert_with(|| REFUSED.to_owned());
                self.chains.insert(REFUSED.to_owned(), TransparentChain::Passthrough(Passthrough::Nowhere));
            }
        }
    }
}
