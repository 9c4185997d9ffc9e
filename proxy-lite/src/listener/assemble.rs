//! Assembles the configuration of the data path: listeners with all resources that they refer to. While a resource is
//! missing, a new listener does not serve, and an existing one keeps its former configuration. Unchanged parts stay the
//! same `Arc`, and are compared by pointer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::access_log::{Logs, Writers};
use crate::address::NetAddr;
use crate::config::{
    Admission, ByName, ConnectionSource, Discovery, FilterChain, HttpSettings, Listener, Protocol, Resources, TcpProxy,
    Tracer,
};
use crate::decode::Fault;
use crate::filter::jwt::Tokens;
use crate::filter::{AuthorizationService, Filter, FilterSettings, RateLimits, Rules, SharedLimit};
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

    /// The server name that selects this filter chain of a terminating gateway.
    pub(crate) fn linked_server_name(&self) -> Option<&str> {
        self.name.rsplit_once('#').filter(|_| self.secured.is_some()).map(|(_, key)| key)
    }

    /// Whether the filter chain has no filters.
    pub(crate) const fn closes_connections(&self) -> bool {
        matches!(&self.service, Service::Tcp(tcp) if tcp.targets.is_empty() && !tcp.proxy.is_by_server_name)
    }

    /// Whether the listener lets a client pass whatever it sends.
    pub(super) fn allows_all(&self, caller: Option<&crate::tls::Peer>) -> bool {
        let (rules, is_unfiltered) = match &self.service {
            Service::Tcp(tcp) => {
                (tcp.rules.as_ref().map(|all| caller.map(|it| all.of(&it.id))), tcp.proxy.authorizers.is_empty())
            }
            Service::Http(http) => (
                http.routes.rules.as_ref().map(|all| caller.map(|it| all.of(&it.id))),
                http.filters.is_empty() && (http.routes.rules.is_some() || !http.settings.has_rbac),
            ),
        };
        is_unfiltered && rules.is_none_or(|verdict| verdict == Some(crate::filter::Verdict::Allowed))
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
        let is_hit = |(_, weight): &(&Arc<Target>, u64)| {
            let is_hit = point < *weight;
            point = point.saturating_sub(*weight);
            is_hit
        };
        Some(self.targets.iter().zip(weights()).find(is_hit)?.0)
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
        self.filter(|filter| if let Filter::TokenRequirements(all) = filter { all.get(name) } else { None })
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
    /// Assembles all listeners. Returns the configuration, and the name of each listener that cannot serve, with the
    /// reason. `endpoints`: only the endpoints of these clusters have changed since the configuration `before`, so most
    /// listeners are reused.
    pub(crate) fn assemble(
        resources: &Resources,
        before: &Self,
        endpoints: Option<&BTreeSet<String>>,
        identities: &mut Identities,
        stats: &Stats,
        writers: &mut Writers,
    ) -> (Self, BTreeMap<String, Fault>) {
        let mut config = endpoints.map_or_else(Self::default, |_| before.clone());
        let mut targets = std::mem::take(&mut config.targets);
        let has_changed = |target: &Target| endpoints.is_some_and(|changed| target.cluster.is_among(changed));
        targets.retain(|_, target| !has_changed(target));
        let mut parts = Assembler { resources, before, identities, stats, writers, targets };
        let mut faults = BTreeMap::new();
        let stays = |live: &Arc<ActiveListener>, listener: &Arc<Listener>| {
            let mut targets = live.from.targets.iter().flatten();
            // The listener may have kept its former routes or clusters because an endpoint was missing.
            let is_current =
                |target: &Target| same(Some(&target.cluster), resources.clusters.get(&target.cluster.name));
            Arc::ptr_eq(&live.from.listener, listener)
                && same(live.from.routes.as_ref(), resources.routes_of(listener))
                && live.from.filters.iter().map(Some).eq(resources.filters_of(listener))
                && targets.all(|target| !has_changed(target) && is_current(target))
        };
        for (name, listener) in &*resources.listeners {
            if config.listeners.get(name).is_some_and(|live| stays(live, listener)) {
                continue;
            }
            match parts.live(listener, before.listeners.get(name)) {
                Ok(live) => drop(config.listeners.insert(name.clone(), live)),
                Err(error) => {
                    config.listeners.remove(name);
                    let is_missing = matches!(error, AssembleError::Missing);
                    // After an error in the new configuration, only listeners without TLS keep their former
                    // configuration: a public listener must not go on with outdated RBAC rules.
                    let former = before
                        .listeners
                        .get(name)
                        .filter(|live| is_missing || (live.secured.is_none() && listener.external_tls.is_none()));
                    if let Some(former) = former {
                        config.listeners.insert(name.clone(), Arc::clone(former));
                    }
                    if let AssembleError::Invalid(fault) = error {
                        faults.insert(name.clone(), fault);
                    }
                }
            }
        }
        if config.listeners.values().any(|live| live.is_by_server_name()) {
            // Connections for a cluster whose endpoints have not arrived are closed.
            let names: Vec<_> =
                endpoints.map_or_else(|| resources.clusters.keys().collect(), |names| names.iter().collect());
            names.into_iter().for_each(|name| drop(parts.target(name, false)));
        }
        config.targets = parts.targets;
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
    /// `before` is the former configuration of the listener.
    fn live(
        &mut self,
        listener: &Arc<Listener>,
        before: Option<&Arc<ActiveListener>>,
    ) -> Result<Arc<ActiveListener>, AssembleError> {
        let former = before.and_then(|before| before.plain_text.as_ref());
        let plain_text = listener.plain_text.as_ref().map(|plain| self.live(plain, former)).transpose()?;
        let former = before.and_then(|before| before.external_tls.as_ref());
        let external_tls = listener.external_tls.as_ref().map(|tls| self.tls_server(tls, former)).transpose()?;
        let from = Dependencies { plain_text, external_tls, ..self.sources(listener)? };
        if let Some(same) = before.filter(|live| live.from == from) {
            return Ok(Arc::clone(same));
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

    /// Collects the resources that a listener depends on.
    fn sources(&mut self, listener: &Arc<Listener>) -> Result<Dependencies, AssembleError> {
        let (routes, mut targets): (_, Vec<_>) = match &listener.service {
            FilterChain::Tcp { proxy, .. } => {
                let target =
                    |(name, _): &(String, u32)| self.target(name, false)?.ok_or(AssembleError::Missing).map(Some);
                let mut targets = proxy.clusters.iter().map(target).collect::<Result<Vec<_>, _>>()?;
                for service in &proxy.authorizers {
                    targets.push(self.target(&service.cluster, true)?);
                }
                (None, targets)
            }
            FilterChain::Http { routes, .. } => {
                let table = self.resources.routes.get(routes).ok_or(AssembleError::Missing)?;
                let targets = table.clusters.iter().map(|cluster| match self.target(cluster, true) {
                    // The listener is still assembled if a cluster has another protocol: this proxy responds to
                    // requests for that cluster with an error.
                    Err(AssembleError::Invalid(_)) => Ok(None),
                    other => other,
                });
                (Some(Arc::clone(table)), targets.collect::<Result<_, _>>()?)
            }
        };
        let identity = listener.transport.as_ref().map(|tls| self.identity(tls)).transpose()?;
        let filters = self.resources.filters_of(listener).into_iter().map(|settings| settings.cloned());
        let filters: Vec<Arc<FilterSettings>> = filters.collect::<Option<_>>().ok_or(AssembleError::Missing)?;
        for settings in &filters {
            if let Filter::Authorizer(service) = &settings.filter {
                targets.push(self.target(&service.cluster, true)?);
            }
        }
        if let FilterChain::Http { rules: HttpSettings { tracer: Some(tracer), .. }, .. } = &listener.service {
            // Requests go on without a collector.
            targets.push(self.target(&tracer.cluster, true).ok().flatten());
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

    /// The assembled cluster with this name; `None`: the control plane has not sent the cluster.
    fn target(&mut self, name: &str, is_http: bool) -> Result<Option<Arc<Target>>, AssembleError> {
        // The bytes of a TCP connection can also go to the application behind this proxy if that is an HTTP server.
        let is_local = self.resources.clusters.get(name).is_some_and(|cluster| cluster.transport.is_none());
        let check = |protocol: Protocol| {
            if (protocol != Protocol::Tcp) == is_http || (!is_http && is_local) {
                Ok(())
            } else {
                Err(AssembleError::Invalid(format!("cluster {name} has another protocol than the listener")))
            }
        };
        if let Some(known) = self.targets.get(name) {
            return check(known.speaks()).map(|()| Some(Arc::clone(known)));
        }
        let Some(cluster) = self.resources.clusters.get(name) else { return Ok(None) };
        // This comes before all errors: the cluster arrives before its listener, and leaves `before` when it has none.
        if let Some(before) = self.before.targets.get(name).filter(|_| !is_local) {
            let is_declared = before.cluster.protocol == Protocol::Tcp && cluster.protocol != Protocol::Tcp;
            cluster.connections.follow(&before.cluster.connections, is_declared);
        }
        // When a service stops speaking HTTP, the cluster of its application changes before its listener does.
        if is_http
            && is_local
            && cluster.protocol == Protocol::Tcp
            && !matches!(cluster.discovery, Discovery::Aggregate(_))
            && let Some(former) = self.before.targets.get(name).filter(|former| former.speaks() != Protocol::Tcp)
        {
            self.targets.insert(name.to_owned(), Arc::clone(former));
            return Ok(Some(Arc::clone(former)));
        }
        let mut members = Vec::new();
        let endpoints = match &cluster.discovery {
            Discovery::Inline(endpoints) if cluster.uses_all_addresses => {
                let resolved = endpoints.resolved(&self.resources.addresses);
                let before = self.before.targets.get(name).filter(|before| *before.endpoints == resolved);
                before.map_or_else(|| Arc::new(resolved), |before| Arc::clone(&before.endpoints))
            }
            Discovery::Inline(endpoints) => Arc::clone(endpoints),
            Discovery::Eds => {
                check(cluster.protocol)?;
                Arc::clone(self.resources.endpoints.get(name).ok_or(AssembleError::Missing)?)
            }
            discovery @ (Discovery::Aggregate(_) | Discovery::Called) => {
                if let Discovery::Aggregate(names) = discovery {
                    members = self.members(name, names, is_http)?;
                }
                // The list of endpoints is empty. It stays the same value, so that the cluster counts as unchanged.
                let before = self.before.targets.get(name).filter(|before| before.endpoints.list.is_empty());
                before.map(|before| Arc::clone(&before.endpoints)).unwrap_or_default()
            }
        };
        let protocol = members.first().map_or(cluster.protocol, |member| member.speaks());
        check(protocol)?;
        let identity = cluster.transport.as_ref().map(|tls| self.identity(tls)).transpose()?;
        let before = self.before.targets.get(name);
        let former = before.and_then(|before| before.external_tls.as_ref());
        let external_tls = cluster.external_tls.as_ref().map(|tls| self.tls_client(tls, former)).transpose()?;
        let balance = Balance::new(cluster, &endpoints, before.map(|before| &before.balance));
        let is_same = |known: &&Arc<Target>| {
            Arc::ptr_eq(&known.balance, &balance)
                && same(known.identity.as_ref(), identity.as_ref())
                && same(known.external_tls.as_ref(), external_tls.as_ref())
                && known.members.iter().map(Arc::as_ptr).eq(members.iter().map(Arc::as_ptr))
        };
        let target = before.filter(is_same).cloned().unwrap_or_else(|| {
            let cluster = Arc::clone(cluster);
            let stats = self.stats.cluster(name);
            stats.members(&endpoints.list);
            let is_detected = false;
            let of_streams = OnceLock::new();
            Arc::new(Target {
                cluster,
                endpoints,
                balance,
                identity,
                external_tls,
                stats,
                protocol,
                members,
                is_detected,
                of_streams,
            })
        });
        self.targets.insert(name.to_owned(), Arc::clone(&target));
        Ok(Some(target))
    }

    /// The members of an aggregate cluster that the control plane has sent with their endpoints.
    fn members(&mut self, name: &str, members: &[String], is_http: bool) -> Result<Vec<Arc<Target>>, AssembleError> {
        let mut known = Vec::new();
        for member in members {
            let cluster = self.resources.clusters.get(member);
            if cluster.is_some_and(|cluster| matches!(cluster.discovery, Discovery::Aggregate(_))) {
                let fault =
                    format!("cluster {name} has the aggregate cluster {member} as a member, which is not supported");
                return Err(AssembleError::Invalid(fault));
            }
            match self.target(member, is_http) {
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

#[cfg(test)]
mod tests;
