//! The protocol and the router of each port of a Service.

use std::collections::BTreeSet;

use weft_model::config_entry::Kind;
use weft_model::settings::STANDARD_APP_PROTOCOL;

use super::{Destinations, Member, app_protocol, has_linked_routes, local_name, standbys};
use crate::config::entries::Entries;
use crate::config::protocols::Port;
use crate::kubernetes::api::Service;

impl Destinations<'_> {
    /// Determines the HTTP-based protocol of a port to which routes lead: that of the mesh services behind it, else its
    /// `appProtocol`, else `default`. Fails if there is none, or if one of these services has a different one.
    ///
    /// Where permitted, this also sets the protocol of these services. `default` is `None` for a route that may not do
    /// so.
    pub(crate) fn require_http(
        &mut self,
        entries: &mut Entries<'_>,
        service: &Service,
        port: u16,
        default: Option<&str>,
    ) -> Result<String, String> {
        let members = self.members(service, port);
        let known = members
            .iter()
            .filter_map(|member| self.protocols.of(entries, member.port))
            .find(|protocol| protocol != "tcp");
        let declared = app_protocol(self.settings, service, port);
        let Some(protocol) = known.or_else(|| declared.or(default).map(str::to_owned)) else {
            return Err(format!(
                "the port {port} of the Service {} has the protocol tcp, which a route of another namespace cannot change: \
                 set its appProtocol",
                service.key()
            ));
        };

        // Without a declared protocol, only the callers switch to HTTP. Envoy would close the connections to a port whose
        // own protocol changes.
        let is_for_callers = self.has_standard_app_protocol() && declared.is_none();
        for member in members {
            let name = member.port.service;
            let current = self.protocols.of(entries, member.port);
            if let Some(other) = &current
                && *other != protocol
            {
                return Err(format!("the service {name} has the protocol {other}: set it to {protocol}"));
            }
            // A shared service is one named `default`, which unrelated applications use.
            if is_for_callers || member.is_shared() || default.is_none() {
                continue;
            }

            // A service of another owner is fine if it has the right protocol already.
            match self.check_owner(service, name) {
                Ok(()) => {}
                Err(_) if current.is_some() => continue,
                Err(why) => return Err(why),
            }
            self.protocols.choose(entries, member.port, &protocol).map_err(|why| {
                format!("the service {name} has the protocol tcp, and {why}: set its protocol to {protocol}")
            })?;
        }
        Ok(protocol)
    }

    /// Whether the `appProtocol` of each port counts, and brings no timeout.
    pub(super) fn has_standard_app_protocol(&self) -> bool {
        self.settings.get(&STANDARD_APP_PROTOCOL)
    }

    /// Gives the ports of pods the protocols that their Services declare, unless they have one.
    pub(crate) fn add_protocols(&mut self, entries: &mut Entries<'_>) {
        let services: Vec<_> = self.selected.keys().filter_map(|key| self.cluster.service(key)).collect();
        for service in services {
            for port in service.tcp_port_numbers() {
                let Some(protocol) = app_protocol(self.settings, service, port) else { continue };
                let is_first = || {
                    self.default_ports(service).first() == Some(&port)
                        && self.members(service, port).iter().all(|member| member.port.is_default)
                };
                if self.has_standard_app_protocol() || is_first() {
                    // A protocol that the user has set in another way wins.
                    let _ = self.require_http(entries, service, port, Some(protocol));
                }
            }
        }
    }

    /// The protocol with which sidecars call a port without routes. Bytes pass a listener of any protocol.
    pub(super) fn protocol(&self, entries: &Entries<'_>, service: &Service, port: u16) -> String {
        let declared = match app_protocol(self.settings, service, port) {
            Some(protocol) if self.has_standard_app_protocol() => protocol,
            _ => "tcp",
        };
        let of_member =
            |member: &Member<'_>| self.protocols.of(entries, member.port).unwrap_or_else(|| declared.to_owned());
        let all: BTreeSet<_> = self.members(service, port).iter().map(of_member).collect();
        let remote = standbys::remote_ports(entries, service, port);
        let protocol = all.first().or(remote.first().map(|(_, port)| &port.protocol)).map_or(declared, String::as_str);
        if all.len() <= 1 && matches!(protocol, "http" | "http2" | "grpc") { protocol } else { "tcp" }.to_owned()
    }

    /// The service whose router gets the routes of a port, and whether only the controller uses its name. It is a name
    /// that callers outside Kubernetes use too, if that stands for the same instances.
    pub(crate) fn router_of(
        &mut self,
        entries: &mut Entries<'_>,
        service: &Service,
        port: u16,
        protocol: &str,
    ) -> (String, bool) {
        if let Some(name) = self.equivalent_service(service, port)
            && !self.is_router(&name)
            && !has_linked_routes(entries, &name)
            && self.check_owner(service, &name).is_ok()
        {
            let port = Port { service: &name, name: None, is_default: true };
            let is_chosen = self.protocols.choose(entries, port, protocol).is_ok();
            if is_chosen && self.protocols.of(entries, port).as_deref() == Some(protocol) {
                return (name, false);
            }
        }
        (format!("{}_routes-{port}", self.alias(service)), true)
    }

    /// The name in the mesh that means the same as a port of a Service, if there is one.
    fn equivalent_service(&self, service: &Service, port: u16) -> Option<String> {
        let members = self.members(service, port);
        if !self.default_ports(service).contains(&port)
            || members.iter().any(|member| !member.port.is_default || member.is_shared())
        {
            return None;
        }

        let is_one_service =
            members.iter().all(|member| local_name(member.port.service) == local_name(members[0].port.service));
        for member in &members {
            if (is_one_service && member.is_whole) || local_name(member.port.service) == service.name() {
                return Some(member.port.service.to_owned());
            }
        }

        // The name of the Service may also be that of a service whose pods it does not select.
        let name = self.cluster.service_name(self.settings, service.namespace(), service.name());
        let is_part_of_one_service = is_one_service && !members.is_empty();
        (!is_part_of_one_service && !self.has_pods(&name)).then_some(name)
    }

    pub(super) fn is_router(&self, name: &str) -> bool {
        let others = self.cluster.owners.other_names(name);
        self.routed.values().any(|(router, _)| router == name || others.contains(router))
    }

    pub(crate) fn set_router(&mut self, service: &Service, port: u16, router: String, protocol: String) {
        self.routed.insert((service.key(), port), (router, protocol));
    }

    /// Checks that the routes of another namespace would not take a router away from the other callers of a port.
    pub(crate) fn check_no_router(&self, entries: &Entries<'_>, service: &Service, port: u16) -> Result<(), String> {
        let mut whole = self
            .members(service, port)
            .into_iter()
            .filter(|member| member.is_whole && !self.is_router(member.port.service))
            .filter(|member| !has_linked_routes(entries, member.port.service));
        whole.try_for_each(|member| entries.check_free(&(Kind::ServiceRouter, member.port.service.to_owned())))
    }
}
