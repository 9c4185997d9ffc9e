//! What a Service of Kubernetes is in the mesh. No IO.
//!
//! The identity of a pod is its service account, and a Service selects pods by their labels. So each port of a Service
//! leads to a list of backends: the selected pods of each service at the port's target, and the endpoints without a sidecar.
//! One resolver has these lists and the cluster IP as long as the Service exists, so that each change is one write.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::config_entry::{BACKENDS_MAX, Backend, Kind, VirtualPort};
use weft_model::names::namespace::DEFAULT;

use super::entries::Entries;
use super::protocols::{Port, Protocols};
use super::resources::source;
use crate::cluster::Cluster;
use crate::endpoints::Groups;
use crate::kubernetes::resource::SERVICE;
use crate::kubernetes::{Key, Object, text};
use crate::names;
use crate::owners::uses::Subject;
use crate::pod::annotations::{self, Annotations};
use crate::pod::registration::Group;
use crate::pod::selection::{Selection, cluster_ip, tcp_ports};
use crate::report::Problem;
use crate::settings::{Settings, may_use};
use crate::slices::Listed;

/// The most virtual IPs that the servers accept for a service.
pub(super) const ADDRESSES_MAX: usize = 8;

const NAME_MAX: usize = 255;

/// The cluster IPs that lead to a service of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) ips: Vec<String>,
    /// A number that changes when the servers may have dropped the addresses with the service's last instance.
    pub(crate) generation: u64,
    /// Whether the servers lack the resolver that has the addresses.
    pub(crate) is_new: bool,
}

/// The Services of the cluster as destinations in the mesh.
pub(crate) struct Destinations<'a> {
    settings: &'a Settings,
    cluster: &'a Cluster,
    all: &'a Groups,
    represented: &'a BTreeMap<Key, String>,
    /// The groups of pods that each Service selects, without those that get no calls.
    selected: BTreeMap<Key, Vec<(&'a Group, &'a Selection)>>,
    /// The groups of each service, with their generations.
    groups: BTreeMap<&'a str, Vec<(&'a Group, u64)>>,
    /// The name and the protocol of the router that has the routes of a Service's port.
    routed: BTreeMap<(Key, u16), (String, String)>,
    protocols: Protocols,
}

/// The instances of one service to which a port of a Service leads.
struct Member<'a> {
    port: Port<'a>,
    /// Whether these are all pods of the service.
    is_whole: bool,
    backend: Backend,
}

impl<'a> Member<'a> {
    fn of(group: &'a Group, target: u16, is_whole: bool, backend: Backend) -> Self {
        let (name, is_default) = (group.ports.name(target), group.ports.default == target);
        let port_name = name.filter(|_| !is_default).unwrap_or_default().to_owned();
        let backend = Backend { service: group.service.clone(), port: target, port_name, ..backend };
        Self { port: Port { service: &group.service, name, is_default }, is_whole, backend }
    }

    /// Whether unrelated applications share the service, so that one of them cannot choose its protocol or its routes.
    fn is_shared(&self) -> bool {
        local_name(self.port.service) == "default"
    }
}

impl<'a> Destinations<'a> {
    pub(crate) fn new(
        settings: &'a Settings,
        cluster: &'a Cluster,
        all: &'a Groups,
        represented: &'a BTreeMap<Key, String>,
    ) -> Self {
        let (mut selected, mut groups) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (group, generation) in all.pods.iter() {
            groups.entry(group.service.as_str()).or_default().push((&**group, *generation));
            for selection in group.selections.iter().filter(|_| group.has_port) {
                selected.entry(Key::new(&group.namespace, &selection.service)).or_default().push((&**group, selection));
            }
        }
        Self {
            settings,
            cluster,
            all,
            represented,
            selected,
            groups,
            routed: BTreeMap::new(),
            protocols: Protocols::default(),
        }
    }

    /// Whether pods with sidecars run a service with this name.
    pub(crate) fn has_pods(&self, service: &str) -> bool {
        self.groups.contains_key(service)
    }

    /// The services that run in a namespace.
    pub(crate) fn services_in(&self, namespace: &str) -> Vec<String> {
        if self.cluster.mirror(self.settings, namespace) != DEFAULT {
            return vec![format!("{namespace}/*")];
        }
        let runs_there = |groups: &[(&Group, u64)]| groups.iter().any(|(group, _)| group.namespace == namespace);
        self.groups.iter().filter(|(_, groups)| runs_there(groups)).map(|(service, _)| (*service).to_owned()).collect()
    }

    fn listed(&self, service: &Object) -> Option<&'a Listed> {
        self.all.listed.get(&service.key()).map(|listed| &**listed)
    }

    /// The service that the annotation of a Service without a selector names.
    fn annotated(&self, service: &Object) -> Option<&'a str> {
        self.represented.get(&service.key()).map(String::as_str)
    }

    fn members<'s>(&self, service: &'s Object, port: u16) -> Vec<Member<'s>>
    where
        'a: 's,
    {
        if let Some(name) = self.annotated(service) {
            let backend = Backend { service: name.to_owned(), ..Backend::default() };
            return vec![Member {
                port: Port { service: name, name: None, is_default: true },
                is_whole: true,
                backend,
            }];
        }
        let (selected, mut members) = (self.selected.get(&service.key()).map_or(&[][..], Vec::as_slice), Vec::new());
        for (group, selection) in selected {
            let Some((target, tags)) = selection.targets.get(&port) else { continue };
            // The two names of a service that moves fail over to each other.
            let mut names = self.cluster.owners.other_names(&group.service);
            names.push(group.service.clone());
            let all =
                names.iter().filter_map(|name| self.groups.get(name.as_str())).flatten().filter(|it| it.0.has_port);
            let is_whole = all.count() == selected.iter().filter(|it| names.contains(&it.0.service)).count();
            let backend = Backend {
                tags: tags.clone(),
                scope_tag: if is_whole { self.settings.owner() } else { String::new() },
                include_unhealthy: service.spec["publishNotReadyAddresses"] == true,
                ..Backend::default()
            };
            members.push(Member::of(group, *target, is_whole, backend));
        }
        // Until the slices have the pods of a new selector that have no sidecars, the former pods get the calls.
        for (listed, endpoints) in self.listed(service).into_iter().flat_map(|listed| &listed.endpoints) {
            let counts =
                listed.name == text(&port_of(service, port)["name"]) && (!listed.is_outdated || selected.is_empty());
            let Some(group) = listed.group.as_deref().filter(|_| counts) else { continue };
            let endpoints = endpoints.iter().cloned().collect();
            let backend = Backend { endpoints, include_unhealthy: true, ..Backend::default() };
            members.push(Member::of(group, listed.target, false, backend));
        }
        members
    }

    /// The backends of a port. `start_at` tells which entries of a whole service apply.
    fn backends(&self, entries: &mut Entries<'_>, (service, port): (&Object, u16), start_at: &str) -> Vec<Backend> {
        let mut all = Vec::<Backend>::new();
        for Member { is_whole, mut backend, .. } in self.members(service, port) {
            // The routes of another Service, or of another port, do not apply.
            let has_other_routes = !backend.tags.is_empty() && self.is_router(&backend.service);
            if is_whole {
                backend.start_at = if has_other_routes { Backend::SPLITTER } else { start_at }.to_owned();
            } else if !backend.tags.is_empty() {
                backend.service_subset = self.subset(entries, service, &backend.service).unwrap_or_default();
            }
            merge(&mut all, backend);
        }
        // A service that moves fails over to its other name, where only the selected pods may get the calls too.
        for backend in all.clone().into_iter().filter(|backend| backend.start_at.is_empty()) {
            let mut others = self.cluster.owners.other_names(&backend.service);
            others.retain(|name| self.has_pods(name) && all.iter().all(|known| known.service != *name));
            let unnamed = Backend { service_subset: String::new(), ..backend };
            all.extend(others.into_iter().map(|service| Backend { service, ..unnamed.clone() }));
        }
        self.plain_backends(service, port).for_each(|backend| merge(&mut all, backend));
        all.extend(self.without_pods(service, port));
        for backend in &mut all {
            backend.client_affinity = service.spec["sessionAffinity"] == "ClientIP";
            backend.node_local = service.spec["internalTrafficPolicy"] == "Local";
        }
        all
    }

    /// The service with the name of a Service that has no endpoints. It may have instances on machines, or a failover.
    fn without_pods(&self, service: &Object, port: u16) -> Option<Backend> {
        if !service.spec["selector"].is_object() || self.selected.contains_key(&service.key()) {
            return None;
        }
        let name = self.cluster.service_name(self.settings, service.namespace(), service.name());
        let is_empty = !self.has_pods(&name) && self.listed(service).is_none_or(|listed| listed.endpoints.is_empty());
        (is_empty && self.default_ports(service).contains(&port) && self.check_owner(service, &name).is_ok()).then(
            || Backend {
                service: name,
                tags: vec![names::selected_by(&self.settings.cluster, service.namespace(), service.name())],
                scope_tag: self.settings.owner(),
                start_at: Backend::SPLITTER.to_owned(),
                ..Backend::default()
            },
        )
    }

    fn plain_backends(&self, service: &Object, port: u16) -> impl Iterator<Item = Backend> {
        let name = text(&port_of(service, port)["name"]);
        let all = self.listed(service).filter(|_| self.annotated(service).is_none()).into_iter();
        let plain = all.flat_map(|it| &it.endpoints).filter(move |(port, _)| port.name == name && port.group.is_none());
        plain.map(|(port, endpoints)| Backend {
            port: port.target,
            endpoints: endpoints.iter().cloned().collect(),
            datacenter: self.settings.datacenter.clone(),
            ..Backend::default()
        })
    }

    /// Adds the subset by which mesh gateways know the pods of a Service. `None` if somebody else has the resolver.
    fn subset(&self, entries: &mut Entries<'_>, service: &Object, name: &str) -> Option<String> {
        let tag = names::selected_by(&self.settings.cluster, service.namespace(), service.name());
        let start: String = service.name().chars().take(50).collect();
        let subset = format!("{start}-{}", names::digest(&tag, 6));
        let resolver = entries.shared(Kind::ServiceResolver, name).ok()?;
        resolver["Subsets"][&subset] = json!({"Filter": format!("{tag:?} in Service.Tags")});
        Some(subset)
    }

    /// Checks that proxies can call the endpoints of a Service for a route.
    pub(crate) fn check_backend(&self, service: &Object, port: u16) -> Result<(), String> {
        let fault = if let Some(name) = self.annotated(service) {
            return self.check_name(service, name);
        } else if service.spec["type"] == "ExternalName" {
            Some("it is an ExternalName, which can lead anywhere: name the Service behind it, or use a terminating gateway".to_owned())
        } else {
            let is_empty =
                self.members(service, port).is_empty() && self.plain_backends(service, port).next().is_none();
            self.fault(service).filter(|_| is_empty)
        };
        fault.map_or(Ok(()), |why| Err(format!("the Service {} cannot be a backend: {why}", service.key())))
    }

    /// Why some endpoints of a Service get no calls.
    fn fault(&self, service: &Object) -> Option<String> {
        let closed = self.selected.get(&service.key()).into_iter().flatten().find_map(|it| it.1.closed_ports.first());
        let closed = closed.map(|port| {
            format!(
                "the sidecars of some pods have no listener for the target of its port {port}: declare it in a container, \
                 and in the annotation {} if the pods have that",
                annotations::PORT
            )
        });
        closed.or_else(|| self.listed(service)?.fault.clone())
    }

    /// Adds the name by which routes with this protocol lead to a port of a Service.
    pub(crate) fn backend(
        &self,
        entries: &mut Entries<'_>,
        service: &Object,
        port: u16,
        protocol: &str,
    ) -> Result<String, String> {
        let name = format!("{}_{protocol}-{port}", self.alias(service));
        if !entries.wanted.contains_key(&(Kind::ServiceResolver, name.clone())) {
            let mut backends = self.backends(entries, (service, port), Backend::SPLITTER);
            if backends.len() > BACKENDS_MAX {
                return Err(format!(
                    "the port {port} of the Service {} leads to more than {BACKENDS_MAX} services",
                    service.key()
                ));
            }
            backends.resize_with(backends.len().max(1), Backend::default);
            let (entry, source) = (json!({"Backends": backends}), format!("the backend {}:{port}", service.key()));
            entries.add_virtual((Kind::ServiceResolver, entry), &name, protocol, &source)?;
        }
        Ok(name)
    }

    /// The ports of a Service that lead to the default port of its pods; if none does, those with the target of the first.
    pub(crate) fn default_ports(&self, service: &Object) -> Vec<u16> {
        let is_default = |port: &u16| self.members(service, *port).iter().any(|member| member.port.is_default);
        let found: Vec<_> = tcp_ports(service).map(|(number, _)| number).filter(is_default).collect();
        let Some((_, first)) = tcp_ports(service).next().filter(|_| found.is_empty()) else { return found };
        tcp_ports(service).filter(|(_, port)| port["targetPort"] == first["targetPort"]).map(|it| it.0).collect()
    }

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
        let protocol = known.or_else(|| app_protocol(service, port).or(default).map(str::to_owned)).ok_or_else(|| {
            format!(
                "the port {port} of the Service {} has the protocol tcp, which a route of another namespace cannot change: \
                 set its appProtocol",
                service.key()
            )
        })?;
        // The callers apply a route. Envoy would close the connections to a port whose own protocol changes.
        let is_for_callers = self.has_standard_app_protocol() && app_protocol(service, port).is_none();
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

    /// Whether the sync has created a Service for a service of the catalog.
    fn is_copy(&self, service: &Object) -> bool {
        service.namespace() == self.settings.sync.write_namespace && service.label(names::SYNCED_LABEL).is_some()
    }

    /// The services of other namespaces to which the annotation, splitters and resolvers of a backend lead.
    pub(crate) fn foreign_targets(&self, entries: &Entries<'_>, service: &Object, port: u16) -> Vec<String> {
        let mut open: Vec<_> = self.members(service, port).iter().map(|it| it.port.service.to_owned()).collect();
        open.extend(self.without_pods(service, port).map(|backend| backend.service));
        let (mut seen, mut foreign) = (BTreeSet::new(), Vec::new());
        while let Some(name) = open.pop().filter(|_| !self.is_copy(service)) {
            if self.cluster.owners.check(self.settings, service.namespace(), &Subject::Service(name.clone())).is_err() {
                foreign.push(name);
            } else if seen.insert(name.clone()) {
                open.extend(entries.targets(&name));
            }
        }
        foreign
    }

    /// Checks that the routes of another namespace would not take a router away from the other callers of a port.
    pub(crate) fn check_no_router(&self, entries: &Entries<'_>, service: &Object, port: u16) -> Result<(), String> {
        let mut whole =
            self.members(service, port).into_iter().filter(|it| it.is_whole && !self.is_router(it.port.service));
        whole.try_for_each(|it| entries.check_free(&(Kind::ServiceRouter, it.port.service.to_owned())))
    }

    fn check_name(&self, service: &Object, name: &str) -> Result<(), String> {
        if self.is_copy(service) {
            return Ok(());
        }
        self.cluster.namespace(service.namespace()).map_or(Ok(()), |namespace| may_use(namespace, name))
    }

    /// Checks that the entries of a service may be written for a Service.
    fn check_owner(&self, service: &Object, name: &str) -> Result<(), String> {
        self.check_name(service, name)?;
        self.cluster.owners.check(self.settings, service.namespace(), &Subject::Service(name.to_owned()))
    }

    /// Whether the `appProtocol` of each port counts, and brings no timeout.
    fn has_standard_app_protocol(&self) -> bool {
        self.settings.is_on(self.settings.switches.standard_app_protocol)
    }

    /// Gives the ports of pods the protocols that their Services declare, unless they have one.
    pub(crate) fn add_protocols(&mut self, entries: &mut Entries<'_>) {
        let services: Vec<_> = self.selected.keys().filter_map(|key| self.cluster.get(&SERVICE, key)).collect();
        for service in services {
            for (port, protocol) in tcp_ports(service).filter_map(|it| Some((it.0, app_protocol(service, it.0)?))) {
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
    fn protocol(&self, entries: &Entries<'_>, service: &Object, port: u16) -> String {
        let declared = app_protocol(service, port).filter(|_| self.has_standard_app_protocol()).unwrap_or("tcp");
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

    fn is_router(&self, name: &str) -> bool {
        let others = self.cluster.owners.other_names(name);
        self.routed.values().any(|(router, _)| router == name || others.contains(router))
    }

    pub(crate) fn set_router(&mut self, (service, port): (&Object, u16), router: String, protocol: String) {
        self.routed.insert((service.key(), port), (router, protocol));
    }

    /// The name of the resolver of a Service. No name in Kubernetes has an underscore.
    pub(crate) fn alias(&self, service: &Object) -> String {
        format!("{}_{}_{}", self.settings.owner(), service.namespace(), service.name())
    }

    /// Adds the resolvers of Services and the protocols. Returns the cluster IPs of each name, and the problems of Services.
    pub(crate) fn addresses(&self, entries: &mut Entries<'_>) -> (BTreeMap<String, Addresses>, Vec<Problem>) {
        let (mut all, mut problems) = (BTreeMap::<String, Addresses>::new(), Vec::new());
        let is_in_mesh = |it: &Object| self.cluster.mesh_namespace(self.settings, it.namespace()).is_some();
        let mut services: Vec<_> =
            self.cluster.all(&SERVICE).filter(|it| is_in_mesh(it) || self.annotated(it).is_some()).collect();
        services.sort_by_cached_key(|service| service.age());
        for service in services {
            let mut fault = self.fault(service).map(|why| format!("sidecars do not call all its endpoints: {why}"));
            if let Some(ip) = cluster_ip(service).filter(|_| self.is_destination(entries, service)) {
                match self.entry_point(entries, service, &all) {
                    Ok((name, addresses)) => all.entry(name).or_insert(addresses).ips.push(ip.to_owned()),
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
            let has_room = known.get(name).is_none_or(|addresses| addresses.ips.len() < most);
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
        let (alias, source, mut ports) = (self.alias(service), source(&SERVICE, service), Vec::new());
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
            && ports.iter().any(|it| app_protocol(service, it.port).is_some())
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
        let (alias, source) = (self.alias(service), source(&SERVICE, service));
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

/// The full names of the services that Services without a selector name in their annotation.
pub(super) fn represented(settings: &Settings, cluster: &Cluster) -> BTreeMap<Key, String> {
    let of_service = |service: &Object| {
        let name = Annotations(service.annotations()).text(annotations::SERVICE)?;
        let (namespace, is_valid) =
            (service.namespace(), name.len() <= NAME_MAX && name.contains(char::is_alphanumeric));
        let is_for_copies = namespace == settings.sync.write_namespace;
        let is_copy = is_for_copies && service.label(names::SYNCED_LABEL).is_some();
        let name = cluster.owners.resolve(if is_copy { DEFAULT } else { cluster.mirror(settings, namespace) }, name);
        // Other addresses could displace the cluster IP of a Service's resolver.
        let is_alias = settings.is_reserved(&name);
        let may_name = is_for_copies || cluster.mesh_namespace(settings, namespace).is_some();
        (may_name && is_valid && !is_alias && service.spec["selector"].is_null()).then(|| (service.key(), name))
    };
    cluster.all(&SERVICE).filter_map(|service| of_service(service)).collect()
}

/// Adds a backend, or its endpoints to the one with the same instances.
fn merge(all: &mut Vec<Backend>, backend: Backend) {
    let key = (&backend.service, backend.port, &backend.tags);
    match all.iter_mut().find(|known| (&known.service, known.port, &known.tags) == key) {
        Some(known) => known.endpoints.extend(backend.endpoints),
        None => all.push(backend),
    }
}

/// The name of a service without its namespace.
fn local_name(service: &str) -> &str {
    weft_model::names::namespace::split(service).1
}

fn port_of(service: &Object, port: u16) -> &Value {
    tcp_ports(service).find(|(number, _)| *number == port).map_or(&Value::Null, |(_, fields)| fields)
}

/// The kind of HTTP that a Service declares for a port.
pub(crate) fn app_protocol(service: &Object, port: u16) -> Option<&'static str> {
    match text(&port_of(service, port)["appProtocol"]).to_lowercase().as_str() {
        "http" | "kubernetes.io/ws" => Some("http"),
        "http2" | "kubernetes.io/h2c" => Some("http2"),
        "grpc" => Some("grpc"),
        _ => None,
    }
}

/// The fields of a `service-splitter`. Each share has a target, a weight, and the other fields of its split. The sum of
/// the weights must be above 0.
pub(crate) fn splitter(shares: impl Iterator<Item = (String, f64, Value)>) -> Value {
    let mut merged = Vec::<(String, f64, Value)>::new();
    for share in shares {
        match merged.iter_mut().find(|known| known.0 == share.0) {
            Some(known) => known.1 += share.1,
            None => merged.push(share),
        }
    }
    let total: f64 = merged.iter().map(|share| share.1).sum();
    // Rounding the running sum makes the hundredths of a percent add up to 100 %.
    let (mut sum, mut given) = (0.0, 0.0);
    let split = |(target, weight, mut split): (String, f64, Value)| {
        sum += weight;
        let until_here = (sum / total * 10_000.0).round();
        split["Weight"] = json!((until_here - std::mem::replace(&mut given, until_here)) / 100.0);
        split["Service"] = json!(target);
        split
    };
    json!({"Splits": merged.into_iter().map(split).collect::<Vec<_>>()})
}
