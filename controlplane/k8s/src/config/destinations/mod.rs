//! What a Service of Kubernetes is in the mesh. No IO.
//!
//! The identity of a pod is its service account, and a Service selects pods by their labels. So each port of a Service
//! leads to a list of backends: the selected pods of each service at the port's target, and the endpoints without a sidecar.
//! One resolver has these lists and the cluster IP as long as the Service exists, so that each change is one write.

mod resolvers;
mod routers;
mod standbys;

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{
    BACKENDS_MAX, Backend, HashPolicy, Kind, LoadBalancer, LoadBalancerPolicy, ServiceResolver,
};
use weft_model::names::namespace::DEFAULT;
use weft_model::settings::PROTOCOLS_FROM_PORT_NAMES;

use super::entries::Entries;
use super::protocols::{Port, Protocols};
use super::{linked, subsets};
use crate::cluster::Cluster;
use crate::endpoints::Groups;
use crate::kubernetes::Key;
use crate::kubernetes::api::{Service, ServiceType, SessionAffinity, TrafficPolicy};
use crate::names;
use crate::owners::uses::Subject;
use crate::pod::annotations::{self, Annotations};
use crate::pod::registration::Group;
use crate::pod::selection::Selection;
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

impl Addresses {
    /// The generation of a service without pods. Those of groups of pods start at 1.
    pub(crate) const GENERATION_WITHOUT_PODS: u64 = 0;
    /// The generation of a Service's own resolver. It is constant, because a resolver keeps its addresses without instances.
    const RESOLVER_GENERATION: u64 = 1;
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
        let name = group.ports.name(target);
        let is_default = group.ports.default == target;
        let port_name = if is_default { String::new() } else { name.unwrap_or_default().to_owned() };
        let backend = Backend { service: group.service.clone(), port: target, port_name, ..backend };
        Self { port: Port { service: &group.service, name, is_default }, is_whole, backend }
    }

    /// Whether unrelated applications share the service, so that one of them cannot choose its protocol or its routes.
    fn is_shared(&self) -> bool {
        local_name(self.port.service) == "default"
    }
}

impl<'a> Destinations<'a> {
    /// Indexes the groups of pods by their service, and by the Services that select them.
    ///
    /// `represented` maps each Service without a selector to the mesh service that its annotation names.
    pub(crate) fn new(
        settings: &'a Settings,
        cluster: &'a Cluster,
        all: &'a Groups,
        represented: &'a BTreeMap<Key, String>,
    ) -> Self {
        let mut selected = BTreeMap::<_, Vec<_>>::new();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (group, generation) in all.pods.iter() {
            groups.entry(group.service.as_str()).or_default().push((&**group, *generation));
            if !group.has_port {
                continue;
            }
            for selection in &group.selections {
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

    fn listed(&self, service: &Service) -> Option<&'a Listed> {
        self.all.listed.get(&service.key()).map(|listed| &**listed)
    }

    /// The service that the annotation of a Service without a selector names.
    pub(crate) fn annotated(&self, service: &Service) -> Option<&'a str> {
        self.represented.get(&service.key()).map(String::as_str)
    }

    /// The services with sidecars to which a port of a Service leads: the one that its annotation names, or else those of
    /// the pods that it selects or that its EndpointSlices list.
    fn members<'s>(&self, service: &'s Service, port: u16) -> Vec<Member<'s>>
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

        let selected = self.selected.get(&service.key()).map_or(&[][..], Vec::as_slice);
        let mut members = Vec::new();
        for (group, selection) in selected {
            let Some((target, tags)) = selection.targets.get(&port) else { continue };
            // If the Service selects all pods of the service, the backend also includes the instances outside this
            // cluster: those that lack the `scope_tag`.
            let is_whole = self.selects_all_pods(selected, &group.service);
            let backend = Backend {
                tags: tags.clone(),
                scope_tag: if is_whole { self.settings.owner() } else { String::new() },
                include_unhealthy: service.spec.publish_not_ready_addresses,
                ..Backend::default()
            };
            members.push(Member::of(group, *target, is_whole, backend));
        }

        // Add the pods with sidecars that the EndpointSlices list, but the selector does not match. Those left from a
        // previous selector (`is_outdated`) get calls only while the new one matches no pod with a sidecar.
        for (listed, endpoints) in self.listed(service).into_iter().flat_map(|listed| &listed.endpoints) {
            let Some(group) = listed.group.as_deref() else { continue };
            if listed.name != service.port_name(port) || (listed.is_outdated && !selected.is_empty()) {
                continue;
            }
            let endpoints = endpoints.iter().cloned().collect();
            let backend = Backend { endpoints, include_unhealthy: true, ..Backend::default() };
            members.push(Member::of(group, listed.target, false, backend));
        }
        members
    }

    /// Whether the `selected` groups include all pods of a service that get calls.
    fn selects_all_pods(&self, selected: &[(&Group, &Selection)], service: &str) -> bool {
        // The two names of a service that moves fail over to each other.
        let mut names = self.cluster.owners.other_names(service);
        names.push(service.to_owned());

        let groups = names.iter().filter_map(|name| self.groups.get(name.as_str())).flatten();
        let total = groups.filter(|(group, _)| group.has_port).count();
        total == selected.iter().filter(|(group, _)| names.contains(&group.service)).count()
    }

    /// The backends of a Service's port: its pods with sidecars, its endpoints without, or, if it has neither, possibly
    /// the mesh service with the same name.
    ///
    /// If the Service covers all pods of a mesh service (`is_whole`), calls enter that service's discovery chain at
    /// `start_at`, the router or the splitter. If it selects only some, a subset for them is added to `entries`.
    fn backends(&self, entries: &mut Entries<'_>, service: &Service, port: u16, start_at: &str) -> Vec<Backend> {
        let mut all = Vec::<Backend>::new();
        for Member { is_whole, mut backend, .. } in self.members(service, port) {
            // The routes of another Service, or of another port, do not apply.
            let has_other_routes = !backend.tags.is_empty()
                && (self.is_router(&backend.service) || has_linked_routes(entries, &backend.service));
            if is_whole {
                backend.start_at = if has_other_routes { Backend::SPLITTER } else { start_at }.to_owned();
            } else if !backend.tags.is_empty() {
                // Mesh gateways know the pods of a Service only as a subset.
                backend.service_subset =
                    subsets::add_for(self.settings, entries, &service.key(), &backend.service).unwrap_or_default();
            }
            merge(&mut all, backend);
        }

        // A service that is moving between mesh namespaces has two names, which fail over to each other. Under the
        // other name, too, only the selected pods may get the calls.
        for backend in all.clone().into_iter().filter(|backend| backend.start_at.is_empty()) {
            let mut others = self.cluster.owners.other_names(&backend.service);
            others.retain(|name| self.has_pods(name) && all.iter().all(|known| known.service != *name));
            let unnamed = Backend { service_subset: String::new(), ..backend };
            all.extend(others.into_iter().map(|service| Backend { service, ..unnamed.clone() }));
        }

        for backend in self.plain_backends(service, port) {
            merge(&mut all, backend);
        }

        // If the pods of other clusters have another identity, intentions would refuse the service of the Service's name.
        let standbys = standbys::backends(entries, service, port, start_at);
        let is_likely = |own: &Backend| standbys.first().is_none_or(|standby| standby.service == own.service);
        if all.is_empty() {
            all = self.last_pods(entries, service, port, start_at);
        }
        if all.is_empty() {
            all.extend(self.without_pods(service, port).filter(is_likely));
        }

        for backend in &mut all {
            backend.client_affinity = service.spec.session_affinity == SessionAffinity::ClientIp;
            backend.node_local = service.spec.internal_traffic_policy == TrafficPolicy::Local;
        }
        all.extend(standbys);
        all
    }

    /// The backends that a linked cluster's Service had before its last pod ended. New pods then get calls even while the
    /// primary, which stores the resolver, is unreachable.
    fn last_pods(&self, entries: &mut Entries<'_>, service: &Service, port: u16, start_at: &str) -> Vec<Backend> {
        let stored = entries.stored.get(&(Kind::ServiceResolver, self.alias(service)));
        let stored = stored.and_then(|stored| stored.ports.iter().find(|stored| stored.port == port));
        let Some((stored, selector)) = stored.zip(service.pod_selector()) else { return Vec::new() };

        // After a change of the selector, the previous pods must get no calls.
        let place = (self.settings.cluster.as_str(), service.namespace());
        let has_selector = |backend: &Backend| {
            selector.iter().all(|(key, value)| backend.tags.contains(&names::label_tag(place, key, value)))
        };

        let mut backends = stored.backends.clone();
        backends.retain(|backend| linked::has_pods(backend) && has_selector(backend));
        for backend in &mut backends {
            if backend.start_at == Backend::ROUTER {
                start_at.clone_into(&mut backend.start_at);
            }
            if !backend.service_subset.is_empty() {
                backend.service_subset =
                    subsets::add_for(self.settings, entries, &service.key(), &backend.service).unwrap_or_default();
            }
        }
        backends
    }

    /// The service with the name of a Service that has no endpoints. It may have instances on machines, or a failover.
    fn without_pods(&self, service: &Service, port: u16) -> Option<Backend> {
        if service.spec.selector.is_none() || self.selected.contains_key(&service.key()) {
            return None;
        }
        let name = self.cluster.service_name(self.settings, service.namespace(), service.name());
        let is_empty = !self.has_pods(&name) && self.listed(service).is_none_or(|listed| listed.endpoints.is_empty());
        if !is_empty || !self.default_ports(service).contains(&port) || self.check_owner(service, &name).is_err() {
            return None;
        }

        Some(Backend {
            service: name,
            tags: vec![names::selected_by(&self.settings.cluster, service.namespace(), service.name())],
            scope_tag: self.settings.owner(),
            start_at: Backend::SPLITTER.to_owned(),
            ..Backend::default()
        })
    }

    /// The endpoints of a port that have no sidecar.
    fn plain_backends(&self, service: &Service, port: u16) -> impl Iterator<Item = Backend> {
        let name = service.port_name(port);
        let listed = if self.annotated(service).is_some() { None } else { self.listed(service) };
        let plain = listed
            .into_iter()
            .flat_map(|listed| &listed.endpoints)
            .filter(move |(port, _)| port.name == name && port.group.is_none());
        plain.map(|(port, endpoints)| Backend {
            port: port.target,
            endpoints: endpoints.iter().cloned().collect(),
            datacenter: self.settings.datacenter.clone(),
            ..Backend::default()
        })
    }

    /// Checks that proxies can call the endpoints of a Service for a route.
    pub(crate) fn check_backend(&self, service: &Service, port: u16) -> Result<(), String> {
        let fault = if let Some(name) = self.annotated(service) {
            return self.check_name(service, name);
        } else if service.spec.kind == ServiceType::ExternalName {
            Some("it is an ExternalName, which can lead anywhere: name the Service behind it (for an Ingress, NAME.NAMESPACE.svc as its externalName works too), or use a terminating gateway".to_owned())
        } else {
            let is_empty =
                self.members(service, port).is_empty() && self.plain_backends(service, port).next().is_none();
            if is_empty { self.fault(service) } else { None }
        };
        fault.map_or(Ok(()), |why| Err(format!("the Service {} cannot be a backend: {why}", service.key())))
    }

    /// Why some endpoints of a Service get no calls.
    fn fault(&self, service: &Service) -> Option<String> {
        let closed = self
            .selected
            .get(&service.key())
            .into_iter()
            .flatten()
            .find_map(|(_, selection)| selection.closed_ports.first());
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
        service: &Service,
        port: u16,
        protocol: &str,
    ) -> Result<String, String> {
        self.balanced_backend(entries, service, port, protocol, None)
    }

    /// Like [`Self::backend`]. With an `affinity`, requests with the same hash go to the same pod.
    pub(crate) fn balanced_backend(
        &self,
        entries: &mut Entries<'_>,
        service: &Service,
        port: u16,
        protocol: &str,
        affinity: Option<&HashPolicy>,
    ) -> Result<String, String> {
        let mut name = backend_name(&self.alias(service), protocol, port);
        if let Some(policy) = affinity {
            name = format!("{name}_hash-{}", names::digest(&weft_codec::json::value(policy).to_string(), 8));
        }

        if !entries.wanted.contains_key(&(Kind::ServiceResolver, name.clone())) {
            let mut backends = self.backends(entries, service, port, Backend::SPLITTER);
            if backends.len() > BACKENDS_MAX {
                return Err(format!(
                    "the port {port} of the Service {} leads to more than {BACKENDS_MAX} services",
                    service.key()
                ));
            }
            backends.resize_with(backends.len().max(1), Backend::default);

            let load_balancer = affinity.map(|policy| LoadBalancer {
                policy: LoadBalancerPolicy::RingHash,
                hash_policies: vec![policy.clone()],
                ..LoadBalancer::default()
            });
            let resolver = ServiceResolver { backends, load_balancer, ..ServiceResolver::default() };
            let source = format!("the backend {}:{port}", service.key());
            entries.add_virtual_document(&name, protocol, &source, &resolver)?;
        }
        Ok(name)
    }

    /// The services with sidecars to which a port of a Service leads.
    pub(crate) fn services_behind(&self, service: &Service, port: u16) -> Vec<String> {
        self.members(service, port).iter().map(|member| member.port.service.to_owned()).collect()
    }

    /// The ports of a Service that lead to the default port of its pods; if none does, those with the target of the first.
    pub(crate) fn default_ports(&self, service: &Service) -> Vec<u16> {
        let is_default = |port: &u16| self.members(service, *port).iter().any(|member| member.port.is_default);
        let default: Vec<_> = service.tcp_port_numbers().filter(is_default).collect();
        if default.is_empty()
            && let Some(first) = service.tcp_ports().next()
        {
            let with_same_target = service.tcp_ports().filter(|port| port.target_port == first.target_port);
            return with_same_target.map(|port| port.number).collect();
        }
        default
    }

    /// Whether the sync has created a Service for a service of the catalog.
    fn is_synced_from_catalog(&self, service: &Service) -> bool {
        service.namespace() == self.settings.sync.write_namespace && service.label(names::SYNCED_LABEL).is_some()
    }

    /// The services of other namespaces to which the annotation, splitters and resolvers of a backend lead.
    pub(crate) fn foreign_targets(&self, entries: &Entries<'_>, service: &Service, port: u16) -> Vec<String> {
        if self.is_synced_from_catalog(service) {
            return Vec::new();
        }

        let mut open = self.services_behind(service, port);
        open.extend(self.without_pods(service, port).map(|backend| backend.service));
        let mut seen = BTreeSet::new();
        let mut foreign = Vec::new();
        while let Some(name) = open.pop() {
            if self.cluster.owners.check(self.settings, service.namespace(), &Subject::Service(name.clone())).is_err() {
                foreign.push(name);
            } else if seen.insert(name.clone()) {
                open.extend(entries.targets(&name));
            }
        }
        foreign
    }

    fn check_name(&self, service: &Service, name: &str) -> Result<(), String> {
        if self.is_synced_from_catalog(service) {
            return Ok(());
        }
        self.cluster.namespace(service.namespace()).map_or(Ok(()), |namespace| may_use(namespace, name))
    }

    /// Checks that the entries of a service may be written for a Service.
    fn check_owner(&self, service: &Service, name: &str) -> Result<(), String> {
        self.check_name(service, name)?;
        self.cluster.owners.check(self.settings, service.namespace(), &Subject::Service(name.to_owned()))
    }

    /// The name of the resolver of a Service. No name in Kubernetes has an underscore.
    pub(crate) fn alias(&self, service: &Service) -> String {
        format!("{}_{}_{}", self.settings.owner(), service.namespace(), service.name())
    }
}

/// The name by which routes lead to a port of the Service whose resolver is named `alias`.
pub(super) fn backend_name(alias: &str, protocol: &str, port: u16) -> String {
    format!("{alias}_{protocol}-{port}")
}

/// Whether the router of a service has the routes of a linked cluster's Service.
fn has_linked_routes(entries: &Entries<'_>, service: &str) -> bool {
    entries.linked(&(Kind::ServiceRouter, service.to_owned())).is_some_and(|router| router.is_derived())
}

/// The full names of the services that Services without a selector name in their annotation.
pub(super) fn represented(settings: &Settings, cluster: &Cluster) -> BTreeMap<Key, String> {
    let mut represented = BTreeMap::new();
    for service in cluster.services.values() {
        if let Some(name) = represented_by(settings, cluster, service) {
            represented.insert(service.key(), name);
        }
    }
    represented
}

/// The full name in a Service's annotation, if the Service may stand for that mesh service.
pub(super) fn represented_by(settings: &Settings, cluster: &Cluster, service: &Service) -> Option<String> {
    let name = Annotations(service.annotations()).text(annotations::SERVICE)?;
    let is_valid = name.len() <= NAME_MAX && name.contains(char::is_alphanumeric);
    if !is_valid || service.spec.selector.is_some() {
        return None;
    }

    let namespace = service.namespace();
    let is_sync_namespace = namespace == settings.sync.write_namespace;
    if !is_sync_namespace && cluster.mesh_namespace(settings, namespace).is_none() {
        return None;
    }

    let is_synced = is_sync_namespace && service.label(names::SYNCED_LABEL).is_some();
    let name = cluster.owners.resolve(if is_synced { DEFAULT } else { cluster.mirror(settings, namespace) }, name);
    // Other addresses could displace the cluster IP of a Service's resolver.
    if settings.is_reserved(&name) {
        return None;
    }
    Some(name)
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

/// The kind of HTTP that a Service declares for a port: by `appProtocol`, or else by a name such as `http` or `grpc-web`.
pub(crate) fn app_protocol(settings: &Settings, service: &Service, port: u16) -> Option<&'static str> {
    let port = service.tcp_port(port)?;
    let prefix = port.name.split('-').next();
    let named = if settings.get(&PROTOCOLS_FROM_PORT_NAMES) { prefix } else { None };
    match port.app_protocol.as_deref().or(named)?.to_lowercase().as_str() {
        "http" | "kubernetes.io/ws" => Some("http"),
        "http2" | "kubernetes.io/h2c" => Some("http2"),
        "grpc" => Some("grpc"),
        _ => None,
    }
}
