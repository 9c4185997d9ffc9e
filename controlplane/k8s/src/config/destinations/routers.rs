//! The protocol and the router of each port of a Service.

use std::collections::BTreeSet;

use weft_model::config_entry::Kind;
use weft_model::settings::STANDARD_APP_PROTOCOL;

use super::{Destinations, Member, app_protocol, local_name};
use crate::config::entries::Entries;
use crate::config::protocols::Port;
use crate::kubernetes::Object;
use crate::kubernetes::resource::SERVICE;
use crate::pod::selection::tcp_ports;

impl Destinations<'_> {
    /// The protocol of a port to which routes lead. A port without one gets its `appProtocol`, or else `default`; without
    /// a default, the route may not change the port.
    pub(crate) fn require_http(
        &mut self,
        entries: &mut Entries<'_>,
        (service, port): (&Object, u16),
        default: Option<&str>,
    ) -> Result<String, String> {
        let members = self.members(service, port);
        let known = members.iter().find_map(|it| self.protocols.of(entries, it.port).filter(|it| it != "tcp"));
        let protocol = known.or_else(|| app_protocol(self.settings, service, port).or(default).map(str::to_owned)).ok_or_else(|| {
            format!(
                "the port {port} of the Service {} has the protocol tcp, which a route of another namespace cannot change: \
                 set its appProtocol",
                service.key()
            )
        })?;
        // The callers apply a route. Envoy would close the connections to a port whose own protocol changes.
        let is_for_callers = self.has_standard_app_protocol() && app_protocol(self.settings, service, port).is_none();
        for member in members {
            let name = member.port.service;
            match self.protocols.of(entries, member.port) {
                Some(other) if other != protocol => {
                    return Err(format!("the service {name} has the protocol {other}: set it to {protocol}"));
                }
                _ if is_for_callers || member.is_shared() || default.is_none() => {}
                Some(_) if self.check_owner(service, name).is_err() => {}
                Some(_) | None => {
                    self.check_owner(service, name)?;
                    self.protocols.choose(entries, member.port, &protocol).map_err(|why| {
                        format!("the service {name} has the protocol tcp, and {why}: set its protocol to {protocol}")
                    })?;
                }
            }
        }
        Ok(protocol)
    }

    /// Whether the `appProtocol` of each port counts, and brings no timeout.
    pub(super) fn has_standard_app_protocol(&self) -> bool {
        self.settings.get(&STANDARD_APP_PROTOCOL)
    }

    /// Gives the ports of pods the protocols that their Services declare, unless they have one.
    pub(crate) fn add_protocols(&mut self, entries: &mut Entries<'_>) {
        let services: Vec<_> = self.selected.keys().filter_map(|key| self.cluster.get(&SERVICE, key)).collect();
        for service in services {
            for (port, protocol) in
                tcp_ports(service).filter_map(|it| Some((it.0, app_protocol(self.settings, service, it.0)?)))
            {
                let is_first = || {
                    self.default_ports(service).first() == Some(&port)
                        && self.members(service, port).iter().all(|member| member.port.is_default)
                };
                if self.has_standard_app_protocol() || is_first() {
                    // A protocol that the user has set in another way wins.
                    let _ = self.require_http(entries, (service, port), Some(protocol));
                }
            }
        }
    }

    /// The protocol with which sidecars call a port without routes. Bytes pass a listener of any protocol.
    pub(super) fn protocol(&self, entries: &Entries<'_>, service: &Object, port: u16) -> String {
        let declared =
            app_protocol(self.settings, service, port).filter(|_| self.has_standard_app_protocol()).unwrap_or("tcp");
        let of_member = |it: &Member<'_>| self.protocols.of(entries, it.port).unwrap_or_else(|| declared.to_owned());
        let all: BTreeSet<_> = self.members(service, port).iter().map(of_member).collect();
        let protocol = all.first().map_or(declared, String::as_str);
        if all.len() <= 1 && matches!(protocol, "http" | "http2" | "grpc") { protocol } else { "tcp" }.to_owned()
    }

    /// The service whose router gets the routes of a port, and whether only the controller uses its name. It is a name
    /// that callers outside Kubernetes use too, if that stands for the same instances.
    pub(crate) fn router_of(
        &mut self,
        entries: &mut Entries<'_>,
        (service, port): (&Object, u16),
        protocol: &str,
    ) -> (String, bool) {
        let members = self.members(service, port);
        let is_alone =
            members.iter().all(|member| local_name(member.port.service) == local_name(members[0].port.service));
        let named = self.cluster.service_name(self.settings, service.namespace(), service.name());
        let own = members.iter().find(|it| (is_alone && it.is_whole) || local_name(it.port.service) == service.name());
        let name = match own {
            _ if !self.default_ports(service).contains(&port) => None,
            _ if members.iter().any(|member| !member.port.is_default || member.is_shared()) => None,
            Some(member) => Some(member.port.service),
            // The name of the Service may also be that of a service whose pods it does not select.
            None => Some(named.as_str()).filter(|name| (members.is_empty() || !is_alone) && !self.has_pods(name)),
        };
        if let Some(name) = name.filter(|name| !self.is_router(name) && self.check_owner(service, name).is_ok()) {
            let port = Port { service: name, name: None, is_default: true };
            let is_chosen = self.protocols.choose(entries, port, protocol).is_ok();
            if is_chosen && self.protocols.of(entries, port).is_some_and(|found| found == protocol) {
                return (name.to_owned(), false);
            }
        }
        (format!("{}_routes-{port}", self.alias(service)), true)
    }

    pub(super) fn is_router(&self, name: &str) -> bool {
        let others = self.cluster.owners.other_names(name);
        self.routed.values().any(|(router, _)| router == name || others.contains(router))
    }

    pub(crate) fn set_router(&mut self, (service, port): (&Object, u16), router: String, protocol: String) {
        self.routed.insert((service.key(), port), (router, protocol));
    }

    /// Checks that the routes of another namespace would not take a router away from the other callers of a port.
    pub(crate) fn check_no_router(&self, entries: &Entries<'_>, service: &Object, port: u16) -> Result<(), String> {
        let mut whole =
            self.members(service, port).into_iter().filter(|it| it.is_whole && !self.is_router(it.port.service));
        whole.try_for_each(|it| entries.check_free(&(Kind::ServiceRouter, it.port.service.to_owned())))
    }
}
