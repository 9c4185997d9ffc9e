//! Assembles the configuration of the data path: listeners with all resources that they refer to. While a resource is
//! missing, a new listener does not serve, and an existing one keeps its former configuration. Unchanged parts stay the
//! same `Arc`, and are compared by pointer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::access_log::{Logs, Writers};
use crate::address::NetAddr;
use crate::config::{
    Admission, ByName, Cluster, ConnectionSource, Discovery, Endpoints, FilterChain, HttpSettings, Listener, Protocol,
    Resources, TcpProxy, Tracer,
};
use crate::decode::Fault;
use crate::filter::jwt::{ReservedHeaders, Tokens};
use crate::filter::{AuthorizationService, Filter, FilterSettings, RateLimits, Rules, SharedLimit, Verdict};
use crate::lifecycle::Listeners;
use crate::routes::Routes;
use crate::stats::{ListenerName, ListenerStats, Stats};
use crate::tls::{ExternalClient, ExternalServer, ExternalTls, Identities, Identity, Transport};
use crate::upstream::{Balance, Target, same};

/// The configuration of the data path: all listeners by name, and the clusters that they refer to.
#[derive(Clone, Default)]
pub(crate) struct Config {
    pub(crate) listeners: ByName<ActiveListener>,
    /// Listeners whose clients are asked to disconnect.
    pub(crate) leaving: Listeners,
    /// Listeners that accept no more connections.
    pub(crate) closed: Listeners,
    /// The clusters that the listeners refer to.
    targets: ByName<Target>,
}

/// A listener that can serve.
pub(crate) struct ActiveListener {
    /// The resources that the listener was assembled from.
    pub(super) from: Dependencies,
    pub(crate) name: String,
    pub(crate) address: NetAddr,
    /// The TLS settings for client connections, and this proxy's certificate with the trusted roots. `None`: plain
    /// text.
    pub(crate) secured: Option<(Transport, Arc<Identity>)>,
    /// The TLS for clients outside the mesh.
    pub(crate) external_tls: Option<Arc<ExternalServer>>,
    pub(crate) admission: Admission,
    pub(crate) service: Service,
    /// The name of the filter chain.
    pub(crate) chain: Arc<str>,
    /// The access logs of the listener's HTTP requests, or of its TCP connections.
    pub(crate) logs: Logs,
    /// The access logs of client connections that fail before their first request.
    pub(crate) connection_logs: Logs,
    pub(crate) stats: Arc<ListenerStats>,
    /// The same listener for connections without TLS; `None`: it accepts none.
    pub(crate) plain_text: Option<Arc<Self>>,
    pub(crate) source: ConnectionSource,
}

impl ActiveListener {
    pub(crate) const fn is_http(&self) -> bool {
        matches!(self.service, Service::Http(_))
    }

    pub(crate) fn header_timeout(&self) -> Option<Duration> {
        if let Service::Http(http) = &self.service { http.settings.header_timeout } else { None }
    }

    /// Whether the cluster of a connection is the one with the server name of its TLS handshake.
    pub(crate) const fn is_by_server_name(&self) -> bool {
        matches!(&self.service, Service::Tcp(tcp) if tcp.proxy.is_by_server_name)
    }

    /// If this filter chain of a mesh gateway leads to a ring, the cluster for the server names that select no endpoint.
    pub(crate) fn cluster_without_ring(&self) -> Option<String> {
        let Service::Tcp(tcp) = &self.service else { return None };
        weft_names::gateway_path::plain_cluster(&tcp.targets.first()?.cluster.name)
    }

    /// The server name that selects this filter chain of a terminating gateway.
    pub(crate) fn linked_server_name(&self) -> Option<&str> {
        let (_, key) = self.name.rsplit_once('#')?;
        self.secured.is_some().then_some(key)
    }

    /// Whether the filter chain has no filters.
    pub(crate) const fn closes_connections(&self) -> bool {
        matches!(&self.service, Service::Tcp(tcp) if tcp.targets.is_empty() && !tcp.proxy.is_by_server_name)
    }

    /// Whether the listener lets a client pass whatever it sends.
    pub(super) fn allows_all(&self, caller: Option<&crate::tls::Peer>) -> bool {
        let rbac_allows = |rules: &Rules| caller.is_some_and(|caller| rules.of(&caller.id) == Verdict::Allowed);
        match &self.service {
            Service::Tcp(tcp) => tcp.proxy.authorizers.is_empty() && tcp.rules.as_ref().is_none_or(rbac_allows),
            Service::Http(http) if !http.filters.is_empty() => false,
            Service::Http(http) => match &http.routes.rules {
                Some(rules) => rbac_allows(rules),
                None => !http.settings.has_rbac,
            },
        }
    }

    /// Whether this listener is one of those that are drained or closed.
    pub(crate) const fn is_among(&self, listeners: Listeners) -> bool {
        match listeners {
            Listeners::None => false,
            Listeners::Inbound => self.secured.is_some(),
            Listeners::All => true,
        }
    }
}

/// The resources that a listener depends on. While they stay the same, the listener is reused.
#[derive(Clone)]
pub(super) struct Dependencies {
    listener: Arc<Listener>,
    routes: Option<Arc<Routes>>,
    /// The clusters of the route table or of the TCP proxy, in its order, then those of the authorization service and of
    /// the collector of spans.
    targets: Vec<Option<Arc<Target>>>,
    filters: Vec<Arc<FilterSettings>>,
    identity: Option<Arc<Identity>>,
    external_tls: Option<Arc<ExternalServer>>,
    plain_text: Option<Arc<ActiveListener>>,
}

impl Dependencies {
    /// Whether these are still the newest resources of `listener`, and none of its clusters has `new_endpoints`.
    fn are_current(&self, listener: &Arc<Listener>, resources: &Resources, new_endpoints: &BTreeSet<String>) -> bool {
        // The listener may have kept its previous routes or clusters because an endpoint was missing.
        let is_current = |target: &Arc<Target>| {
            !target.cluster.is_among(new_endpoints)
                && same(Some(&target.cluster), resources.clusters.get(&target.cluster.name))
        };
        Arc::ptr_eq(&self.listener, listener)
            && same(self.routes.as_ref(), resources.routes_of(listener))
            && self.filters.iter().map(Some).eq(resources.filters_of(listener))
            && self.targets.iter().flatten().all(is_current)
    }
}

impl PartialEq for Dependencies {
    fn eq(&self, other: &Self) -> bool {
        let targets = || self.targets.iter().zip(&other.targets);
        Arc::ptr_eq(&self.listener, &other.listener)
            && same(self.routes.as_ref(), other.routes.as_ref())
            && same(self.identity.as_ref(), other.identity.as_ref())
            && same(self.external_tls.as_ref(), other.external_tls.as_ref())
            && same(self.plain_text.as_ref(), other.plain_text.as_ref())
            && self.targets.len() == other.targets.len()
            && self.filters.iter().map(Arc::as_ptr).eq(other.filters.iter().map(Arc::as_ptr))
            && targets().all(|(one, other)| same(one.as_ref(), other.as_ref()))
    }
}

pub(crate) enum Service {
    Tcp(Tcp),
    Http(Http),
}

pub(crate) struct Tcp {
    /// The RBAC rules for clients of the TCP listener; `None`: all clients are allowed.
    pub(crate) rules: Option<Rules>,
    pub(crate) proxy: TcpProxy,
    /// The clusters of the TCP proxy, in the same order.
    targets: Vec<Arc<Target>>,
    /// The clusters of the authorization services, in the same order; `None`: the cluster is not known.
    of_authorizers: Vec<Option<Arc<Target>>>,
}

/// A service that decides about calls, with its cluster if that is known.
pub(crate) type Authorizer<'a> = (&'a Arc<AuthorizationService>, Option<&'a Arc<Target>>);

impl Tcp {
    /// The services that decide about connections, in the order in which they are asked.
    pub(crate) fn authorizers(&self) -> impl Iterator<Item = Authorizer<'_>> {
        self.proxy.authorizers.iter().zip(self.of_authorizers.iter().map(Option::as_ref))
    }

    /// The cluster with this name, or else one for a new connection.
    pub(crate) fn target_named(&self, name: &str) -> Option<&Arc<Target>> {
        self.targets.iter().find(|target| target.cluster.name == name).or_else(|| self.target())
    }

    /// The cluster for the next connection: a random one, by weight. [`Target::member`] is the cluster that gets it.
    pub(crate) fn target(&self) -> Option<&Arc<Target>> {
        if let [only] = self.targets.as_slice() {
            return Some(only);
        }

        let weights = || self.proxy.clusters.iter().map(|(_, weight)| u64::from(*weight));
        let mut point = rand::random_range(0..weights().sum::<u64>().max(1));
        for (target, weight) in self.targets.iter().zip(weights()) {
            if point < weight {
                return Some(target);
            }
            point -= weight;
        }
        None
    }
}

pub(crate) struct Http {
    pub(crate) settings: HttpSettings,
    pub(crate) routes: Arc<Routes>,
    pub(super) filters: Vec<Arc<FilterSettings>>,
    /// The clusters of the route table, in its order, then those of the authorization service and of the collector of
    /// spans; `None`: the cluster is not known, or cannot be used for HTTP.
    pub(super) targets: Vec<Option<Arc<Target>>>,
}

impl Http {
    /// The cluster that a route refers to by this index. [`Target::member`] is the cluster that gets the request.
    pub(crate) fn target(&self, index: usize) -> Option<&Arc<Target>> {
        self.targets.get(index)?.as_ref()
    }

    /// The limits for the number of requests, if there are any.
    pub(crate) fn rate_limits(&self) -> Option<&RateLimits> {
        self.filter(|filter| if let Filter::RateLimits(limits) = filter { Some(limits) } else { None })
    }

    /// The limits for each client that the routes of a gateway name.
    pub(crate) fn client_limits(&self) -> Option<&crate::filter::ClientLimits> {
        self.filter(|filter| if let Filter::ClientLimits(limits) = filter { Some(limits) } else { None })
    }

    /// The limit that all instances of the service share, if there is one.
    pub(crate) fn shared_limit(&self) -> Option<&Arc<SharedLimit>> {
        self.filter(|filter| if let Filter::SharedLimit(limit) = filter { Some(limit) } else { None })
    }

    /// The services that decide about requests, in the order in which they are asked.
    pub(crate) fn authorizers(&self) -> impl Iterator<Item = Authorizer<'_>> {
        let services = self.filters.iter().filter_map(|settings| {
            if let Filter::Authorizer(service) = &settings.filter { Some(service) } else { None }
        });
        // Their clusters come after those of the route table.
        services.enumerate().map(|(position, service)| (service, self.target(self.routes.clusters.len() + position)))
    }

    /// The tracer of the listener with the cluster of its collector, if there are both.
    pub(crate) fn tracer(&self) -> Option<(&Arc<Tracer>, &Arc<Target>)> {
        Some((self.settings.tracer.as_ref()?, self.targets.last()?.as_ref()?))
    }

    /// The verification of JWTs, if the listener has it.
    pub(crate) fn jwt_authn(&self) -> Option<&Tokens> {
        self.filter(|filter| if let Filter::Tokens(tokens) = filter { Some(tokens) } else { None })
    }

    /// The verification of JWTs that a route of a gateway requires by this name.
    pub(crate) fn jwt_requirement(&self, name: &str) -> Option<&Tokens> {
        self.filter(|filter| if let Filter::TokenRequirements(by_name, _) = filter { by_name.get(name) } else { None })
    }

    /// The headers that the clients of a gateway cannot send.
    pub(crate) fn reserved_headers(&self) -> Option<&ReservedHeaders> {
        self.filter(|filter| if let Filter::TokenRequirements(_, headers) = filter { Some(headers) } else { None })
    }

    /// Whether this proxy has rejected the settings of one of the listener's filters.
    pub(crate) fn has_rejected_filter(&self) -> bool {
        self.filters.iter().any(|settings| matches!(settings.filter, Filter::Rejected))
    }

    fn filter<'a, T: ?Sized>(&'a self, of_kind: impl Fn(&'a Filter) -> Option<&'a T>) -> Option<&'a T> {
        self.filters.iter().find_map(|settings| of_kind(&settings.filter))
    }
}

/// Why a listener cannot be assembled.
enum AssembleError {
    /// A resource that the listener refers to has not arrived yet.
    Missing,
    Invalid(Fault),
}

impl Config {
    /// Joins each listener with the resources that it refers to. Returns the new configuration, and the fault of each
    /// invalid listener by its name.
    ///
    /// If `new_endpoints` is given, only the endpoints of these clusters have changed since the configuration
    /// `before`, so everything that does not use them is kept.
    pub(crate) fn assemble(
        resources: &Resources,
        before: &Self,
        new_endpoints: Option<&BTreeSet<String>>,
        identities: &mut Identities,
        stats: &Stats,
        writers: &mut Writers,
    ) -> (Self, BTreeMap<String, Fault>) {
        let mut config = Self::default();
        if let Some(changed) = new_endpoints {
            config = before.clone();
            config.targets.retain(|_, target| !target.cluster.is_among(changed));
        }
        let targets = std::mem::take(&mut config.targets);
        let mut assembler = Assembler { resources, before, identities, stats, writers, targets };

        let mut faults = BTreeMap::new();
        for (name, listener) in &*resources.listeners {
            let previous = before.listeners.get(name);
            if let Some(changed) = new_endpoints
                && previous.is_some_and(|previous| previous.from.are_current(listener, resources, changed))
            {
                continue;
            }

            let serving = match assembler.live(listener, previous) {
                Ok(live) => Some(live),
                // The previous configuration serves until the missing resource arrives.
                Err(AssembleError::Missing) => previous.cloned(),
                // An invalid plaintext listener keeps its previous configuration, too. One with TLS stops instead: it
                // must not continue with outdated RBAC rules.
                Err(AssembleError::Invalid(fault)) => {
                    faults.insert(name.clone(), fault);
                    previous.filter(|previous| previous.secured.is_none() && listener.external_tls.is_none()).cloned()
                }
            };
            if let Some(live) = serving {
                config.listeners.insert(name.clone(), live);
            } else {
                config.listeners.remove(name);
            }
        }

        // A listener that selects the cluster by the TLS server name can need any cluster. Errors are ignored here;
        // connections for such a cluster are closed.
        if config.listeners.values().any(|live| live.is_by_server_name()) {
            let names: Vec<_> = match new_endpoints {
                Some(changed) => changed.iter().collect(),
                None => resources.clusters.keys().collect(),
            };
            for name in names {
                let _ = assembler.target(name, Traffic::Tcp);
            }
        }

        config.targets = assembler.targets;
        (config, faults)
    }

    pub(crate) fn target(&self, cluster: &str) -> Option<&Arc<Target>> {
        self.targets.get(cluster)
    }

    /// The clusters whose endpoints this proxy checks.
    pub(crate) fn checked_targets(&self) -> impl Iterator<Item = &Arc<Target>> {
        self.targets.values().filter(|target| target.cluster.health_check.is_some())
    }

    /// The endpoints of a cluster that outlier detection has ejected.
    pub(crate) fn ejected_endpoints(&self, cluster: &str) -> Vec<NetAddr> {
        self.targets.get(cluster).map(|target| target.stats.ejected_endpoints()).unwrap_or_default()
    }

    /// This configuration of the data path with these listeners only.
    pub(crate) fn with(&self, listeners: ByName<ActiveListener>) -> Self {
        Self { listeners, leaving: self.leaving, closed: self.closed, targets: self.targets.clone() }
    }
}

/// What a listener sends to a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Traffic {
    Tcp,
    Http,
}

struct Assembler<'a> {
    resources: &'a Resources,
    before: &'a Config,
    identities: &'a mut Identities,
    stats: &'a Stats,
    writers: &'a mut Writers,
    /// Assembled clusters, which several listeners may share.
    targets: ByName<Target>,
}

impl Assembler<'_> {
    /// Assembles one listener. If none of its resources has changed, the result is `before`, its previous version.
    fn live(
        &mut self,
        listener: &Arc<Listener>,
        before: Option<&Arc<ActiveListener>>,
    ) -> Result<Arc<ActiveListener>, AssembleError> {
        // In permissive mode, a nested listener serves the clients without TLS.
        let previous_plain_text = before.and_then(|before| before.plain_text.as_ref());
        let plain_text = listener.plain_text.as_ref().map(|plain| self.live(plain, previous_plain_text)).transpose()?;
        let previous_tls = before.and_then(|before| before.external_tls.as_ref());
        let external_tls = listener.external_tls.as_ref().map(|tls| self.tls_server(tls, previous_tls)).transpose()?;

        let from = Dependencies { plain_text, external_tls, ..self.sources(listener)? };
        if let Some(before) = before
            && before.from == from
        {
            return Ok(Arc::clone(before));
        }

        let service = match (&listener.service, &from.routes) {
            (FilterChain::Tcp { rules, proxy }, _) => {
                let (targets, of_authorizers) = from.targets.split_at(proxy.clusters.len());
                let targets = targets.iter().flatten().cloned().collect();
                let of_authorizers = of_authorizers.to_vec();
                Service::Tcp(Tcp { rules: rules.clone(), proxy: proxy.clone(), targets, of_authorizers })
            }
            (FilterChain::Http { .. }, None) => return Err(AssembleError::Missing),
            (FilterChain::Http { rules, .. }, Some(table)) => Service::Http(Http {
                settings: rules.clone(),
                routes: Arc::clone(table),
                filters: from.filters.clone(),
                targets: from.targets.clone(),
            }),
        };

        let telemetry = &listener.telemetry;
        let name = ListenerName {
            address: listener.address.clone(),
            stat_prefix: telemetry.stat_prefix.clone(),
            is_http: matches!(service, Service::Http(_)),
        };
        Ok(Arc::new(ActiveListener {
            name: listener.name.clone(),
            address: listener.address.clone(),
            secured: listener.transport.clone().zip(from.identity.clone()),
            external_tls: from.external_tls.clone(),
            admission: listener.admission,
            service,
            chain: Arc::clone(&listener.chain),
            logs: self.writers.logs(&telemetry.logs),
            connection_logs: self.writers.logs(&telemetry.connection_logs),
            stats: self.stats.listener(name),
            plain_text: from.plain_text.clone(),
            source: listener.source.clone(),
            from,
        }))
    }

    /// Collects the routes, clusters, filters and certificate that a listener refers to. The order of the clusters
    /// matters: first those that get traffic, then those of authorization services, then the collector of spans.
    fn sources(&mut self, listener: &Arc<Listener>) -> Result<Dependencies, AssembleError> {
        let mut targets = Vec::new();
        let routes = match &listener.service {
            FilterChain::Tcp { proxy, .. } => {
                for (cluster, _) in &proxy.clusters {
                    let target = self.target(cluster, Traffic::Tcp)?.ok_or(AssembleError::Missing)?;
                    targets.push(Some(target));
                }
                for service in &proxy.authorizers {
                    targets.push(self.target(&service.cluster, Traffic::Http)?);
                }
                None
            }
            FilterChain::Http { routes, .. } => {
                let table = self.resources.routes.get(routes).ok_or(AssembleError::Missing)?;
                for cluster in &table.clusters {
                    match self.target(cluster, Traffic::Http) {
                        Ok(target) => targets.push(target),
                        // An unusable cluster fails only its own requests, not the listener.
                        Err(AssembleError::Invalid(_)) => targets.push(None),
                        Err(AssembleError::Missing) => return Err(AssembleError::Missing),
                    }
                }
                Some(Arc::clone(table))
            }
        };

        let identity = listener.transport.as_ref().map(|tls| self.identity(tls)).transpose()?;
        let filters = self.resources.filters_of(listener).into_iter().map(|settings| settings.cloned());
        let filters: Vec<Arc<FilterSettings>> = filters.collect::<Option<_>>().ok_or(AssembleError::Missing)?;
        for settings in &filters {
            if let Filter::Authorizer(service) = &settings.filter {
                targets.push(self.target(&service.cluster, Traffic::Http)?);
            }
        }
        if let FilterChain::Http { rules: HttpSettings { tracer: Some(tracer), .. }, .. } = &listener.service {
            // Requests go on without a collector.
            targets.push(self.target(&tracer.cluster, Traffic::Http).ok().flatten());
        }

        Ok(Dependencies {
            listener: Arc::clone(listener),
            routes,
            targets,
            filters,
            identity,
            external_tls: None,
            plain_text: None,
        })
    }

    /// Assembles the cluster with this name, once for all listeners, and checks that it can take this `traffic`.
    /// Returns `None` if the control plane has not sent the cluster.
    fn target(&mut self, name: &str, traffic: Traffic) -> Result<Option<Arc<Target>>, AssembleError> {
        // "Local" is any cluster without the mesh's mutual TLS, such as that of the application.
        let is_local = self.resources.clusters.get(name).is_some_and(|cluster| cluster.transport.is_none());
        if let Some(assembled) = self.targets.get(name) {
            check_protocol(name, assembled.speaks(), traffic, is_local)?;
            return Ok(Some(Arc::clone(assembled)));
        }
        let Some(cluster) = self.resources.clusters.get(name) else { return Ok(None) };
        let previous = self.before.targets.get(name);

        // For a while after a change from TCP to HTTP, only young connections get requests, because an Envoy endpoint
        // closes those of its TCP listener. Start or continue that period before anything can fail: a cluster arrives
        // before its listener, and its previous version is forgotten once no listener can use it.
        if !is_local && let Some(previous) = previous {
            let has_become_http = previous.cluster.protocol == Protocol::Tcp && cluster.protocol != Protocol::Tcp;
            cluster.connections.follow(&previous.cluster.connections, has_become_http);
        }

        // When a service stops speaking HTTP, the cluster of its application changes before its listener does. Until
        // then, the listener keeps the previous cluster.
        if traffic == Traffic::Http
            && is_local
            && cluster.protocol == Protocol::Tcp
            && !matches!(cluster.discovery, Discovery::Aggregate(_))
            && let Some(previous) = previous
            && previous.speaks() != Protocol::Tcp
        {
            self.targets.insert(name.to_owned(), Arc::clone(previous));
            return Ok(Some(Arc::clone(previous)));
        }

        // An aggregate cluster speaks the protocol of its first member.
        let members = if let Discovery::Aggregate(names) = &cluster.discovery {
            self.members(name, names, traffic)?
        } else {
            Vec::new()
        };
        let protocol = members.first().map_or(cluster.protocol, |member| member.speaks());
        check_protocol(name, protocol, traffic, is_local)?;

        let target = self.build_target(name, cluster, protocol, members)?;
        self.targets.insert(name.to_owned(), Arc::clone(&target));
        Ok(Some(target))
    }

    /// Joins a cluster with its endpoints, TLS credentials and load balancer. If all of them are unchanged, the result
    /// is the previous `Arc`, so that the listeners that use it count as unchanged, too.
    fn build_target(
        &mut self,
        name: &str,
        cluster: &Arc<Cluster>,
        protocol: Protocol,
        members: Vec<Arc<Target>>,
    ) -> Result<Arc<Target>, AssembleError> {
        let previous = self.before.targets.get(name);
        let endpoints = self.endpoints(name, cluster).ok_or(AssembleError::Missing)?;
        let identity = cluster.transport.as_ref().map(|tls| self.identity(tls)).transpose()?;
        let previous_tls = previous.and_then(|previous| previous.external_tls.as_ref());
        let external_tls = cluster.external_tls.as_ref().map(|tls| self.tls_client(tls, previous_tls)).transpose()?;
        let balance = Balance::new(cluster, &endpoints, previous.map(|previous| &previous.balance));

        if let Some(previous) = previous
            && Arc::ptr_eq(&previous.balance, &balance)
            && same(previous.identity.as_ref(), identity.as_ref())
            && same(previous.external_tls.as_ref(), external_tls.as_ref())
            && previous.members.iter().map(Arc::as_ptr).eq(members.iter().map(Arc::as_ptr))
        {
            return Ok(Arc::clone(previous));
        }

        // The ring of a mesh gateway counts for the cluster with the same endpoints.
        let stats = self.stats.cluster(weft_names::gateway_path::plain_cluster(name).as_deref().unwrap_or(name));
        stats.members(&endpoints.list);
        stats.set_health(balance.health_report());
        Ok(Arc::new(Target {
            cluster: Arc::clone(cluster),
            endpoints,
            balance,
            identity,
            external_tls,
            stats,
            protocol,
            members,
            is_detected: false,
            of_streams: OnceLock::new(),
        }))
    }

    /// The endpoints of a cluster, or `None` if they have not arrived. An unchanged list stays the same `Arc`.
    fn endpoints(&self, name: &str, cluster: &Cluster) -> Option<Arc<Endpoints>> {
        let previous = self.before.targets.get(name).map(|previous| &previous.endpoints);
        match &cluster.discovery {
            Discovery::Inline(endpoints) if cluster.uses_all_addresses => {
                let resolved = endpoints.resolved(&self.resources.addresses);
                match previous {
                    Some(previous) if **previous == resolved => Some(Arc::clone(previous)),
                    _ => Some(Arc::new(resolved)),
                }
            }
            Discovery::Inline(endpoints) => Some(Arc::clone(endpoints)),
            Discovery::Eds => self.resources.endpoints.get(name).cloned(),
            // These clusters have no endpoints of their own.
            Discovery::Aggregate(_) | Discovery::Called => {
                Some(previous.filter(|previous| previous.list.is_empty()).cloned().unwrap_or_default())
            }
        }
    }

    /// The members of an aggregate cluster that the control plane has sent with their endpoints.
    fn members(&mut self, name: &str, members: &[String], traffic: Traffic) -> Result<Vec<Arc<Target>>, AssembleError> {
        let mut known = Vec::new();
        for member in members {
            let cluster = self.resources.clusters.get(member);
            if cluster.is_some_and(|cluster| matches!(cluster.discovery, Discovery::Aggregate(_))) {
                let fault =
                    format!("cluster {name} has the aggregate cluster {member} as a member, which is not supported");
                return Err(AssembleError::Invalid(fault));
            }
            match self.target(member, traffic) {
                Ok(target) => known.extend(target),
                Err(AssembleError::Missing) => {}
                Err(error) => return Err(error),
            }
        }
        if known.is_empty() { Err(AssembleError::Missing) } else { Ok(known) }
    }

    fn tls_server(
        &self,
        tls: &Arc<ExternalTls>,
        former: Option<&Arc<ExternalServer>>,
    ) -> Result<Arc<ExternalServer>, AssembleError> {
        let inputs = self.resources.tls_inputs(tls).ok_or(AssembleError::Missing)?;
        match former.filter(|former| former.inputs == inputs) {
            Some(former) => Ok(Arc::clone(former)),
            None => {
                ExternalServer::new(inputs).map(Arc::new).map_err(|error| AssembleError::Invalid(error.to_string()))
            }
        }
    }

    fn tls_client(
        &self,
        tls: &Arc<ExternalTls>,
        former: Option<&Arc<ExternalClient>>,
    ) -> Result<Arc<ExternalClient>, AssembleError> {
        let inputs = self.resources.tls_inputs(tls).ok_or(AssembleError::Missing)?;
        Ok(former
            .filter(|former| former.inputs == inputs)
            .cloned()
            .unwrap_or_else(|| ExternalClient::new(inputs).into()))
    }

    fn identity(&mut self, tls: &Transport) -> Result<Arc<Identity>, AssembleError> {
        let leaf = self.resources.leaf(&tls.leaf).ok_or(AssembleError::Missing)?;
        let roots = self.resources.roots.get(&tls.roots).ok_or(AssembleError::Missing)?;
        self.identities.of(leaf, roots, &tls.suites).map_err(AssembleError::Invalid)
    }
}

/// Checks that a cluster with this protocol can take a listener's traffic. `is_local` is set for a cluster without the
/// mesh's TLS, such as the application behind this proxy, which takes TCP connections even if it is an HTTP server.
fn check_protocol(name: &str, protocol: Protocol, traffic: Traffic, is_local: bool) -> Result<(), AssembleError> {
    let fits = match traffic {
        Traffic::Http => protocol != Protocol::Tcp,
        Traffic::Tcp => protocol == Protocol::Tcp || is_local,
    };
    if !fits {
        return Err(AssembleError::Invalid(format!("cluster {name} has another protocol than the listener")));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
