//! The resolver of each Service, and the names that get cluster IPs.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::{Backend, Kind, VirtualPort};

use super::{ADDRESSES_MAX, Addresses, Destinations, app_protocol, standbys};
use crate::config::entries::Entries;
use crate::config::protocols::Port;
use crate::config::resources::source;
use crate::kubernetes::api::{PortRef, Service, ServicePort};
use crate::kubernetes::resource::SERVICE;
use crate::names::OFFERED_META;
use crate::report::Problem;

impl Destinations<'_> {
    /// Adds the resolvers of Services and the protocols to `entries`. Returns the cluster IPs that each mesh service
    /// gets as virtual IPs, and the problems of Services. A Service that is no destination is left to kube-proxy.
    pub(crate) fn addresses(&self, entries: &mut Entries<'_>) -> (BTreeMap<String, Addresses>, Vec<Problem>) {
        // Older Services come first, because a name has room for a limited number of addresses.
        let is_in_mesh = |service: &Service| self.cluster.mesh_namespace(self.settings, service.namespace()).is_some();
        let mut services: Vec<_> = self
            .cluster
            .services
            .values()
            .filter(|service| is_in_mesh(service) || self.annotated(service).is_some())
            .collect();
        services.sort_by_cached_key(|service| service.age());

        let mut by_name = BTreeMap::<String, Addresses>::new();
        let mut problems = Vec::new();
        for service in services {
            let mut fault = self.fault(service).map(|why| format!("sidecars do not call all its endpoints: {why}"));
            if service.cluster_ip().is_some() && self.is_destination(entries, service) {
                match self.entry_point(entries, service, &by_name) {
                    Ok((name, initial)) => {
                        let addresses = by_name.entry(name).or_insert(initial);
                        addresses.ips.extend(service.cluster_ips().map(str::to_owned));
                    }
                    Err(why) => fault = Some(format!("sidecars cannot call the Service: {why}")),
                }
            }
            for why in fault.into_iter().chain(self.failover_fault(entries, service)) {
                problems.push(Problem::of(SERVICE, service, why));
            }
        }

        self.protocols.write(entries, &self.groups, self.settings.is_linked);
        (by_name, problems)
    }

    /// Whether sidecars choose the endpoints of a Service, instead of kube-proxy. They begin before a new selector can lead
    /// to pods with sidecars, and do not stop, which would close their connections.
    fn is_destination(&self, entries: &Entries<'_>, service: &Service) -> bool {
        self.annotated(service).is_some()
            || service.tcp_ports().any(|port| {
                self.selected.contains_key(&service.key())
                    || self.has_resolver(entries, service)
                    || self.routed.contains_key(&(service.key(), port.number))
                    || !self.members(service, port.number).is_empty()
                    || !standbys::remote_ports(entries, service, port.number).is_empty()
                    || self.could_select_sidecars(service, port)
                    || self.is_configured_without_pods(entries, service, port.number)
            })
    }

    /// Whether a pod with a sidecar in the Service's namespace has the target of a port, so that a new selector could lead to it.
    fn could_select_sidecars(&self, service: &Service, port: &ServicePort) -> bool {
        if service.spec.selector.is_none() {
            return false;
        }

        let groups = self.all.pods.keys().filter(|group| group.namespace == service.namespace());
        let mut pod_ports = groups.flat_map(|group| &group.ports.all);
        match &port.target_port {
            Some(PortRef::Number(number)) => pod_ports.any(|port| port.number == *number),
            Some(PortRef::Name(name)) => pod_ports.any(|port| port.name == *name),
            None => false,
        }
    }

    /// Whether a Service has no pods, but a resource describes the service of its name, which may run on machines.
    fn is_configured_without_pods(&self, entries: &Entries<'_>, service: &Service, port: u16) -> bool {
        let Some(backend) = self.without_pods(service, port) else { return false };
        let kinds = [Kind::ServiceDefaults, Kind::ServiceResolver];
        kinds.into_iter().any(|kind| entries.wanted.contains_key(&(kind, backend.service.clone())))
    }

    fn has_resolver(&self, entries: &Entries<'_>, service: &Service) -> bool {
        entries.is_written_by(Some(&(Kind::ServiceResolver, self.alias(service))), &source(&SERVICE, service))
    }

    /// The name that gets the cluster IP of a Service: if possible the service that its annotation names, and otherwise a
    /// resolver that is added for it. `known` has the addresses that older Services have assigned.
    ///
    /// The caller adds the IPs to the returned `Addresses`. A changed `generation`, or `is_new` (the servers lack the
    /// resolver), makes the controller check their assignment again.
    fn entry_point(
        &self,
        entries: &mut Entries<'_>,
        service: &Service,
        known: &BTreeMap<String, Addresses>,
    ) -> Result<(String, Addresses), String> {
        let is_new = !self.has_resolver(entries, service);
        if let Some(name) = self.annotated(service) {
            self.check_name(service, name)?;

            // The Service then stands for all ports of the annotated service.
            let has_standbys =
                service.tcp_port_numbers().any(|port| !standbys::remote_ports(entries, service, port).is_empty());
            if is_new && !has_standbys && self.can_assign_addresses(service, name, known) {
                // A service behind a terminating gateway has no instances in the mesh, so only a resolver lets it have
                // addresses. `shared` adds an empty one if needed. It fails only if somebody else has written one,
                // which serves as well.
                if !self.has_pods(name) && entries.is_linked(name) {
                    let _ = entries.shared(Kind::ServiceResolver, name);
                }

                // The servers drop the addresses with the last instance, which cannot happen while the oldest group of pods
                // exists. When that group goes, the generation changes, and the addresses are checked again.
                let groups = self.groups.get(name).into_iter().flatten();
                let oldest = groups.map(|(_, generation)| *generation).min();
                let generation = oldest.unwrap_or(Addresses::GENERATION_WITHOUT_PODS);
                return Ok((name.to_owned(), Addresses { generation, ..Addresses::default() }));
            }
        }

        self.add_resolver(entries, service)?;
        Ok((self.alias(service), Addresses { ips: Vec::new(), generation: Addresses::RESOLVER_GENERATION, is_new }))
    }

    /// Whether the mesh service `name` can take a Service's cluster IPs: it has room, and no port needs a different router.
    fn can_assign_addresses(&self, service: &Service, name: &str, known: &BTreeMap<String, Addresses>) -> bool {
        // A namespace that does not own the name must not displace the addresses that operators have assigned.
        let limit = if self.is_synced_from_catalog(service) || self.check_owner(service, name).is_ok() {
            ADDRESSES_MAX
        } else {
            1
        };
        let has_room =
            known.get(name).is_none_or(|addresses| addresses.ips.len() + service.cluster_ips().count() <= limit);

        let mut routers = service.tcp_port_numbers().filter_map(|port| self.routed.get(&(service.key(), port)));
        has_room && routers.all(|(router, _)| router == name)
    }

    /// Adds the resolver of a Service. Each port leads to its router if it has routes, and otherwise to its backends.
    fn add_resolver(&self, entries: &mut Entries<'_>, service: &Service) -> Result<(), String> {
        let alias = self.alias(service);
        let source = source(&SERVICE, service);
        let mut ports = Vec::new();
        for port in service.tcp_port_numbers() {
            let (protocol, backends) = match self.routed.get(&(service.key(), port)).cloned() {
                Some((router, protocol)) => {
                    // Linked clusters call the pods with routes of their own.
                    if self.is_offered(service) {
                        self.backend(entries, service, port, &protocol)?;
                    }
                    let backend =
                        Backend { service: router, start_at: Backend::ROUTER.to_owned(), ..Backend::default() };
                    (protocol, vec![backend])
                }
                None => (self.protocol(entries, service, port), self.backends(entries, service, port, Backend::ROUTER)),
            };
            ports.push(VirtualPort { port, protocol, backends });
        }

        let mut fields = json!({"Ports": ports});
        if self.is_offered(service) {
            fields["Meta"][OFFERED_META] = json!("true");
        }

        // A port that speaks HTTP only because its Service says so must not get HTTP's default timeout. A negative
        // value turns it off.
        let mut members = ports.iter().flat_map(|port| self.members(service, port.port)).map(|member| member.port);
        if self.has_standard_app_protocol()
            && ports.iter().any(|port| app_protocol(self.settings, service, port.port).is_some())
            && members.all(|port| entries.port_protocol(port.service, port.name).is_none_or(|set| set == "tcp"))
        {
            fields["RequestTimeout"] = json!("-1s");
        }

        match self.former_redirect(entries, service, &ports) {
            Some((redirect, protocol)) => {
                fields["Redirect"] = redirect;
                entries.add_virtual((Kind::ServiceResolver, fields), &alias, &protocol, &source)
            }
            None => entries.add(Kind::ServiceResolver, &alias, &source, fields),
        }
    }

    /// The `Redirect` and the protocol that keep a discovery chain for the alias, the name of the Service's resolver.
    /// May also add the entries to which the redirect leads.
    ///
    /// This applies only if an earlier version of the controller gave the alias a chain: sidecars would close its
    /// connections if it disappeared.
    fn former_redirect(
        &self,
        entries: &mut Entries<'_>,
        service: &Service,
        ports: &[VirtualPort],
    ) -> Option<(Value, String)> {
        let alias = self.alias(service);
        let source = source(&SERVICE, service);
        let had_chain = entries.is_written_by(Some(&(Kind::ServiceDefaults, alias.clone())), &source);
        if !had_chain {
            return None;
        }
        let number = *self.default_ports(service).first()?;
        let VirtualPort { protocol, backends, .. } = ports.iter().find(|port| port.port == number)?;

        // If the port leads to a single subset with the same protocol, the alias redirects to that subset.
        let port = |name| Port { service: name, name: None, is_default: true };
        if let [Backend { service, service_subset, port_name, .. }] = &backends[..]
            && !service_subset.is_empty()
            && port_name.is_empty()
            && self.protocols.of(entries, port(service)).as_deref().unwrap_or("tcp") == protocol
        {
            return Some((json!({"Service": service, "ServiceSubset": service_subset}), protocol.clone()));
        }

        // Otherwise it gets a copy of the port's routes, and redirects to the port's backends.
        if let Some((router, _)) = self.routed.get(&(service.key(), number)) {
            let routes = entries.wanted.get(&(Kind::ServiceRouter, router.clone()))?.fields.clone();
            entries.add(Kind::ServiceRouter, &alias, &source, routes).ok()?;
        }
        let backend = self.backend(entries, service, number, protocol).ok()?;
        Some((json!({"Service": backend}), protocol.clone()))
    }
}
