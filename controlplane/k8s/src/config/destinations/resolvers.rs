//! The resolver of each Service, and the names that get cluster IPs.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::{Backend, Kind, VirtualPort};

use super::{ADDRESSES_MAX, Addresses, Destinations, app_protocol};
use crate::config::entries::Entries;
use crate::config::protocols::Port;
use crate::config::resources::source;
use crate::kubernetes::Object;
use crate::kubernetes::resource::SERVICE;
use crate::pod::selection::{cluster_ip, cluster_ips, tcp_ports};
use crate::report::Problem;

impl Destinations<'_> {
    /// Adds the resolvers of Services and the protocols. Returns the cluster IPs of each name, and the problems of Services.
    pub(crate) fn addresses(&self, entries: &mut Entries<'_>) -> (BTreeMap<String, Addresses>, Vec<Problem>) {
        let mut all = BTreeMap::<String, Addresses>::new();
        let mut problems = Vec::new();
        let is_in_mesh = |it: &Object| self.cluster.mesh_namespace(self.settings, it.namespace()).is_some();
        let mut services: Vec<_> =
            self.cluster.all(&SERVICE).filter(|it| is_in_mesh(it) || self.annotated(it).is_some()).collect();
        services.sort_by_cached_key(|service| service.age());
        for service in services {
            let mut fault = self.fault(service).map(|why| format!("sidecars do not call all its endpoints: {why}"));
            if cluster_ip(service).is_some() && self.is_destination(entries, service) {
                match self.entry_point(entries, service, &all) {
                    Ok((name, addresses)) => {
                        all.entry(name).or_insert(addresses).ips.extend(cluster_ips(service).map(str::to_owned))
                    }
                    Err(why) => fault = Some(format!("sidecars cannot call the Service: {why}")),
                }
            }
            problems.extend(fault.map(|why| Problem::of(SERVICE, service, why)));
        }
        self.protocols.write(entries, &self.groups);
        (all, problems)
    }

    /// Whether sidecars choose the endpoints of a Service, instead of kube-proxy. They begin before a new selector can lead
    /// to pods with sidecars, and do not stop, which would close their connections.
    fn is_destination(&self, entries: &Entries<'_>, service: &Object) -> bool {
        let may_select = |target: &Value| {
            let mut groups = self.all.pods.keys().filter(|group| group.namespace == service.namespace());
            service.spec["selector"].is_object()
                && groups.any(|group| group.ports.all.iter().any(|it| *target == it.number || *target == it.name))
        };
        self.annotated(service).is_some()
            || tcp_ports(service).any(|(port, fields)| {
                self.selected.contains_key(&service.key())
                    || self.has_resolver(entries, service)
                    || self.routed.contains_key(&(service.key(), port))
                    || !self.members(service, port).is_empty()
                    || may_select(&fields["targetPort"])
            })
    }

    fn has_resolver(&self, entries: &Entries<'_>, service: &Object) -> bool {
        entries.is_written_by(Some(&(Kind::ServiceResolver, self.alias(service))), &source(&SERVICE, service))
    }

    /// The name that gets the cluster IP of a Service.
    fn entry_point(
        &self,
        entries: &mut Entries<'_>,
        service: &Object,
        known: &BTreeMap<String, Addresses>,
    ) -> Result<(String, Addresses), String> {
        let is_new = !self.has_resolver(entries, service);
        if let Some(name) = self.annotated(service) {
            self.check_name(service, name)?;
            let mut routers = tcp_ports(service).filter_map(|(port, _)| self.routed.get(&(service.key(), port)));
            // Other namespaces than the owner must not displace the addresses that operators have assigned.
            let most = if self.is_copy(service) || self.check_owner(service, name).is_ok() { ADDRESSES_MAX } else { 1 };
            let has_room =
                known.get(name).is_none_or(|addresses| addresses.ips.len() + cluster_ips(service).count() <= most);
            // Such a Service stands for all ports of its service.
            if is_new && has_room && routers.all(|(router, _)| router == name) {
                // A service behind a terminating gateway has no instances in the mesh, so only a resolver lets it have
                // addresses. The resolver of somebody else serves as well.
                if !self.has_pods(name) && entries.is_linked(name) {
                    let _ = entries.shared(Kind::ServiceResolver, name);
                }
                let generation = self.groups.get(name).into_iter().flatten().map(|it| it.1).min().unwrap_or_default();
                return Ok((name.to_owned(), Addresses { generation, ..Addresses::default() }));
            }
        }
        self.add_resolver(entries, service)?;
        Ok((self.alias(service), Addresses { ips: Vec::new(), generation: 1, is_new }))
    }

    fn add_resolver(&self, entries: &mut Entries<'_>, service: &Object) -> Result<(), String> {
        let alias = self.alias(service);
        let source = source(&SERVICE, service);
        let mut ports = Vec::new();
        for (port, _) in tcp_ports(service) {
            let (protocol, backends) = match self.routed.get(&(service.key(), port)).cloned() {
                Some((service, protocol)) => {
                    (protocol, vec![Backend { service, start_at: Backend::ROUTER.to_owned(), ..Backend::default() }])
                }
                None => {
                    (self.protocol(entries, service, port), self.backends(entries, (service, port), Backend::ROUTER))
                }
            };
            ports.push(VirtualPort { port, protocol, backends });
        }
        let mut fields = json!({"Ports": ports});
        let mut members = ports.iter().flat_map(|it| self.members(service, it.port)).map(|member| member.port);
        if self.has_standard_app_protocol()
            && ports.iter().any(|it| app_protocol(self.settings, service, it.port).is_some())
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

    /// Earlier versions gave the alias a discovery chain and a protocol. Sidecars close the connections of a chain that
    /// disappears, so the alias keeps one.
    fn former_redirect(
        &self,
        entries: &mut Entries<'_>,
        service: &Object,
        ports: &[VirtualPort],
    ) -> Option<(Value, String)> {
        let alias = self.alias(service);
        let source = source(&SERVICE, service);
        let had_chain = entries.is_written_by(Some(&(Kind::ServiceDefaults, alias.clone())), &source);
        let number = *had_chain.then(|| self.default_ports(service))?.first()?;
        let VirtualPort { protocol, backends, .. } = ports.iter().find(|it| it.port == number)?;
        let port = |name| Port { service: name, name: None, is_default: true };
        if let [Backend { service, service_subset, port_name, .. }] = &backends[..]
            && !service_subset.is_empty()
            && port_name.is_empty()
            && self.protocols.of(entries, port(service)).as_deref().unwrap_or("tcp") == protocol
        {
            return Some((json!({"Service": service, "ServiceSubset": service_subset}), protocol.clone()));
        }
        if let Some((router, _)) = self.routed.get(&(service.key(), number)) {
            let routes = entries.wanted.get(&(Kind::ServiceRouter, router.clone()))?.fields.clone();
            entries.add(Kind::ServiceRouter, &alias, &source, routes).ok()?;
        }
        Some((json!({"Service": self.backend(entries, service, number, protocol).ok()?}), protocol.clone()))
    }
}
